//! Reads the keys of a cloud-config into steps, in the order in which cloud-init applies them.

mod absent;
mod accounts;
mod commands;
mod files;
mod handover;
mod host_keys;
pub(crate) mod list;
mod packages;
mod passwords;
mod script_keys;
mod system;
mod users;

use std::path::Path;

use muster_doc::Tree;

pub use files::plain_path;
pub(crate) use script_keys::shell;

use crate::draft::Draft;
use crate::fields::Fields;
use crate::{Section, StepKind};

/// The mappings of cloud-init below the top level, each with its supported keys.
pub(crate) const NESTED_KEYS: [(&str, &[&str]); 6] = [
    ("chpasswd", passwords::KEYS),
    ("chpasswd.users", passwords::USER_KEYS),
    ("packages", packages::MANAGERS),
    ("power_state", system::POWER_STATE_KEYS),
    ("users", users::KEYS),
    ("write_files", files::KEYS),
];

/// The order is that of cloud-init's modules: deferred files come after the packages and before the commands of
/// `runcmd`, which cloud-init writes to a script early and runs at the end. Reload steps are our own extension; they come
/// late so that everything they refer to exists.
pub(crate) fn steps(fields: &mut Fields, tree: &Tree) -> Vec<Draft> {
    let (early, deferred) = files::read(fields, tree);
    let mut drafts = commands::read(fields, tree, Section::Boot);
    let mounts = system::mounts(fields, tree);
    let (on_mounts, early): (Vec<Draft>, Vec<Draft>) = early.into_iter().partition(|file| is_hidden(file, &mounts));
    drafts.extend(early);
    drafts.extend(mounts);
    drafts.extend(on_mounts);
    drafts.extend(system::hostname(fields, tree));
    drafts.extend(accounts::read(fields, tree));
    drafts.extend(system::timezone(fields, tree));
    drafts.extend(packages::read(fields, tree));
    drafts.extend(deferred);
    drafts.extend(absent::read(fields, tree, &drafts));
    drafts.extend(handover::read(fields, tree));
    drafts.extend(commands::read(fields, tree, Section::Run));
    drafts.extend(accounts::ssh_reload(&drafts));
    drafts.extend(list::read(fields, tree, &drafts));
    drafts.extend(system::final_message(fields, tree));
    drafts.extend(system::power_state(fields, tree));
    drafts
}

/// Whether a mount would hide the file if that were written first. A file that a mount names must come first anyway.
fn is_hidden(file: &Draft, mounts: &[Draft]) -> bool {
    let StepKind::File(file) = &file.kind else { return false };
    let mut mounts = mounts.iter().filter_map(|draft| match &draft.kind {
        StepKind::Mount(mount) => Some(mount),
        _ => None,
    });
    let is_needed = mounts.clone().any(|mount| mount.device == file.path || mount.options.contains(&file.path));
    let folder = Path::new(&file.path).parent().unwrap_or(Path::new("/"));
    !is_needed && mounts.any(|mount| mount.point != "/" && folder.starts_with(&mount.point))
}
