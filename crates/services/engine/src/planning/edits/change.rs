//! Tells the planner what an edit requires of its machine. Pure.

use muster_cloudinit::edit::NodeEdit;
use muster_cloudinit::{Grant, StepId};
use muster_plan::Change;

/// The usual reason for configuring a node again.
pub(crate) const CHANGED: &str = "its configuration changed";

/// The name of the entry of a plan that lets an existing host run edited commands.
pub(crate) const EDITED_COMMANDS: &str = "commands";

/// `edits_in_place`: whether the machine runs edited commands instead of being replaced for them.
pub(crate) fn change_for(edit: &NodeEdit, edits_in_place: bool) -> Change {
    let Some(applied) = &edit.applied else { return Change::Apply { steps: Vec::new(), reason: CHANGED.to_owned() } };
    let revocation = revocation(&edit.access.revoked);

    if let Some(edited) = edit.edited_commands.as_ref().filter(|_| !edits_in_place) {
        let mut rest = names(&edited.rest_steps);
        // A protected node keeps its machine, but not the access and the settings that have left.
        rest.extend(revocation.map(|_| "access".to_owned()));
        if rest.is_empty() && edited.rest.as_ref().is_some_and(|rest| rest.steps.len() < applied.steps.len()) {
            rest.push("removed settings".to_owned());
        }
        return Change::Replace { steps: names(&edited.steps), reason: edited.reason.clone(), rest };
    }

    let reason = if !edit.running.is_empty() || edit.edited_commands.is_some() || applied.prunes || edit.next.prunes {
        CHANGED
    } else if edit.gone_steps().next().is_some() {
        "steps were removed from its configuration; their results are kept"
    } else {
        "its configuration is formatted differently"
    };
    Change::Apply { steps: names(&edit.running), reason: revocation.unwrap_or_else(|| reason.to_owned()) }
}

/// The reason for a change that ends the access of users, if it does.
pub(crate) fn revocation(grants: &[Grant]) -> Option<String> {
    let users = grants.chunk_by(|one, other| one.user == other.user).map(|own| {
        let kinds: Vec<String> = own.iter().map(|grant| grant.kind.to_string()).collect();
        format!("{} ({})", own[0].user, kinds.join(", "))
    });
    let users = users.collect::<Vec<_>>().join(", ");
    (!grants.is_empty()).then(|| format!("{CHANGED}, and revokes the access that it gave to {users}"))
}

fn names(steps: &[StepId]) -> Vec<String> {
    steps.iter().map(ToString::to_string).collect()
}
