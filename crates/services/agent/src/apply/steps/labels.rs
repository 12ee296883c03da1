//! Gives what a step creates the labels of the `SELinux` policy. Files are made under another name, and would otherwise keep
//! the label of their folder. What existed before keeps its own.

use std::path::{Path, PathBuf};

use muster_cloudinit::{AccountField, Item, Step};
use muster_types::host_facts::{HostFacts as _, Selinux};

use super::context::Context;
use super::kinds::users;
use super::{Machine, StepError};
use crate::apply::subprocess;

/// The topmost files and folders that do not exist yet, and that a step may create.
pub(super) fn new_paths(machine: &Machine, step: &Step) -> Vec<PathBuf> {
    if machine.facts().selinux() == Selinux::Disabled {
        return Vec::new();
    }
    let keys_in = |home: &str| machine.inside(home).join(".ssh/authorized_keys");
    let mut paths = Vec::new();
    for effect in step.effects() {
        match &effect.item {
            Item::User(user) | Item::KeysFile(user) => {
                paths.extend(machine.directory().user(user).ok().flatten().map(|account| keys_in(&account.home)));
                paths.extend([keys_in(&format!("/home/{user}")), users::sudo_file(machine, user)]);
            }
            Item::Setting { field: AccountField::Homedir, .. } => {
                paths.extend(effect.value.map(|home| keys_in(home.expose())));
            }
            Item::Hostname { .. } => paths.push(machine.inside("/etc/hostname")),
            // The link is always a new one.
            Item::Timezone => return ["/etc/localtime", "/etc/timezone"].map(|path| machine.inside(path)).to_vec(),
            Item::Software { folder, .. } => paths.push(machine.inside(folder)),
            item => paths.extend(item.path().map(|path| machine.inside(path))),
        }
    }
    let is_missing =
        |path: &&Path| path.symlink_metadata().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound);
    paths.iter().filter_map(|path| path.ancestors().take_while(is_missing).last().map(Path::to_owned)).collect()
}

/// A failure is a warning, since the step's result exists.
pub(super) async fn restore(mut paths: Vec<PathBuf>, context: &mut Context<'_>) -> Result<(), StepError> {
    paths.retain(|path| path.symlink_metadata().is_ok());
    paths.sort();
    paths.dedup();
    let Some(first) = paths.first() else { return Ok(()) };
    if let Some(program) = context.machine.find("restorecon") {
        let mut command = subprocess::command(&program, &["-R", "--"]);
        command.args(&paths);
        if subprocess::run(context, command).await? == 0 {
            return Ok(());
        }
    }
    context
        .machine
        .warn(format!("{} may have a wrong label of SELinux: `restorecon` is missing or has failed", first.display()));
    Ok(())
}
