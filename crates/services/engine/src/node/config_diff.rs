//! Compares a new document with the one that a node has applied, and decides what has to be done. Pure.

use muster_cloudinit::{
    Change as Difference, CloudConfig, Grant, GrantKind, diff, document_hash, parse_document, read_document, revoked,
    with_past,
};
use muster_doc::{SourceMap, Tree, parse};
use muster_plan::Change;
use muster_types::NodeName;

use crate::agents::link::Replies;

/// Whether the node has this document already. Its record may be older, after a killed run or a restore.
pub(crate) fn has_document(replies: &Replies, node: &NodeName, document: &str) -> bool {
    let config = replies.get(node).and_then(|reply| reply.as_ref().ok()?.config.as_ref());
    config.is_some_and(|config| config.hash == document_hash(document))
}

/// The usual reason for configuring a node again.
pub(crate) const CHANGED: &str = "its configuration changed";

/// Compares the document that was applied with the one that is wanted.
pub(crate) fn between(applied_text: &str, wanted_text: &str) -> Change {
    let (Ok(applied), Ok(wanted)) = (parse_document(applied_text), parse_document(wanted_text)) else {
        // The agent will report the error.
        return Change::Apply { steps: Vec::new(), reason: CHANGED.to_owned() };
    };
    let revocation = revocation(&revoked(&applied.steps, &wanted.steps));
    match diff(&applied, &wanted) {
        Difference::None => {
            let reason = if applied.prunes || wanted.prunes {
                CHANGED
            } else if applied.steps.iter().any(|step| wanted.step(step.id.as_str()).is_none()) {
                "steps were removed from its configuration; their results are kept"
            } else {
                "its configuration is formatted differently"
            };
            Change::Apply { steps: Vec::new(), reason: revocation.unwrap_or_else(|| reason.to_owned()) }
        }
        Difference::Converge(steps) => {
            Change::Apply { steps: message(&steps), reason: revocation.unwrap_or_else(|| CHANGED.to_owned()) }
        }
        Difference::Replace { steps, reason } => {
            let possible = possible(applied_text, wanted_text).and_then(|(tree, _)| read_document(&tree).ok());
            let mut rest = match possible.as_ref().map(|possible| diff(&applied, possible)) {
                Some(Difference::Converge(steps)) => message(&steps),
                _ => Vec::new(),
            };
            // A protected node keeps its machine, but not the access and the settings that have left.
            rest.extend(revocation.map(|_| "access".to_owned()));
            if rest.is_empty() && possible.is_some_and(|possible| possible.steps.len() < applied.steps.len()) {
                rest.push("removed settings".to_owned());
            }
            Change::Replace { steps: message(&steps), reason, rest }
        }
    }
}

/// The reason for a change that ends the access of users, if it does.
pub(crate) fn revocation(grants: &[Grant]) -> Option<String> {
    let users = grants.chunk_by(|one, other| one.user == other.user).map(|own| {
        let kinds: Vec<String> = own
            .iter()
            .map(|grant| match &grant.kind {
                GrantKind::Account => "account if Muster has created it".to_owned(),
                kind => kind.to_string(),
            })
            .collect();
        format!("{} ({})", own[0].user, kinds.join(", "))
    });
    let users = users.collect::<Vec<_>>().join(", ");
    (!grants.is_empty()).then(|| format!("{CHANGED}, and revokes the access that it gave to {users}"))
}

/// The part of a document that can be applied to the existing machine if commands that it has already run were changed, and
/// the reason why the rest cannot. `None`: everything can be applied.
pub(crate) fn possible(applied: &str, wanted: &str) -> Option<(Tree, String)> {
    let (done, new) = (read(applied)?, read(wanted)?);
    let Difference::Replace { reason, .. } = diff(&done.1, &new.1) else { return None };
    Some((with_past(&done.0, &done.1, &new.0, &new.1), reason))
}

fn read(text: &str) -> Option<(Tree, CloudConfig)> {
    let tree = parse(&mut SourceMap::default(), "document", text).0?;
    let document = read_document(&tree).ok()?;
    Some((tree, document))
}

fn message(steps: &[impl ToString]) -> Vec<String> {
    steps.iter().map(ToString::to_string).collect()
}

/// The name of the entry of a plan that lets an existing host run edited commands.
pub(crate) const EDITED_COMMANDS: &str = "commands";

/// What an existing host does instead of being replaced for its commands.
pub(crate) fn in_place(applied: &str, wanted: &str) -> Option<Change> {
    let wanted = CloudConfig { edits_in_place: true, ..parse_document(wanted).ok()? };
    let applied = parse_document(applied).ok()?;
    let steps = if let Difference::Converge(steps) = diff(&applied, &wanted) { message(&steps) } else { Vec::new() };
    Some(Change::Apply {
        steps,
        reason: revocation(&revoked(&applied.steps, &wanted.steps)).unwrap_or_else(|| CHANGED.to_owned()),
    })
}

/// How long a node may need for the tests and validators that it runs for a plan, if each runs twice.
pub(crate) fn time_for_tests(document: &str) -> std::time::Duration {
    let count = document.matches(" test: ").count() + document.matches(" validate: ").count();
    muster_cloudinit::Ensure::TEST_TIMEOUT * 2 * u32::try_from(count).unwrap_or(u32::MAX)
}
