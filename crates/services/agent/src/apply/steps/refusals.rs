//! Runs the checks with which steps begin, to find those that would certainly fail. Changes nothing.

use std::path::Path;

use muster_cloudinit::{FileStep, Step, StepKind};
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};

use super::context::Machine;
use super::files::{self, Access};
use super::safe_path::SafePath;
use super::{StepError, mounts, names, passwords, users};

/// Steps look up accounts and mounts in these files.
const DATABASES: [&str; 4] = ["/etc/fstab", "/etc/group", "/etc/nsswitch.conf", "/etc/passwd"];

/// Why the step would fail after the steps `before`. `None` if it may succeed.
pub(in crate::apply) fn refusal(machine: &Machine, step: &Step, before: &[&Step]) -> Option<StepError> {
    let checks = match &step.kind {
        StepKind::File(file) => vec![check_path(machine, file), Access::of(machine, file).map(drop)],
        StepKind::Absent(path) => vec![super::undo::is_present(&machine.inside(path)).map(drop)],
        StepKind::Mount(mount) => vec![mounts::check(machine, mount)],
        StepKind::Group(group) if machine.directory().group(&group.name).ok()?.is_some() => {
            vec![users::group_holds(machine, group).map(drop)]
        }
        StepKind::User(user) => vec![users::check_account(machine, user), users::check_sudo(machine, user)],
        StepKind::Password(password) => vec![passwords::check(machine, password)],
        StepKind::Timezone(zone) => vec![names::zone_file(machine, zone).map(drop)],
        _ => Vec::new(),
    };
    let mut errors = checks.into_iter().filter_map(Result::err);
    errors.find(|error| is_lasting(error) && !before.iter().any(|before| may_remove(before, step, error)))
}

fn check_path(machine: &Machine, file: &FileStep) -> Result<(), StepError> {
    let path = files::resolve(machine, &file.path)?;
    SafePath::find(&path)?.map(|spot| spot.found()).transpose()?;
    let existing = path.ancestors().find(|above| above.exists());
    let is_read_only = existing.is_some_and(|existing| access(existing, AccessFlags::W_OK) == Err(Errno::EROFS));
    if is_read_only && !files::holds(machine, file).unwrap_or(false) {
        return Err(StepError::write(&path)(Errno::EROFS.into()));
    }
    Ok(())
}

/// A check that has no answer says nothing about the step.
fn is_lasting(error: &StepError) -> bool {
    match error {
        StepError::Read { source, .. } => source.kind() == std::io::ErrorKind::NotADirectory,
        StepError::Lookup { .. } | StepError::Program { .. } => false,
        _ => true,
    }
}

/// Whether an earlier step may remove the cause of the error.
fn may_remove(before: &Step, step: &Step, error: &StepError) -> bool {
    match (&before.kind, error) {
        (_, StepError::SudoRules { .. }) => false,
        (StepKind::Command(_) | StepKind::Packages(_) | StepKind::Upgrade, _) => true,
        (StepKind::File(file), StepError::Zone { zone }) => file.path.ends_with(zone),
        (StepKind::File(file), _) => DATABASES.contains(&file.path.as_str()),
        (StepKind::Mount(mount), _) => {
            matches!(&step.kind, StepKind::File(file) if Path::new(&file.path).starts_with(&mount.point))
        }
        (StepKind::User(new), StepError::NoUser { user }) => new.name == *user,
        (StepKind::User(new), StepError::NoGroup { group }) => {
            new.groups.iter().chain(&new.primary_group).chain([&new.name]).any(|name| name == group)
        }
        (StepKind::Group(new), StepError::NoGroup { group }) => new.name == *group,
        _ => false,
    }
}
