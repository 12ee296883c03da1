//! Plans the changes of `certificates`, and carries them out after the nodes have been configured.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use futures_util::{StreamExt as _, stream};
use muster_api::certificates::{CertificateDefinition, CertificateUse};
use muster_app::error::Failure;
use muster_engine::AgentLinks as _;
use muster_engine::certificates::{Declared, Need, Observed, Occasion};
use muster_engine::compile::{Compiled, NodeValues, OtherAddresses};
use muster_plan::{ResourceChange, ResourceVerb, Risk, Verb};
use muster_store::NodeRecord;
use muster_types::{NodeName, Phase, ResourceKind, fold};

use super::renewal::{AT_ONCE, is_settled, problems, update};
use crate::context::Context;
use crate::open::{ClusterFile, Opened};
use crate::resources::resource::{Execution, PlanInputs};

pub(super) struct CertificatePlan {
    pub(super) changes: Vec<ResourceChange>,
    /// The nodes that get the certificates of the file; others keep theirs.
    nodes: BTreeSet<NodeName>,
    /// Of the nodes whose records the run does not write.
    addresses: BTreeMap<NodeName, OtherAddresses>,
}

/// A change on one node.
struct Entry {
    verb: ResourceVerb,
    name: String,
    reason: String,
    risk: Risk,
}

/// The certificates that the store and the nodes have.
pub(in crate::resources) struct CertificateObservation {
    declared: BTreeMap<NodeName, Declared>,
    /// The definitions for each node of the run, with its record if it keeps its machine.
    wanted: BTreeMap<NodeName, (Option<NodeRecord>, Vec<CertificateDefinition>)>,
    observed: BTreeMap<NodeName, Vec<Observed>>,
}

impl CertificateObservation {
    /// `None` for a cluster without certificates.
    pub(super) async fn new(inputs: &PlanInputs<'_, '_>) -> Result<Option<Self>, Failure> {
        let PlanInputs { engine, cluster, nodes: plan, .. } = *inputs;
        let ClusterFile { compiled, opened } = cluster;
        let declared = opened.certificates.all()?;
        if declared.is_empty() && !compiled.spec.groups.iter().any(|group| compiled.has_certificates(&group.name)) {
            return Ok(None);
        }
        let records: BTreeMap<NodeName, NodeRecord> =
            opened.nodes().await?.into_iter().map(|it| (it.name.clone(), it)).collect();
        let actions = plan.actions().iter().filter(|it| {
            !it.extra && (it.verb != Verb::Keep || engine.selects(&it.node) || engine.policy().excludes(&it.node))
        });
        let mut wanted = BTreeMap::new();
        for action in actions.filter(|action| action.verb != Verb::Remove) {
            let record = records.get(&action.node).filter(|_| !matches!(action.verb, Verb::Create | Verb::Replace));
            let addresses = record.map(|record| inputs.moved.get(&record.name).unwrap_or(&record.addresses).as_slice());
            let other =
                inputs.other_addresses.get(&action.node).copied().filter(|_| record.is_some()).unwrap_or_default();
            let mut definitions = definitions(compiled, &action.node, addresses.unwrap_or_default(), other)?;
            if engine.policy().excludes(&action.node) {
                definitions = staying(declared.get(&action.node), &definitions);
            }
            wanted.insert(action.node.clone(), (record.cloned(), definitions));
        }
        let cas: BTreeSet<&String> = wanted.values().flat_map(|(_, all)| all).map(|it| &it.ca).collect();
        if !compiled.is_sandbox_copy() {
            cas.into_iter().try_for_each(|ca| opened.certificates.ca(ca).map(drop))?;
        }
        let observed = observe(opened, wanted.values()).await?;
        Ok(Some(Self { declared, wanted, observed }))
    }
}

impl CertificatePlan {
    pub(super) fn new(
        CertificateObservation { declared, wanted, observed }: CertificateObservation,
        inputs: &PlanInputs<'_, '_>,
    ) -> Self {
        let plan = inputs.nodes;
        let mut entries: Vec<(&NodeName, Entry)> = Vec::new();
        for (node, (record, definitions)) in &wanted {
            let found = match record {
                Some(record) => of_machine(
                    definitions,
                    declared.get(node).filter(|it| it.machine == record.token),
                    observed.get(node),
                ),
                None => definitions.iter().map(|definition| addition(definition, Risk::NONE)).collect(),
            };
            entries.extend(found.into_iter().map(|entry| (node, entry)));
        }
        for action in plan.actions().iter().filter(|action| !action.extra && action.verb == Verb::Remove) {
            let names = declared.get(&action.node).into_iter().flat_map(|it| &it.definitions).map(|it| &it.name);
            entries.extend(names.map(|name| (&action.node, removal(name, "it is revoked with its node", Risk::NONE))));
        }
        let changes = folded(entries, &wanted.iter().map(|(node, (_, all))| (node, all)).collect::<BTreeMap<_, _>>());
        let kept = plan.actions().iter().filter(|action| action.verb == Verb::Keep || action.follows);
        let addresses = kept.filter_map(|it| Some((it.node.clone(), *inputs.other_addresses.get(&it.node)?))).collect();
        Self { changes, addresses, nodes: wanted.into_keys().collect() }
    }

    #[expect(clippy::disallowed_methods, reason = "a step of an approved run")]
    async fn update(
        &self,
        ClusterFile { compiled, opened }: &ClusterFile,
        execution: &Execution<'_>,
        context: &Context,
    ) -> Result<Vec<String>, Failure> {
        let declared = opened.certificates.all()?;
        let records = opened.nodes().await?;
        // A node that has failed may still need what its old configuration had.
        let is_configured =
            |record: &&NodeRecord| matches!(record.phase, Phase::Ready | Phase::Draining | Phase::Stopped);
        for record in records.iter().filter(is_configured).filter(|record| self.nodes.contains(&record.name)) {
            let other = self
                .addresses
                .get(&record.name)
                .copied()
                .unwrap_or_else(|| NodeValues::of(record.values.clone()).addresses);
            let mut wanted = definitions(compiled, &record.name, &record.addresses, other)?;
            if execution.has_stopped || execution.engine.policy().excludes(&record.name) {
                let known = declared.get(&record.name).filter(|known| known.machine == record.token);
                wanted = staying(known, &wanted);
            }
            opened.certificates.declare(&record.name, &record.token, &wanted)?;
        }
        let mut errors = Vec::new();
        for (node, reason) in problems(&update(opened, Occasion::Command, context).await?, opened) {
            let message = format!("the certificates of {node} are not current: {reason}");
            if records.iter().any(|record| record.name == node && record.phase == Phase::Ready)
                && self.nodes.contains(&node)
                && !execution.engine.policy().excludes(&node)
            {
                errors.push(message);
            } else {
                context.reporter.warning(&message);
            }
        }
        Ok(errors)
    }
}

/// Carries out the plan, and returns whether all nodes that are ready have their certificates.
pub(super) async fn after_plan(
    cluster: &ClusterFile,
    plan: &CertificatePlan,
    execution: &Execution<'_>,
    context: &Context,
) -> bool {
    let update = Box::pin(plan.update(cluster, execution, context));
    let Some(found) = execution.token.run_until_cancelled(update).await else { return false };
    let found = found.unwrap_or_else(|failure| vec![failure.message()]);
    for problem in &found {
        context.reporter.problem(problem, "correct that, and run `muster up` again");
    }
    found.is_empty()
}

/// What a node has, without the certificates that the file removes.
fn staying(known: Option<&Declared>, wanted: &[CertificateDefinition]) -> Vec<CertificateDefinition> {
    let mut staying = known.map(|known| known.definitions.clone()).unwrap_or_default();
    staying.retain(|old| old.usage == CertificateUse::Trust || wanted.iter().any(|new| new.name == old.name));
    staying
}

fn definitions(
    compiled: &Compiled,
    node: &NodeName,
    addresses: &[IpAddr],
    other: OtherAddresses,
) -> Result<Vec<CertificateDefinition>, Failure> {
    compiled
        .certificates(node, addresses, other)
        .map_err(|diagnostics| Failure::Rejected { sources: compiled.sources.clone(), diagnostics })
}

/// Leaves out the nodes that do not answer.
async fn observe<'w>(
    opened: &Opened,
    wanted: impl Iterator<Item = &'w (Option<NodeRecord>, Vec<CertificateDefinition>)>,
) -> Result<BTreeMap<NodeName, Vec<Observed>>, Failure> {
    if opened.authority.is_none() {
        return Ok(BTreeMap::new());
    }
    let (links, mut asking) = (opened.links()?, Vec::new());
    for (record, definitions) in wanted {
        let Some(record) = record.as_ref().filter(|record| is_settled(record.phase) && !definitions.is_empty()) else {
            continue;
        };
        let Some(address) = record.addresses.first() else { continue };
        let link = links.node(&record.name, *address);
        asking.push(async move {
            Some((record.name.clone(), opened.certificates.observe(&*link, definitions).await.ok()?))
        });
    }
    let answers: Vec<_> = stream::iter(asking).buffer_unordered(AT_ONCE).collect().await;
    Ok(answers.into_iter().flatten().collect())
}

fn of_machine(
    wanted: &[CertificateDefinition],
    declared: Option<&Declared>,
    observed: Option<&Vec<Observed>>,
) -> Vec<Entry> {
    let old = declared.map(|declared| declared.definitions.as_slice()).unwrap_or_default();
    let change = |new: &CertificateDefinition| {
        let update = |reason: &str, risk| Entry {
            verb: ResourceVerb::Update,
            name: new.name.clone(),
            reason: reason.to_owned(),
            risk,
        };
        match old.iter().find(|old| old.name == new.name) {
            None => Some(addition(new, Risk::OPENS_ACCESS.only_if(new.usage == CertificateUse::Ssh))),
            Some(old) if (&old.ca, old.usage, &old.path) != (&new.ca, new.usage, &new.path) => {
                Some(update(&format!("now from the CA {}, in {}", new.ca, new.path), Risk::INTERRUPTS_WORK))
            }
            Some(old) if old != new => {
                Some(update(Need::Redefined { needs_certificate: false }.describe(), Risk::NONE))
            }
            Some(_) => match observed?.iter().find(|found| found.definition.name == new.name)?.need.as_ref()? {
                // What the node says may contain secrets.
                Need::Repair(_) => Some(update("its files or its reload need a repair", Risk::NONE)),
                need => Some(update(need.describe(), Risk::NONE)),
            },
        }
    };
    let dropped = old.iter().filter(|old| !wanted.iter().any(|new| new.name == old.name));
    let dropped =
        dropped.map(|old| removal(&old.name, "it is revoked, and its files are deleted", Risk::INTERRUPTS_WORK));
    let left = declared
        .into_iter()
        .flat_map(|declared| &declared.removed)
        .map(|name| removal(name, "its files are deleted", Risk::NONE));
    wanted.iter().filter_map(change).chain(dropped).chain(left).collect()
}

fn addition(definition: &CertificateDefinition, risk: Risk) -> Entry {
    let reason = format!("from the CA {}, in {}", definition.ca, definition.path);
    Entry { verb: ResourceVerb::Add, name: definition.name.clone(), reason, risk }
}

fn removal(name: &str, reason: &str, risk: Risk) -> Entry {
    Entry { verb: ResourceVerb::Remove, name: name.to_owned(), reason: reason.to_owned(), risk }
}

/// One line for all nodes with the same change.
fn folded(
    entries: Vec<(&NodeName, Entry)>,
    wanted: &BTreeMap<&NodeName, &Vec<CertificateDefinition>>,
) -> Vec<ResourceChange> {
    let mut groups: BTreeMap<(String, String), (Entry, Vec<NodeName>)> = BTreeMap::new();
    for (node, entry) in entries {
        groups.entry((entry.name.clone(), entry.reason.clone())).or_insert((entry, Vec::new())).1.push(node.clone());
    }
    let change = |(Entry { verb, name, reason, risk }, nodes): (Entry, Vec<NodeName>)| {
        let definitions = nodes.iter().filter_map(|node| wanted.get(node)?.iter().find(|it| it.name == name));
        ResourceChange::new(verb, ResourceKind::Certificate, &name, format!("on {}: {reason}", fold(&nodes)))
            .with_risk(risk)
            .with_digest_of(&definitions.collect::<Vec<_>>())
    };
    groups.into_values().map(change).collect()
}
