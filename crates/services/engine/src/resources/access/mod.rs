//! Plans changes of a node's firewall and sshd by recipes: lists the programs and accounts that would lose their access.

use async_trait::async_trait;
use futures_util::{StreamExt as _, stream};
use muster_api::Condition;
use muster_plan::{Action, ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{NodeName, ResourceKind};

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::agents::script::Access;
use crate::compile::{DesiredNode, HookKind};
use crate::inspect::foreign_data::{find, host_of};
use crate::planning::edits::access::differs;
use crate::planning::prepared::Prepared;
use crate::{DesiredState, Engine, EngineError};

pub(super) struct AccessSettings;

/// A node whose settings change.
pub(super) struct AffectedAccess {
    node: NodeName,
    /// The programs and accounts that would lose their access.
    found: Vec<String>,
}

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for AccessSettings {
    type Seen = Vec<AffectedAccess>;

    async fn observe(&self, inputs: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        Ok(observe(inputs.engine, inputs.desired_state, inputs.prepared).await)
    }

    fn plan(&self, _: PlanInputs<'a>, seen: Self::Seen) -> Result<ResourcePlan, EngineError> {
        Ok(ResourcePlan::of(seen.iter().map(entry).collect()))
    }

    async fn plan_removal(&self, _: RemovalInputs<'a>) -> Vec<ResourceChange> {
        // The settings are files, which the entries of their machines and hosts cover.
        Vec::new()
    }

    async fn conditions(&self, _: HealthInputs<'a>) -> Vec<Condition> {
        // The health checks of the recipes test the settings.
        Vec::new()
    }
}

async fn observe(engine: &Engine, desired_state: &dyn DesiredState, prepared: &Prepared) -> Vec<AffectedAccess> {
    let nodes = prepared.desired.iter().filter(|node| !node.recipes.access.is_empty());
    let nodes: std::collections::BTreeMap<_, _> = nodes.map(|node| (&node.name, node)).collect();
    if nodes.is_empty() {
        return Vec::new();
    }
    let mut work = Vec::new();
    let changed =
        |action: &&Action| !action.extra && !action.follows && !matches!(action.verb, Verb::Keep | Verb::Remove);
    for action in prepared.plan.actions().iter().filter(changed) {
        let Some(node) = nodes.get(&action.node) else { continue };
        if prepared.edits.of(&node.name).is_none_or(|planned| differs(&node.recipes.access, &planned.edit)) {
            work.push(of_node(engine, desired_state, prepared, node, action.verb));
        }
    }
    let affected: Vec<_> = stream::iter(work).buffered(engine.config.concurrency_max).collect().await;
    affected.into_iter().flatten().collect()
}

/// `None` for a machine that does not exist yet.
async fn of_node(
    Engine { config, .. }: &Engine,
    desired_state: &dyn DesiredState,
    Prepared { observation, replies, known, .. }: &Prepared,
    node: &DesiredNode,
    verb: Verb,
) -> Option<AffectedAccess> {
    let is_new = matches!(verb, Verb::Create | Verb::Replace);
    let address = observation.machine(&node.name).and_then(|machine| machine.addresses.first());
    let address = address.filter(|_| !is_new && matches!(replies.get(&node.name), Some(Ok(_))));
    let link = address.map(|address| config.links.node(&node.name, *address));
    let access = match (&link, config.providers.existing_hosts().zip(host_of(node))) {
        (Some(link), _) => Some(Access::Agent(&**link)),
        (None, Some((hosts, host))) => Some(Access::Login(hosts, host)),
        (None, None) if is_new || observation.records.get(&node.name)?.document.is_none() => return None,
        (None, None) => None,
    };
    let unknown = |cause: &str| format!("unknown ({cause})");
    let mut found = Vec::new();
    match (access, desired_state.hooks(&node.name, HookKind::FindAccess, &known.members)) {
        (Some(access), Ok(hooks)) => {
            for hook in &hooks {
                found.extend(find(access, hook).await.unwrap_or_else(|cause| Some(unknown(&cause))));
            }
        }
        (None, _) => found.push(unknown("it does not answer")),
        (_, Err(_)) => found.push(unknown("the search needs nodes that have not joined")),
    }
    Some(AffectedAccess { node: node.name.clone(), found })
}

fn entry(AffectedAccess { node, found }: &AffectedAccess) -> ResourceChange {
    let change = |reason: String| {
        ResourceChange::new(ResourceVerb::Update, ResourceKind::Firewall, format!("{node}/access"), reason)
    };
    if found.is_empty() {
        change("its new settings are undone unless a new connection confirms them".to_owned())
    } else {
        change(format!("no access from outside the cluster for: {}", found.join(", "))).with_risk(Risk::INTERRUPTS_WORK)
    }
}
