//! Finds the agents that a run has to upgrade first, and the order in which it does so. Pure.

use std::collections::BTreeMap;

use muster_api::{Condition, HealthState, StatusReply};
use muster_plan::{Action, ResourceChange, ResourceVerb, Risk, Verb};
use muster_store::NodeRecord;
use muster_types::upgrade::{RELEASE, is_newer, is_older};
use muster_types::{NodeName, ResourceKind, fold_names};

use crate::agents::link::Replies;
use crate::inspect::observe::Observation;
use crate::providers::vpn::INVITED;
use crate::{Engine, EngineError, Prepared, Providers};

/// The upgrade of one node's agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentUpgrade {
    pub node: NodeName,
    /// The release of its agent.
    pub from: String,
    pub restart: Restart,
}

/// What has to restart for an upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restart {
    Agent,
    Node,
    /// The supervisor of the node, and with it all its nodes at once.
    Supervisor,
}

impl AgentUpgrade {
    /// `None` if its agent needs no upgrade.
    pub fn of(record: &NodeRecord, status: &StatusReply, providers: &Providers) -> Option<Self> {
        let provider = providers.of(record.machine.as_ref().filter(|_| status.needs_upgrade())?);
        let capabilities = provider.capabilities();
        let restart = if capabilities.agent_update.is_some() {
            Restart::Agent
        } else if capabilities.supervised.is_some_and(muster_provider::Supervised::needs_new_supervisor) {
            Restart::Supervisor
        } else {
            Restart::Node
        };
        Some(Self { node: record.name.clone(), from: status.version.clone(), restart })
    }

    pub fn entry(&self) -> ResourceChange {
        let how = match self.restart {
            Restart::Agent => "only the agent restarts",
            Restart::Node => "one node after the other restarts, with its data",
            Restart::Supervisor => "all these nodes restart at once, with their data",
        };
        let reason = format!("from {} to {RELEASE}, before all other changes; {how}", self.from);
        let risk = Risk::INTERRUPTS_WORK.only_if(self.restart != Restart::Agent);
        ResourceChange::new(ResourceVerb::Update, ResourceKind::Agent, "", reason).with_risk(risk).on(&self.node)
    }
}

impl Engine {
    /// The upgrades that precede a plan. A node that loses its machine needs none, unless it holds up the new supervisor.
    pub fn upgrades(&self, prepared: &Prepared) -> Vec<AgentUpgrade> {
        let upgrade = |(action, status): (&Action, _)| {
            let record = prepared.observation.records.get(&action.node)?;
            let upgrade = AgentUpgrade::of(record, status, &self.config.providers)?;
            (!action.verb.is_destructive() || upgrade.restart == Restart::Supervisor).then_some(upgrade)
        };
        self.answering_agents(prepared).filter_map(upgrade).collect()
    }

    /// The entries for stopped nodes that get this program when they start.
    pub fn upgrades_by_starts(&self, prepared: &Prepared) -> Vec<ResourceChange> {
        let started = prepared.actions().iter().filter(|action| action.verb == Verb::Start);
        let records = started.filter_map(|action| prepared.observation.records.get(&action.node));
        let entry = |record: &NodeRecord| {
            let reason = format!("to {RELEASE}, when the node starts");
            ResourceChange::new(ResourceVerb::Update, ResourceKind::Agent, "", reason).on(&record.name)
        };
        records.filter(|record| record.facts.is_some() && may_have_older_agent(record)).map(entry).collect()
    }

    /// Refuses a plan whose upgrades are not possible, or that has agents which are too new to take its orders.
    pub fn upgrade_hazard(&self, prepared: &Prepared, upgrades: &[AgentUpgrade]) -> Option<EngineError> {
        let is_limited = self.config.policy.excluded.as_ref().is_some_and(|excluded| !excluded.is_empty());
        if is_limited && upgrades.iter().any(|upgrade| upgrade.restart == Restart::Supervisor) {
            let message = "the upgrade has to restart all nodes on this machine at once".to_owned();
            return Some(EngineError::NodesRefuse { message, hint: "run `muster upgrade` first".to_owned() });
        }

        let newer = self.staying_agents(prepared).filter(|(_, it)| !it.speaks_protocol() && !it.needs_upgrade());
        let (nodes, releases): (Vec<_>, Vec<_>) = newer.map(|(node, it)| (node.as_str(), &it.version)).unzip();
        let release = releases.first()?;
        Some(EngineError::NodesRefuse {
            message: format!(
                "the agents of {} have release {release}, and this program has {RELEASE}",
                fold_names(nodes)
            ),
            hint: format!("install release {release} here; an agent is never downgraded"),
        })
    }

    /// Refuses a repair that would have to give orders to an agent with another protocol.
    pub fn agents_in_the_way(&self, prepared: &Prepared) -> Option<EngineError> {
        let verbs: BTreeMap<_, _> = prepared.actions().iter().map(|action| (&action.node, action.verb)).collect();
        let moves_members = verbs.values().any(|verb| matches!(verb, Verb::Create | Verb::Replace | Verb::Remove));
        let gets_orders = |node: &NodeName| {
            verbs.get(node) != Some(&Verb::Keep) || moves_members && prepared.known.followers.contains_key(node)
        };
        let others = self.staying_agents(prepared).filter(|(node, it)| !it.speaks_protocol() && gets_orders(node));
        let nodes = fold_names(others.map(|(node, _)| node.as_str()));
        (!nodes.is_empty()).then(|| EngineError::NodesRefuse {
            message: format!("nothing was changed, since the agents of {nodes} are of another release"),
            hint: "run `muster up` or `muster upgrade` with the newest program".to_owned(),
        })
    }

    fn staying_agents<'a>(&self, prepared: &'a Prepared) -> impl Iterator<Item = (&'a NodeName, &'a StatusReply)> {
        let staying = self.answering_agents(prepared).filter(|(action, _)| !action.verb.is_destructive());
        staying.map(|(action, status)| (&action.node, status))
    }

    fn answering_agents<'a>(&self, prepared: &'a Prepared) -> impl Iterator<Item = (&'a Action, &'a StatusReply)> {
        let actions =
            prepared.actions().iter().filter(|action| !action.extra && !self.config.policy.excludes(&action.node));
        actions.filter_map(|action| Some((action, prepared.replies.get(&action.node)?.as_ref().ok()?)))
    }
}

/// A node that has joined has no recorded release if only an older program has reached it.
pub(crate) fn may_have_older_agent(record: &NodeRecord) -> bool {
    record.agent_release.as_deref().map_or(record.enrol_token.is_none(), is_older)
}

/// Divides the nodes into rounds. The first has one node, and nodes whose upgrade has failed before come last, so that they
/// hold up no other. `size`: that of the rounds, if the caller has chosen one.
pub(crate) fn rounds<'n>(
    mut nodes: Vec<&'n NodeName>,
    size: Option<usize>,
    observation: &Observation,
    providers: &Providers,
) -> Vec<Vec<&'n NodeName>> {
    // Other nodes may need the agent of a hub or of a boot server for their own upgrade.
    let is_independent = |node: &&NodeName| {
        observation.machine(node).map(|machine| providers.of(&machine.id)).is_some_and(|provider| {
            let capabilities = provider.capabilities();
            capabilities.agent_update.is_some() && capabilities.network_boot.is_none() && provider.name() != INVITED
        })
    };
    let size = size.unwrap_or(if nodes.iter().all(is_independent) { usize::MAX } else { 1 });
    let has_failed = |node: &&NodeName| observation.records.get(*node).is_some_and(|record| record.is_upgrading);
    let failed: Vec<&NodeName> = nodes.extract_if(.., |node| has_failed(&*node)).collect();

    let (first, rest) = nodes.split_at(nodes.len().min(1));
    first.chunks(1).chain(rest.chunks(size)).chain(failed.chunks(1)).map(<[_]>::to_vec).collect()
}

/// One condition for the agents of each other release, and one for each upgrade that has failed.
pub(crate) fn conditions(replies: &Replies, records: &BTreeMap<NodeName, NodeRecord>) -> Vec<Condition> {
    let mut by_release: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (node, reply) in replies {
        if let Some(status) = reply.as_ref().ok().filter(|it| it.needs_upgrade() || !it.speaks_protocol()) {
            by_release.entry(&status.version).or_default().push(node.as_str());
        }
    }
    let warning = |name: &str, cause| Condition::new(ResourceKind::Agent, name, HealthState::Warning, cause);

    let of_releases = by_release.into_iter().map(|(release, nodes)| {
        let cause =
            format!("the agents of {} have release {release}, and this program has {RELEASE}", fold_names(nodes));
        let remedy = if is_newer(release) { "install that release here" } else { "`muster up` upgrades them" };
        warning(release, cause).with_remedy(remedy)
    });
    let of_failures = records.values().filter(|record| record.is_upgrading).map(|record| {
        warning(record.name.as_str(), "its upgrade has not succeeded, so the node is not healed".to_owned())
            .with_remedy("`muster up` tries again, and shows the cause of a failure")
    });
    of_releases.chain(of_failures).collect()
}
