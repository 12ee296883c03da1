//! Starts the list of the access that the node's document gives. Agents before 0.3 kept none, and that of 0.3 lacks accounts.

use std::collections::BTreeSet;

use muster_cloudinit::{Grant, GrantKind, grants};

use super::node::Node;
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Grants, StepError};

const FILE: &str = "apply/grants";

pub(super) fn migrate(node: &mut Node<'_>) -> Result<(), StepError> {
    let steps = node.document()?.steps;
    let list = Grants { machine: node.machine, path: &node.state_dir.join(FILE) };
    let known = list.read()?;
    // The way back leaves an empty list to an agent that keeps none.
    let is_unlisted = |grant: &Grant| !known.contains(grant) && (known.is_empty() || grant.kind == GrantKind::Account);
    let unlisted: BTreeSet<Grant> = grants(&steps).into_iter().filter(is_unlisted).collect();
    if unlisted.is_empty() {
        return Ok(());
    }

    node.keep_original(FILE)?;
    if known.is_empty() && Ledger::of(node.machine).is_some() {
        // That leaves out the memberships which the host had before.
        return list.add(&steps);
    }
    list.write(&(&known | &unlisted))
}
