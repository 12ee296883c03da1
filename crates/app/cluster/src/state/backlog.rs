//! Stores what nodes have missed, and shows it in the status.

use std::collections::BTreeSet;

use muster_api::{Condition, HealthState, StatusDocument};
use muster_app::error::Failure;
use muster_engine::missed::{Backlog, Missed};
use muster_store::{Documents, NodeRecord};
use muster_types::{NodeName, Phase, ResourceKind};

/// Next to the keys. It exists only while it has entries.
pub(crate) const NAME: &str = "backlog";

/// The entries that still apply to these nodes.
pub fn read(pki: &Documents, records: &[NodeRecord]) -> Result<Backlog, Failure> {
    let mut backlog = read_all(pki)?;
    backlog.retain(|node, missed| records.iter().any(|record| record.name == *node && missed.is_about(record)));
    Ok(backlog)
}

pub(crate) fn read_all(pki: &Documents) -> Result<Backlog, Failure> {
    Ok(pki.json(NAME)?.unwrap_or_default())
}

/// The nodes that the last `up` or `rollback` has left out.
pub fn excluded(pki: &Documents) -> Result<BTreeSet<NodeName>, Failure> {
    Ok(read_all(pki)?.into_iter().filter(|(_, missed)| missed.is_excluded).map(|(node, _)| node).collect())
}

pub fn exists(pki: &Documents) -> Result<bool, Failure> {
    Ok(pki.contains(NAME)?)
}

/// The caller holds the lease.
pub fn write(pki: &Documents, backlog: &Backlog) -> Result<(), Failure> {
    Ok(if backlog.is_empty() { pki.remove(NAME) } else { pki.put_json(NAME, backlog) }?)
}

/// Leaves only the revocations.
pub(crate) fn mark_restored(pki: &Documents) -> Result<(), Failure> {
    Ok(pki.update_json(NAME, |backlog: &mut Backlog| backlog.values_mut().for_each(Missed::mark_restored))?)
}

/// Takes `mark_restored` back for the entries that nothing else has changed since `before`.
pub(crate) fn unmark(pki: &Documents, before: &Backlog) -> Result<(), Failure> {
    Ok(pki.update_json(NAME, |backlog: &mut Backlog| {
        for (node, earlier) in before {
            let mut marked = earlier.clone();
            marked.mark_restored();
            if backlog.get(node) == Some(&marked) {
                backlog.insert(node.clone(), earlier.clone());
            }
        }
    })?)
}

pub(crate) fn add_conditions(backlog: &Backlog, status: &mut StatusDocument) {
    for node in &mut status.nodes {
        let Some(missed) = backlog.get(&node.name) else { continue };
        if missed.was_silent && missed.has_ended && node.agent.is_some() && node.phase == Phase::Failed {
            "it answers again, but has missed a run".clone_into(&mut node.reason);
            let key = (ResourceKind::Node, node.name.as_str());
            for condition in status.conditions.iter_mut().filter(|condition| condition.key() == key) {
                condition.cause.clone_from(&node.reason);
                remedy(missed).clone_into(&mut condition.remedy);
            }
        }
        status.conditions.extend(condition(&node.name, missed));
    }
}

fn condition(node: &NodeName, missed: &Missed) -> Option<Condition> {
    let mut causes = Vec::new();
    if missed.is_excluded {
        causes.push("`--limit` has excluded it, so it gets no edits and no healing".to_owned());
    } else if missed.lacks_configuration() {
        causes.push("it lacks the configuration of the last file".to_owned());
    }
    let is_settled = missed.is_reverted && missed.is_revoked;
    if let Some(users) = missed.losing.as_ref().filter(|users| !users.is_empty() && !is_settled) {
        let users = users.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        let state = if missed.is_revoked { "has ended" } else { "has not ended there" };
        causes.push(format!("the removed access of {users} {state}"));
    }
    causes.extend(missed.obstacle.clone());

    let state = if missed.has_ended { HealthState::Warning } else { HealthState::Changing };
    let condition = Condition::new(ResourceKind::Configuration, node.as_str(), state, causes.join("; "));
    (!causes.is_empty()).then(|| condition.with_remedy(remedy(missed)))
}

fn remedy(missed: &Missed) -> &'static str {
    if missed.obstacle.is_none() && missed.approval.as_ref().is_some_and(|approval| approval.is_last) {
        "run `muster up`; a controller with healing does this by itself once the node answers"
    } else {
        "run `muster up`"
    }
}
