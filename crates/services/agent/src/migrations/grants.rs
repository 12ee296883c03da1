//! Converts the list of the access that the node's documents have given.

use std::collections::BTreeSet;

use muster_cloudinit::{Grant, GrantKind};

use super::node::Node;
use crate::apply::steps::{StepError, given_by, grant_list};

const FILE: &str = "apply/grants";

/// Agents before 0.3 kept no list, and that of 0.3 lacks accounts.
pub(super) fn start(node: &mut Node<'_>) -> Result<(), StepError> {
    let known = grant_list::whole_lines(&node.read(FILE)?.unwrap_or_default());
    // The way back leaves an empty list to an agent that keeps none.
    let is_unlisted = |grant: &Grant| !known.contains(grant) && (known.is_empty() || grant.kind == GrantKind::Account);
    let mut unlisted: BTreeSet<Grant> =
        given_by(node.machine, &node.document()?.steps).into_iter().filter(is_unlisted).collect();
    if unlisted.is_empty() {
        return Ok(());
    }

    unlisted.extend(lost_end(node, &known)?);
    let list = &known | &unlisted;
    node.replace(FILE, grant_list::text(&list).as_bytes())
}

/// The lists of agents before 0.6 have no checksum.
pub(super) fn add_checksum(node: &mut Node<'_>) -> Result<(), StepError> {
    let Some(content) = node.read(FILE)?.filter(|content| grant_list::parse(content).is_none()) else { return Ok(()) };
    let known = grant_list::whole_lines(&content);
    let list = &known | &lost_end(node, &known)?;
    node.replace(FILE, grant_list::text(&list).as_bytes())
}

/// Earlier agents have not listed all accounts, and no membership that the host had. A damaged list is rebuilt when it is read.
pub(super) fn add_accounts_and_groups(node: &mut Node<'_>) -> Result<(), StepError> {
    let Some(known) = node.read(FILE)?.and_then(|content| grant_list::parse(&content)) else { return Ok(()) };
    let given = given_by(node.machine, &node.document()?.steps);
    let mut list = known.clone();
    list.extend(given.into_iter().filter(|grant| matches!(grant.kind, GrantKind::Account | GrantKind::Group(_))));
    if list == known { Ok(()) } else { node.replace(FILE, grant_list::text(&list).as_bytes()) }
}

/// What the document gives beyond the last line. The lines are sorted, so that is what a truncated list lacks.
fn lost_end(node: &Node<'_>, known: &BTreeSet<Grant>) -> Result<BTreeSet<Grant>, StepError> {
    let given = given_by(node.machine, &node.document()?.steps);
    Ok(given.into_iter().filter(|grant| known.last().is_none_or(|last| grant > last)).collect())
}
