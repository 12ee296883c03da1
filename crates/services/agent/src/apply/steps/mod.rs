//! Applies each kind of step to the node. All steps can be repeated: they only change what differs.

mod account_files;
mod accounts;
pub(crate) mod blocks;
pub(super) mod content;
mod context;
pub(super) mod data;
mod declared;
mod dependents;
mod directory;
mod error;
pub(crate) mod files;
pub(crate) mod grant_list;
mod grants;
pub(crate) mod kinds;
mod labels;
pub(super) mod needrestart;
mod refusals;
mod safe_path;
pub(super) mod services;
pub(crate) mod systemd;
pub(crate) mod undo;

#[cfg(test)]
mod tests;

use muster_cloudinit::{Item, Step, StepKind};

pub(crate) use context::Machine;
pub(super) use context::{Applied, Context};
pub(crate) use declared::Declared;
pub(super) use dependents::Dependents;
pub(super) use directory::look_up_accounts;
pub(crate) use error::StepError;
pub(super) use files::digest_of;
pub(super) use grants::revocation::expire;
pub(super) use grants::sudo::SudoRight;
pub(crate) use grants::terms::Terms;
pub(crate) use grants::{Grants, StoredDocument, given_by};
pub(super) use kinds::file::append::earlier as earlier_addition;
pub(super) use kinds::system::power_state::PowerDue;
pub(super) use kinds::users::{ensure_authorized_keys, has_shared_keys};
pub(super) use refusals::refusal;
pub(crate) use safe_path::{is_guarded_folder, make_folder};

use super::journal::StepDetails;

/// Applies a step that is not a command.
pub(super) async fn apply(context: &mut Context<'_>) -> Result<Applied, StepError> {
    let machine = context.machine;
    let new_paths = labels::new_paths(machine, context.step);
    let kind = machine.barred.lock().restrict(&context.step.kind);
    let applied = kinds::of(&kind).apply(context).await;
    // Also after a failure, since the next attempt finds what this one has created.
    let labelled = labels::restore(new_paths, context).await;
    let mut applied = applied?;
    labelled?;
    applied.warnings.extend(machine.take_warnings());
    Ok(applied)
}

/// What a step would change. `done` has its notes if the node has done it.
pub(super) fn observe(machine: &Machine, kind: &StepKind, done: Option<&StepDetails>) -> kinds::Observation {
    let kind = machine.barred.lock().restrict(kind);
    let mut differences = kinds::of(&kind).observe(machine, done)?;
    differences
        .retain(|difference| done.is_none_or(|done| done.adjusted_paths.binary_search(&difference.path).is_err()));
    Ok(differences)
}

/// The paths in which the node differs from a step that it has done, in sorted order.
pub(super) fn differing_paths(machine: &Machine, kind: &StepKind) -> Vec<String> {
    let differences = observe(machine, kind, Some(&StepDetails::default()));
    let mut paths: Vec<String> = differences.into_iter().flatten().map(|difference| difference.path).collect();
    paths.sort();
    paths
}

/// Whether the result of a step still exists. If that is unknown, the step runs again and reports the error.
pub(super) fn holds(machine: &Machine, kind: &StepKind, memo: &StepDetails) -> bool {
    observe(machine, kind, Some(memo)).is_ok_and(|differences| differences.is_empty())
}

/// Whether a reboot has removed the result of a step. Files that survive reboots are not checked, because a command may
/// have changed them since.
pub(super) fn lost_by_reboot(machine: &Machine, step: &Step, memo: &StepDetails) -> bool {
    let may_be_lost = |item: &Item| match item {
        Item::File(path)
        | Item::Addition { path, .. }
        | Item::Folder(path)
        | Item::Link(path)
        | Item::Line { path, .. } => kinds::file::is_made_at_boot(machine, path),
        Item::Copy { path, is_tree } => {
            let file = if *is_tree { format!("{path}/file") } else { path.clone() };
            kinds::file::is_made_at_boot(machine, &file) || kinds::copy::upkeep::has_emptied_file(machine, item)
        }
        Item::UnitState(unit) => kinds::unit::is_held(machine, unit),
        item => matches!(item, Item::Mount(_) | Item::Hostname { .. } | Item::HostsEntry),
    };
    step.effects().iter().any(|effect| may_be_lost(&effect.item)) && !holds(machine, &step.kind, memo)
}
