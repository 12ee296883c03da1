//! Keeps apt from removing packages of an existing host that the plan has not named. A plan has neither current package
//! lists nor downloads, so the node notes these packages for the next one.

use std::collections::BTreeSet;

use muster_api::Notice;
use muster_cloudinit::kinds::software::simulation::REMOVED;
use muster_cloudinit::{Item, Packages};

use super::apt;
use crate::apply::steps::context::blocking;
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Context, Machine, StepError};

pub(in crate::apply) fn key(list: &Packages) -> String {
    let words = list
        .packages
        .iter()
        .map(|package| format!("{}={}", package.name, package.version.as_deref().unwrap_or_default()));
    format!("conflicts of {}", words.collect::<Vec<_>>().join(" "))
}

pub(in crate::apply) async fn refuse_unplanned(
    key: &str,
    names: &[String],
    context: &mut Context<'_>,
) -> Result<(), StepError> {
    let Some(ledger) = Ledger::of(context.machine) else { return Ok(()) };
    let machine = context.machine.clone();
    let names = names.to_vec();
    let conflicts = blocking(move || Ok(apt::removed_by(&machine, &names))).await?;
    if conflicts.iter().all(|name| (context.is_approved)(&Item::Package(name.clone()))) {
        return ledger.remove_record(key);
    }
    ledger.put_record(key, &conflicts)?;
    Err(StepError::UnplannedRemoval { packages: conflicts.join(", ") })
}

/// What the last attempt would have removed.
pub(super) fn notices(machine: &Machine, key: &str) -> BTreeSet<Notice> {
    let names: Vec<String> = Ledger::on(machine).record(key).ok().flatten().unwrap_or_default();
    let notice =
        |name| Notice::new(Item::Package(name).to_string(), REMOVED.to_owned()).interrupting_if(true).removal_if(true);
    names.into_iter().map(notice).collect()
}
