//! Compares each existing node with the configuration that it should have, as input for the planner. Pure.

use std::collections::BTreeMap;

use muster_api::{ConfigPhase, GossipConfig, StatusReply};
use muster_plan::{Change, DependencyChange, Facts, Health};
use muster_store::NodeRecord;
use muster_types::NodeName;

use crate::EngineError;
use crate::agents::link::LinkError;
use crate::compile::{DesiredNode, Member, Members, RenderFault, Rendered};
use crate::desired_state::DesiredState;
use crate::inspect::facts::Reports;
use crate::inspect::health_checks::Failing;
use crate::inspect::observe::Observation;
use crate::members::rings::{is_missing, separated, views};
use crate::members::state::InitialState;
use crate::planning::edits::change::{CHANGED, change_for};
use crate::planning::edits::memo::EditMemo;

/// What the facts of nodes are determined from.
#[derive(Clone, Copy)]
pub(crate) struct FactInputs<'a> {
    pub(crate) desired_state: &'a dyn DesiredState,
    pub(crate) desired: &'a [DesiredNode],
    pub(crate) reports: Reports<'a>,
    pub(crate) failing: &'a Failing,
    /// Whether nobody can be asked, so that edited commands are left out.
    pub(crate) is_unattended: bool,
    /// Why nodes are configured although their documents may be the same.
    pub(crate) reasons: &'a BTreeMap<NodeName, &'static str>,
    pub(crate) memo: &'a EditMemo,
}

/// Removes nodes from `leaving` that are no longer in the configuration of others, because their machines were not listed
/// for a while. They cannot be drained any more.
pub(crate) fn forget_left(
    desired_state: &dyn DesiredState,
    members: &Members,
    leaving: &mut BTreeMap<NodeName, Member>,
    Reports { observation, replies }: Reports<'_>,
) {
    if leaving.is_empty() {
        return;
    }
    let render = |follower: &NodeName, members: &Members| desired_state.render(follower, members).ok();
    let all = with(members, leaving);
    let followers = members.0.keys().filter_map(|follower| {
        let applied = applied(observation.records.get(follower), replies.get(follower))?;
        let rendered = render(follower, members).filter(|rendered| rendered.follows)?;
        Some((follower, applied, rendered.document.hash().to_owned()))
    });
    let followers: Vec<_> = followers.collect();
    leaving.retain(|node, _| {
        let mut without = all.clone();
        without.0.remove(node);
        !followers.iter().any(|(follower, applied, last)| {
            let (Some(before), Some(after)) = (render(follower, &all), render(follower, &without)) else {
                return false;
            };
            before.document != after.document && (*applied == *last || *applied == after.document.hash())
        })
    });
}

/// The hash of the document that was last applied to a node.
fn applied(record: Option<&NodeRecord>, reply: Option<&Result<StatusReply, LinkError>>) -> Option<String> {
    match reply {
        Some(Ok(status)) => status.config.as_ref().map(|config| config.hash.clone()),
        _ => record?.document_hash.clone(),
    }
}

/// Facts of the desired nodes that have a machine. Nodes whose configuration lists others are added to `known`.
pub(crate) fn facts(
    inputs: &FactInputs<'_>,
    known: &mut InitialState,
) -> Result<BTreeMap<NodeName, Facts>, EngineError> {
    let FactInputs {
        desired_state,
        desired,
        reports: Reports { observation, replies },
        failing,
        reasons,
        is_unattended,
        memo,
    } = *inputs;
    let separated = separated(&views(replies));
    let mut facts = BTreeMap::new();
    for node in desired {
        if !observation.assignment.machines.contains_key(&node.name) {
            continue;
        }
        let reply = replies.get(&node.name);
        let status = reply.and_then(|reply| reply.as_ref().ok());
        let record = observation.records.get(&node.name);
        let existing = ExistingNode { desired_state, node: &node.name, record, status, is_unattended, memo };
        let rendered = desired_state.render(&node.name, &known.members);
        let of_data = rendered.as_ref().ok().zip(status).and_then(|(rendered, status)| data_reason(rendered, status));
        let change = match rendered {
            Ok(rendered) if rendered.follows => {
                let change = existing.later(&rendered, known, observation);
                known.followers.insert(node.name.clone(), rendered.left_out);
                change
            }
            Ok(rendered) => existing.now(&rendered),
            Err(RenderFault::Waiting(waits_for)) => Change::Unknown { waits_for },
            Err(RenderFault::Bad(diagnostics)) => {
                return Err(EngineError::Render { node: node.name.clone(), diagnostics });
            }
        };
        let change = with_place(with_drift(change, status), status, &node.place, separated.contains(&node.name));
        let change = with_values(change, known.members.0.get(&node.name), node);
        let change = with_protection(with_volumes(change, record, node), record, status, node);
        let change = match (reasons.get(&node.name).copied().or(of_data.as_deref()), change) {
            (Some(reason), Change::None | Change::Later { .. }) => apply(reason),
            (_, change) => change,
        };
        let health = match reply {
            None => Health::Unasked,
            Some(Ok(_)) => Health::Answers,
            Some(Err(LinkError::NotEnrolled)) => Health::NotJoined,
            Some(Err(error)) => Health::Silent { reason: error.to_string() },
        };
        let failing = failing.get(&node.name).cloned().unwrap_or_default();
        facts.insert(node.name.clone(), Facts { change, health, failing });
    }
    Ok(facts)
}

/// A node that has a machine.
struct ExistingNode<'a> {
    desired_state: &'a dyn DesiredState,
    node: &'a NodeName,
    record: Option<&'a NodeRecord>,
    status: Option<&'a StatusReply>,
    is_unattended: bool,
    memo: &'a EditMemo,
}

impl ExistingNode<'_> {
    /// Compares the configuration that the node should have with that of its agent and with the record.
    fn now(&self, rendered: &Rendered) -> Change {
        let hash = rendered.document.hash();
        let record = self.record.filter(|record| record.document.is_some() && record.document_hash.is_some());
        let is_recorded = record.is_some_and(|record| record.document_hash.as_deref() == Some(hash));
        let edited_or = |reason| match record {
            Some(record) => {
                let edits_in_place = rendered.origins.edits_in_place && !self.is_unattended;
                change_for(&self.memo.edit(record, &rendered.document), edits_in_place)
            }
            None => apply(reason),
        };

        let Some(status) = self.status else {
            return if is_recorded { Change::None } else { edited_or("no configuration is recorded for it") };
        };
        let Some(config) = &status.config else { return apply("it was not configured yet") };
        match (config.hash == hash, config.phase) {
            (true, ConfigPhase::Done) if is_recorded => Change::None,
            (true, ConfigPhase::Done) => apply("its configuration was applied but not recorded"),
            (true, ConfigPhase::Failed) => apply("its last configuration failed"),
            (true, ConfigPhase::Applying) => apply("its configuration is being applied"),
            (false, _) if is_recorded => apply("an earlier run has left another configuration on it"),
            (false, _) => edited_or(CHANGED),
        }
    }

    /// What changes for a node whose configuration lists others: now, or after those were added or removed.
    fn later(&self, rendered: &Rendered, known: &InitialState, observation: &Observation) -> Change {
        let mut nodes: BTreeMap<NodeName, DependencyChange> = BTreeMap::new();
        for name in &rendered.left_out {
            let fate = match observation.assignment.machines.contains_key(name) {
                true if known.leaving.contains_key(name) => DependencyChange::Moves,
                true => DependencyChange::Joins,
                false => DependencyChange::Comes,
            };
            nodes.insert(name.clone(), fate);
        }
        let mut now = self.now(rendered);
        let all = with(&known.members, &known.leaving);
        let render = |members: &Members| self.desired_state.render(self.node, members).ok();
        if let Some(before) = render(&all).filter(|before| before.document != rendered.document && now != Change::None)
        {
            // Its configuration still contains the nodes that will be removed.
            now = self.now(&before);
            for name in known.leaving.keys() {
                let mut without = all.clone();
                without.0.remove(name);
                if render(&without).is_none_or(|without| without.document != before.document) {
                    nodes.entry(name.clone()).or_insert(DependencyChange::Leaves);
                }
            }
        }
        if now == Change::None && !nodes.is_empty() { Change::Later { nodes } } else { now }
    }
}

/// The members, including those that will be removed.
fn with(members: &Members, leaving: &BTreeMap<NodeName, Member>) -> Members {
    let mut all = members.clone();
    for (name, member) in leaving {
        all.0.insert(name.clone(), member.clone());
    }
    all
}

/// An agent learns with a document that its machine is protected, and must then run no `undo`.
fn with_protection(
    change: Change,
    record: Option<&NodeRecord>,
    status: Option<&StatusReply>,
    node: &DesiredNode,
) -> Change {
    let must_learn = status.and_then(StatusReply::is_protected) == Some(false)
        && record.is_some_and(|record| {
            crate::inspect::protection::is_protected(record, node) && crate::inspect::protection::may_have_undo(record)
        });
    match change {
        Change::None | Change::Later { .. } if must_learn => apply("its machine has become protected"),
        change => change,
    }
}

/// Drift is repaired by applying the same document again.
fn with_drift(change: Change, status: Option<&StatusReply>) -> Change {
    let drifted = status.map(|status| status.drifted.clone()).filter(|drifted| !drifted.is_empty());
    match (drifted, change) {
        (Some(steps), Change::None | Change::Later { .. }) => {
            Change::Apply { steps, reason: "its configuration was changed on the node".to_owned() }
        }
        (_, change) => change,
    }
}

/// A node whose gossip settings do not match the file, or that is in another ring, has to join again.
fn with_place(change: Change, status: Option<&StatusReply>, wanted: &GossipConfig, is_separated: bool) -> Change {
    let missing = is_missing(status.and_then(|status| status.membership.as_ref()), wanted);
    match missing.or(is_separated.then_some("it is in a separate gossip ring")) {
        Some(reason) if matches!(change, Change::None) => apply(reason),
        _ => change,
    }
}

/// The results of `once`, `publish` and `join` are recorded after the configuration, and may be missing after a crash.
fn with_values(change: Change, member: Option<&Member>, node: &DesiredNode) -> Change {
    match (member.and_then(|member| member.values.missing(&node.recipes)), change) {
        (Some(key), Change::None | Change::Later { .. }) => apply(&format!("`{key}` has not run on it")),
        (_, change) => change,
    }
}

/// Data is declared beside the document, so the hash does not show its changes.
fn data_reason(rendered: &Rendered, status: &StatusReply) -> Option<String> {
    let report = status.data()?;
    if report.declared == rendered.origins.data {
        return report.problems.into_iter().next().map(|problem| problem.cause);
    }
    let reason =
        if report.declared.is_empty() { "its data is not recorded yet" } else { "its declared data has changed" };
    Some(reason.to_owned())
}

fn with_volumes(change: Change, record: Option<&NodeRecord>, node: &DesiredNode) -> Change {
    let uuid = |name: &String| record?.data.volumes.as_ref()?.get(name)?.uuid.as_ref();
    let unrecorded =
        node.recipes.volumes.iter().find(|volume| volume.node == node.name && uuid(&volume.name).is_none());
    match (unrecorded, change) {
        (Some(volume), Change::None | Change::Later { .. }) => {
            apply(&format!("its volume {} is not recorded yet", volume.name))
        }
        (_, change) => change,
    }
}

fn apply(reason: &str) -> Change {
    Change::Apply { steps: Vec::new(), reason: reason.to_owned() }
}
