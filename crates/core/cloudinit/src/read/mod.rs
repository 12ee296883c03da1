//! Reads the keys of a cloud-config into steps, in the order in which cloud-init applies them.

mod absent;
mod accounts;
mod commands;
mod conflicts;
mod files;
mod handover;
mod host_keys;
pub(crate) mod list;
mod list_order;
mod order;
mod packages;
mod passwords;
mod script_keys;
mod system;
mod users;

use muster_doc::Tree;

pub use files::plain_path;
pub(crate) use order::Settings;
pub(crate) use script_keys::shell;

use crate::Section;
use crate::draft::Draft;
use crate::fields::Fields;

/// The mappings of cloud-init below the top level, each with its supported keys.
pub(crate) const NESTED_KEYS: [(&str, &[&str]); 6] = [
    ("chpasswd", passwords::KEYS),
    ("chpasswd.users", passwords::USER_KEYS),
    ("packages", packages::MANAGERS),
    ("power_state", system::POWER_STATE_KEYS),
    ("users", users::KEYS),
    ("write_files", files::KEYS),
];

/// Reads the steps in the order of cloud-init's modules, where deferred files come after the packages, and before the commands
/// of `runcmd`. `order` then moves those that belong elsewhere.
pub(crate) fn steps(fields: &mut Fields, tree: &Tree) -> Vec<Draft> {
    let mut drafts = commands::read(fields, tree, Section::Boot);
    let files_start = drafts.len();
    drafts.extend(files::read(fields, tree));
    let files = files_start..drafts.len();
    drafts.extend(system::mounts(fields, tree));
    drafts.extend(system::hostname(fields, tree));
    drafts.extend(accounts::read(fields, tree));
    drafts.extend(system::timezone(fields, tree));
    let packages_start = drafts.len();
    drafts.extend(packages::read(fields, tree));
    let packages = packages_start..drafts.len();
    drafts.extend(absent::read(fields, tree, &drafts));
    drafts.extend(handover::read(fields, tree));
    drafts.extend(commands::read(fields, tree, Section::Run));
    drafts.extend(accounts::ssh_reload(&drafts));
    let list = list::read(fields, tree, &drafts, conflicts::check);

    let mut drafts = order::arrange(drafts, &order::Sections { files, packages }, list);
    drafts.extend(system::final_message(fields, tree));
    drafts.extend(system::power_state(fields, tree));
    drafts
}
