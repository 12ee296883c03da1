//! Decides which machines are protected; see `docs/decisions/0103-protection-belongs-to-data.md`. Pure.

use std::collections::BTreeSet;

use muster_api::{Origins, StatusReply};
use muster_cloudinit::{Document, Effect, Step};
use muster_plan::{Policy, ResourceChange, ResourceVerb};
use muster_provider::MachineState;
use muster_store::NodeRecord;
use muster_types::{DataKind, NodeName, ResourceKind};

use crate::agents::link::{LinkError, Replies};
use crate::compile::{DesiredNode, Rendered};
use crate::inspect::observe::{Observation, has_volumes};
use crate::stored::{self, Applied};

/// Whether the node's machine is replaced or removed only by name. Volumes protect it independently of this.
///
/// `desired` may be any node of the same group.
pub(crate) fn is_protected(record: &NodeRecord, desired: &DesiredNode) -> bool {
    // The claims of a recipe that has left protect the machine by themselves, whatever `keep` of the record says.
    let has_left_data = !desired.recipes.lifts_protection && !left_data(record, desired).is_empty();
    record.keep || desired.keep || has_left_data
}

/// Whether `on_failure: replace` may delete the existing machine of a node in a run with this policy.
pub(crate) fn may_replace_failed(desired: &DesiredNode, policy: &Policy) -> bool {
    !policy.spare || desired.recipes.is_disposable
}

/// The commands that have an `undo`.
pub(crate) fn undone_commands(document: &Document) -> Vec<Effect> {
    document.steps.iter().flat_map(Step::effects).filter(Effect::has_undo).collect()
}

pub(crate) fn may_have_undo(record: &NodeRecord) -> bool {
    match stored::applied(record) {
        Applied::Nothing => false,
        Applied::Unreadable => true,
        Applied::Known(document) => !undone_commands(document).is_empty(),
    }
}

/// Whether the machine has protected data or volumes.
pub fn holds_data(record: &NodeRecord) -> bool {
    record.keep || has_volumes(record)
}

/// Whether a machine without a record counts as protected. It does unless its agent knows that it is not.
pub(crate) fn may_be_protected(reply: Option<&StatusReply>) -> bool {
    reply.is_none_or(|reply| reply.config.is_some() && reply.is_protected() != Some(false))
}

/// The protected nodes among those that `up` finds without a record. If the state knows the cluster, a silent one is
/// the remainder of an interrupted run.
pub(crate) fn protected_without_record(observation: &Observation, replies: &Replies) -> BTreeSet<NodeName> {
    let is_new = |node| observation.machine(node).is_some_and(|machine| machine.state == MachineState::Creating);
    let unrecorded = observation.assignment.machines.keys().filter(|node| !observation.records.contains_key(*node));
    let protected = unrecorded.filter(|node| match replies.get(*node) {
        Some(Ok(reply)) => may_be_protected(Some(reply)),
        Some(Err(LinkError::NotEnrolled)) => false,
        Some(Err(_)) | None => observation.cluster.is_none() && !is_new(*node),
    });
    protected.cloned().collect()
}

/// What an agent is told besides its document.
pub(crate) fn origins(record: Option<&NodeRecord>, desired: &DesiredNode, rendered: &Rendered) -> Origins {
    Origins {
        is_protected: record.map_or(desired.keep, |record| is_protected(record, desired)),
        recorded: record.and_then(|record| record.document_hash.clone()),
        data_identity: record.map(|record| Box::new(record.data.identity.clone())).filter(|it| !it.is_empty()),
        irreversible: Some(rendered.origins.rules.irreversible.keys().cloned().collect()),
        rules: muster_api::ChangeRules::default(),
        ..rendered.origins.clone()
    }
}

/// The keys of the lasting data on the machine that no recipe of its group declares any more.
pub(crate) fn left_data(record: &NodeRecord, desired: &DesiredNode) -> Vec<String> {
    let lasting = record.data.claims.iter().filter(|(_, claim)| claim.kind != DataKind::Disposable);
    let keys = lasting.map(|(key, _)| key);
    keys.filter(|key| !desired.recipes.data.iter().any(|data| data.key == **key)).cloned().collect()
}

/// The entry of a plan without which no run ends the protection of a machine.
pub(crate) fn lifting(node: &NodeName) -> ResourceChange {
    let reason = "its group has `keep: false`, so later runs may delete its machine without `--allow-destroy`, \
                  unless it has volumes";
    ResourceChange::new(ResourceVerb::Remove, ResourceKind::Data, "protection", reason).on(node)
}
