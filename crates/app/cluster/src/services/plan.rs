//! Plans the changes of services and voters, by comparing the file and the planned nodes with the newest catalog.

use std::collections::{BTreeMap, BTreeSet};

use muster_app::error::Failure;
use muster_engine::Extent;
use muster_engine::compile::Compiled;
use muster_engine::services::Definitions;
use muster_failover::operator::{EditReason, Edits};
use muster_failover::{Catalog, Definition, Instances, Kind, Service, Voters, base_name};
use muster_plan::{Plan, ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{NodeName, ResourceKind, fold_names};
use schemars::JsonSchema;
use serde::Serialize;

use super::last_round::LastRound;
use super::planned::interruption;
use super::resolve::Nodes;
use super::rollout::RunningServices;
use super::{FailoverTime, ServiceClient, exist, followed_files, losses};
use crate::context::Context;
use crate::open::Opened;

/// The entries of a plan for services and voters, and the edits of the catalog that they stand for.
#[derive(Clone)]
pub struct ServicePlan {
    pub(crate) changes: Vec<ResourceChange>,
    pub(super) edits: Edits,
    /// The entries that are updated because files change which they follow.
    pub(super) with_new_files: BTreeSet<String>,
    pub(super) last: LastRound,
    pub(crate) running: RunningServices,
    pub failover: FailoverTime,
}

/// What `up` would do with services. The plan's own `changes` have the details.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ServicePlan")]
pub struct Preview {
    /// `add service db`.
    changes: Vec<String>,
    pub failover: FailoverTime,
}

/// The catalog and the answers of the nodes.
pub(crate) struct ServiceObservation<'a> {
    /// `None` for a cluster that does not exist yet.
    client: Option<ServiceClient<'a>>,
}

impl<'a> ServiceObservation<'a> {
    /// `None` if there are no services, and the run adds none.
    pub(crate) async fn new(
        opened: &'a Opened,
        compiled: &Compiled,
        extent: Extent,
        context: &'a Context,
    ) -> Result<Option<Self>, Failure> {
        let Definitions(wanted) = compiled.spec.section();
        if (wanted.is_empty() || extent == Extent::Nodes) && !exist(&opened.name, context) {
            return Ok(None);
        }
        let client = match opened.authority {
            Some(_) => Some(ServiceClient::look(opened, None, context).await?),
            None => None,
        };
        Ok(Some(Self { client }))
    }
}

impl ServicePlan {
    /// Also checks that the planned nodes can run the services.
    pub(crate) fn new(
        ServiceObservation { client }: ServiceObservation<'_>,
        compiled: &Compiled,
        plan: &Plan,
        extent: Extent,
        changed_paths: &BTreeMap<NodeName, BTreeSet<String>>,
    ) -> Result<Self, Failure> {
        let Definitions(mut wanted) = compiled.spec.section();
        let catalog = client.as_ref().and_then(|client| client.catalog.as_ref());
        let mut known = catalog.map(|catalog| catalog.services.clone()).unwrap_or_default();
        let staying = plan.actions().iter().filter(|action| action.verb != Verb::Remove);
        let nodes = Nodes::new(compiled, staying.map(|action| (&action.node, &action.group)));
        let failover = FailoverTime::of(&Voters::first(Vec::new(), nodes.settings.lease_ms));
        let mut planned = Self {
            changes: Vec::new(),
            edits: BTreeMap::new(),
            with_new_files: BTreeSet::new(),
            last: LastRound::default(),
            running: RunningServices::default(),
            failover,
        };
        if extent == Extent::Nodes {
            planned.add_copies(&mut known, &nodes);
        } else {
            planned.with_new_files = followed_files::revise(&mut wanted, &known, changed_paths);
            planned.add_edits(&wanted, &known, &nodes)?;
            planned.with_new_files.retain(|name| matches!(planned.edits.get(name), Some(Some(_))));
        }
        let unedited: Vec<_> = known.iter().filter(|(name, _)| !planned.edits.contains_key(*name)).collect();
        planned.changes.extend(unedited.iter().filter_map(|(name, service)| placement(name, service, &nodes)));
        planned.last =
            client.as_ref().map(|client| client.last_round(plan, &nodes, &planned.edits)).unwrap_or_default();
        planned.running =
            client.as_ref().map(|client| RunningServices::new(client, &planned.edits)).unwrap_or_default();
        client.iter().try_for_each(|client| planned.add_interruptions(client, plan))?;
        if !unedited.is_empty() || planned.edits.values().any(Option::is_some) {
            planned.changes.extend(match client.as_ref().zip(catalog) {
                Some((client, catalog)) => client.plan_voters(catalog, &nodes, plan)?,
                None => Some(voters_entry(ResourceVerb::Add, &nodes.voter_rule()?.complete(Vec::new()), &nodes)),
            });
        } else if !known.is_empty() {
            let reason = "no service is left, so their port closes";
            planned.changes.push(ResourceChange::new(ResourceVerb::Remove, ResourceKind::Voters, "", reason));
        }
        Ok(planned)
    }

    /// The entries for a change of nodes by the controller. A problem with services does not keep nodes from being repaired.
    pub(crate) async fn for_repair(
        opened: &Opened,
        compiled: &Compiled,
        plan: &Plan,
        context: &Context,
    ) -> Vec<ResourceChange> {
        let seen = ServiceObservation::new(opened, compiled, Extent::Nodes, context).await;
        let new = |seen| Self::new(seen, compiled, plan, Extent::Nodes, &BTreeMap::new());
        let planned = seen.and_then(|seen| seen.map(new).transpose());
        let planned = planned.map_err(|failure| super::warn(Err(failure), context));
        planned.ok().flatten().map(|planned| planned.changes).unwrap_or_default()
    }

    pub fn preview(&self) -> Preview {
        let edits = self.changes.iter().filter(|change| self.edits.contains_key(&change.name));
        Preview { changes: edits.map(ResourceChange::title).collect(), failover: self.failover }
    }

    fn add_edits(
        &mut self,
        wanted: &BTreeMap<String, Definition>,
        known: &BTreeMap<String, Service>,
        nodes: &Nodes<'_>,
    ) -> Result<(), Failure> {
        let mut kept = BTreeSet::new();
        for (service, definition) in wanted {
            let entries = nodes.entries(service, definition);
            if entries.is_empty() {
                nodes.check(service, definition)?;
            }
            kept.extend(entries.clone());
            for name in entries {
                let Some(change) = edit(&name, known.get(&name), definition) else { continue };
                nodes.check(service, definition)?;
                self.changes.push(change.with_digest_of(definition));
                self.edits.insert(name, Some(definition.clone()));
            }
        }
        for (name, service) in known.iter().filter(|(name, _)| !kept.contains(*name)) {
            let successor = wanted.get(base_name(name));
            if service.from_file || successor.is_some() {
                let follows_nodes =
                    [Some(&service.definition), successor].map(|it| it?.instances) == [Some(Instances::All); 2];
                let reason = if successor.is_some() { "its instances changed" } else { "it is no longer in the file" };
                let change = entry(ResourceVerb::Remove, name, reason).with_risk(Risk::INTERRUPTS_WORK);
                self.changes.push(change.intended_if(follows_nodes));
                self.edits.insert(name.clone(), None);
            }
        }
        Ok(())
    }

    /// The copies that come and go with nodes. Leaves the others in `known`.
    fn add_copies(&mut self, known: &mut BTreeMap<String, Service>, nodes: &Nodes<'_>) {
        let mut after = known.clone();
        nodes.follow(&mut after);
        for name in after.keys().filter(|name| !known.contains_key(*name)) {
            self.changes.push(entry(ResourceVerb::Add, name, "its node is new"));
        }
        for name in known.keys().filter(|name| !after.contains_key(*name)) {
            let change = entry(ResourceVerb::Remove, name, "its node is removed");
            self.changes.push(change.with_risk(Risk::INTERRUPTS_WORK).intended_if(true));
        }
        known.retain(|name, _| after.contains_key(name));
    }

    /// Checks the edits against the running cluster, and names the services that stop because of other entries.
    fn add_interruptions(&mut self, client: &ServiceClient<'_>, plan: &Plan) -> Result<(), Failure> {
        for (name, definition) in &self.edits {
            client.refuse_in_maintenance(name)?;
            definition.iter().try_for_each(|definition| client.check(name, definition))?;
        }
        let (leaving, table) = (losses(plan).iter().map(ToString::to_string).collect(), client.survey().table());
        let Ok(after) = client.draft_without(&leaving) else { return Ok(()) };
        for (name, assignment) in &table.assigned {
            let reason = if leaving.contains(&assignment.node) && self.last.services.contains(base_name(name)) {
                let last = fold_names(self.last.nodes.iter().map(NodeName::as_str));
                format!("it stops on {} and starts on a new machine; replaced last: {last}", assignment.node)
            } else if leaving.contains(&assignment.node) {
                format!("it {}", interruption(&assignment.node, client.survey().has_node(&after, &table, name)))
            } else if let Some(required) = after.restarted_with(name, &self.edits) {
                format!("it is restarted with {required}")
            } else {
                continue;
            };
            match self.changes.iter_mut().find(|change| change.name == *name) {
                Some(change) if change.verb == ResourceVerb::Remove => {}
                Some(change) => change.reason = format!("{}; {reason}", change.reason),
                None => self
                    .changes
                    .push(entry(ResourceVerb::Update, name, reason).with_risk(Risk::INTERRUPTS_WORK).intended_if(true)),
            }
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
        let created = plan.actions().iter().filter(|action| matches!(action.verb, Verb::Create | Verb::Replace));
        let created = created.map(|action| action.node.to_string()).collect();
        if let Some(names) = self.survey().planned_voters(&nodes.voter_rule()?, &created, plan.keeps_all_nodes()) {
            let verb = if catalog.services.is_empty() { ResourceVerb::Add } else { ResourceVerb::Update };
            return Ok(Some(voters_entry(verb, &names, nodes)));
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
    let reason = EditReason::of(known, definition)?;
    let text = match reason {
        EditReason::New if matches!(definition.program.kind, Kind::Unit { .. } | Kind::Ocf { .. }) => {
            "new in the file; if it runs already, it is restarted on that node"
        }
        EditReason::New => "new in the file",
        EditReason::UnfinishedUpdate => "an earlier update has not finished; it is restarted",
        EditReason::Program if known?.definition.program.differs_only_in_files(&definition.program) => {
            "files that it follows change; it is restarted"
        }
        EditReason::Program => "its definition changed; it is restarted",
        EditReason::Rules => "its rules changed; it may move",
        EditReason::Settings => "settings changed that need no restart",
        EditReason::NowInFile => "the file defines it from now on",
    };
    if reason == EditReason::New {
        return Some(entry(ResourceVerb::Add, name, text));
    }
    let risk = Risk::INTERRUPTS_WORK.only_if(reason.interrupts());
    Some(entry(ResourceVerb::Update, name, text).with_risk(risk).intended_if(true))
}

/// The change of a service whose node sets select other nodes than before.
fn placement(name: &str, known: &Service, nodes: &Nodes<'_>) -> Option<ResourceChange> {
    let mut service = known.clone();
    nodes.place(name, &mut service);
    let fold = |nodes: &BTreeSet<String>| {
        if nodes.is_empty() { "no node".to_owned() } else { fold_names(nodes.iter().map(String::as_str)) }
    };
    let reason = if service.allowed != known.allowed {
        format!("it may run on {}", fold(&service.allowed))
    } else if service.balancers != known.balancers {
        format!("its load balancers are on {}", fold(&service.balancers))
    } else if known.paused {
        "an interrupted command has stopped it; it is started".to_owned()
    } else {
        return None;
    };
    let risk = Risk::INTERRUPTS_WORK.only_if(!known.allowed.is_subset(&service.allowed));
    Some(entry(ResourceVerb::Update, name, reason).with_risk(risk).intended_if(!service.allowed.is_empty()))
}

fn voters_entry(verb: ResourceVerb, names: &[String], nodes: &Nodes<'_>) -> ResourceChange {
    let (names, settings) = (fold_names(names.iter().map(String::as_str)), &nodes.settings);
    let pause = if verb == ResourceVerb::Update { "; no failover during the change" } else { "" };
    let reason = format!("{names}, with leases of {} ms, on port {}{pause}", settings.lease_ms, settings.port);
    ResourceChange::new(verb, ResourceKind::Voters, "", reason)
}
