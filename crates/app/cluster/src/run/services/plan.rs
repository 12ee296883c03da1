//! Plans the changes of services and voters, by comparing the file and the planned nodes with the newest catalog.

use std::collections::{BTreeMap, BTreeSet};

use muster_console::error::Failure;
use muster_engine::Extent;
use muster_engine::compile::Compiled;
use muster_engine::services::Definitions;
use muster_failover::{Catalog, Definition, Service, VoterId, Voters};
use muster_plan::{Plan, ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{ResourceKind, fold_names};
use schemars::JsonSchema;
use serde::Serialize;

use super::resolve::{Nodes, VoterRule};
use super::{FailoverTime, ServiceClient, exist};
use crate::context::Context;
use crate::open::Opened;

/// The entries of a plan for services and voters, and the edits of the catalog that they stand for.
pub struct ServicePlan {
    pub(crate) changes: Vec<ResourceChange>,
    /// `None` removes the service.
    pub(super) edits: BTreeMap<String, Option<Definition>>,
    pub failover: FailoverTime,
}

/// What `up` would do with services. The plan's own `changes` have the details.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ServicePlan")]
pub struct Preview {
    /// `add service db`.
    changes: Vec<String>,
    failover: FailoverTime,
}

impl ServicePlan {
    /// Also checks that the planned nodes can run the services. `None`: there are none.
    pub(crate) async fn new(
        opened: &Opened,
        compiled: &Compiled,
        plan: &Plan,
        extent: Extent,
        context: &Context,
    ) -> Result<Option<Self>, Failure> {
        let Definitions(wanted) = compiled.spec.section();
        if (wanted.is_empty() || extent == Extent::Nodes) && !exist(&opened.name, context) {
            return Ok(None);
        }
        let client = match opened.authority {
            Some(_) => Some(ServiceClient::look(opened, None, context).await?),
            None => None,
        };
        let catalog = client.as_ref().and_then(|client| client.catalog.as_ref());
        let known = catalog.map(|catalog| catalog.services.clone()).unwrap_or_default();
        let staying = plan.actions().iter().filter(|action| action.verb != Verb::Remove);
        let nodes = Nodes::new(compiled, staying.map(|action| (&action.node, &action.group)));
        let failover = FailoverTime::of(&Voters::first(Vec::new(), nodes.settings.lease_ms));
        let mut planned = Self { changes: Vec::new(), edits: BTreeMap::new(), failover };
        if extent != Extent::Nodes {
            planned.add_edits(wanted, &known, &nodes)?;
        }
        let unedited: Vec<_> = known.iter().filter(|(name, _)| !planned.edits.contains_key(*name)).collect();
        planned.changes.extend(unedited.iter().filter_map(|(name, service)| placement(name, service, &nodes)));
        if !unedited.is_empty() || planned.edits.values().any(Option::is_some) {
            planned.changes.extend(match client.as_ref().zip(catalog) {
                Some((client, catalog)) => client.plan_voters(catalog, &nodes, plan)?,
                None => Some(voters_entry(ResourceVerb::Add, &choose(Vec::new(), &nodes.voter_rule()?), &nodes)),
            });
        }
        Ok(Some(planned))
    }

    /// The entries for a change of nodes by the controller. A problem with services does not keep nodes from being repaired.
    pub(crate) async fn for_repair(compiled: &Compiled, plan: &Plan, context: &Context) -> Vec<ResourceChange> {
        if !exist(plan.cluster(), context) {
            return Vec::new();
        }
        let planning = async {
            let opened = context.open(Some(plan.cluster().as_str())).await?;
            Self::new(&opened, compiled, plan, Extent::Nodes, context).await
        };
        let planned = planning.await.map_err(|failure| super::warn(Err(failure), context));
        planned.ok().flatten().map(|planned| planned.changes).unwrap_or_default()
    }

    pub fn preview(&self) -> Preview {
        let edits = self.changes.iter().filter(|change| self.edits.contains_key(&change.name));
        Preview { changes: edits.map(ResourceChange::title).collect(), failover: self.failover }
    }

    fn add_edits(
        &mut self,
        wanted: BTreeMap<String, Definition>,
        known: &BTreeMap<String, Service>,
        nodes: &Nodes<'_>,
    ) -> Result<(), Failure> {
        let removed: Vec<_> =
            known.iter().filter(|(name, service)| service.from_file && !wanted.contains_key(*name)).collect();
        for (name, definition) in wanted {
            let Some(change) = edit(&name, known.get(&name), &definition) else { continue };
            nodes.check(&name, &definition)?;
            self.changes.push(change.with_digest_of(&definition));
            self.edits.insert(name, Some(definition));
        }
        for (name, _) in removed {
            let change = entry(ResourceVerb::Remove, name, "it is no longer in the file");
            self.changes.push(change.with_risk(Risk::INTERRUPTS_WORK));
            self.edits.insert(name.clone(), None);
        }
        Ok(())
    }
}

impl ServiceClient<'_> {
    fn plan_voters(
        &self,
        catalog: &Catalog,
        nodes: &Nodes<'_>,
        plan: &Plan,
    ) -> Result<Option<ResourceChange>, Failure> {
        let (rule, voters) = (nodes.voter_rule()?, &catalog.voters);
        let is_replaced = |voter: &VoterId| {
            let mut actions = plan.actions().iter().filter(|action| action.node.as_str() == voter.name);
            actions.any(|action| matches!(action.verb, Verb::Create | Verb::Replace))
        };
        let staying = voters.members.iter().filter(|voter| self.stays(voter, &rule.candidates) && !is_replaced(voter));
        let staying: Vec<VoterId> = staying.take(rule.count).cloned().collect();
        let is_complete = staying.len() == rule.count && catalog.port == nodes.settings.port;
        if !is_complete || voters.next(&staying, nodes.settings.lease_ms).is_some() {
            let names = choose(staying.into_iter().map(|voter| voter.name).collect(), &rule);
            return Ok(Some(voters_entry(ResourceVerb::Update, &names, nodes)));
        }
        let reason = "their list of nodes is outdated";
        let change = ResourceChange::new(ResourceVerb::Update, ResourceKind::Voters, "", reason);
        Ok((plan.keeps_all_nodes() && catalog.nodes != self.node_entries()).then_some(change))
    }
}

fn entry(verb: ResourceVerb, name: &str, reason: impl Into<String>) -> ResourceChange {
    ResourceChange::new(verb, ResourceKind::Service, name, reason)
}

/// A restart is what an edit of the definition asks for, and it is rolled back if it fails.
fn edit(name: &str, known: Option<&Service>, definition: &Definition) -> Option<ResourceChange> {
    let Some(known) = known else { return Some(entry(ResourceVerb::Add, name, "new in the file")) };
    let (reason, interrupts) = if known.previous.is_some() {
        ("an earlier update has not finished; it is restarted", true)
    } else if known.definition.program != definition.program {
        ("its definition changed; it is restarted", true)
    } else if known.definition.rules != definition.rules {
        ("its rules changed; it may move", true)
    } else if known.definition != *definition {
        ("its load balancer or its metrics port changed", false)
    } else if !known.from_file {
        ("the file defines it from now on", false)
    } else {
        return None;
    };
    Some(
        entry(ResourceVerb::Update, name, reason)
            .with_risk(Risk::INTERRUPTS_WORK.only_if(interrupts))
            .intended_if(true),
    )
}

/// The change of a service whose node sets select other nodes than before.
fn placement(name: &str, known: &Service, nodes: &Nodes<'_>) -> Option<ResourceChange> {
    let mut service = known.clone();
    nodes.place(&mut service);
    let fold = |nodes: &BTreeSet<String>| {
        if nodes.is_empty() { "no node".to_owned() } else { fold_names(nodes.iter().map(String::as_str)) }
    };
    let reason = if service.allowed != known.allowed {
        format!("it may run on {}", fold(&service.allowed))
    } else if service.balancers != known.balancers {
        format!("its load balancers are on {}", fold(&service.balancers))
    } else {
        return None;
    };
    let risk = Risk::INTERRUPTS_WORK.only_if(!known.allowed.is_subset(&service.allowed));
    Some(entry(ResourceVerb::Update, name, reason).with_risk(risk).intended_if(!service.allowed.is_empty()))
}

/// The voters if all nodes answer.
fn choose(mut staying: Vec<String>, rule: &VoterRule) -> Vec<String> {
    let others: Vec<String> = rule.candidates.iter().filter(|name| !staying.contains(name)).cloned().collect();
    staying.extend(others);
    staying.truncate(rule.count);
    staying
}

fn voters_entry(verb: ResourceVerb, names: &[String], nodes: &Nodes<'_>) -> ResourceChange {
    let (names, settings) = (fold_names(names.iter().map(String::as_str)), &nodes.settings);
    let pause = if verb == ResourceVerb::Update { "; no failover during the change" } else { "" };
    let reason = format!("{names}, with leases of {} ms, on port {}{pause}", settings.lease_ms, settings.port);
    ResourceChange::new(verb, ResourceKind::Voters, "", reason)
}
