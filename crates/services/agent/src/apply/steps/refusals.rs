//! Decides which obstacles of a step would still be there when it runs.

use std::path::Path;

use muster_cloudinit::Purpose;
use muster_cloudinit::{Absent, Execution, Step, StepKind};

use crate::apply::steps::StepError;

/// Steps look up accounts and mounts in these files.
const DATABASES: [&str; 4] = ["/etc/fstab", "/etc/group", "/etc/nsswitch.conf", "/etc/passwd"];

/// The obstacle for which the step would fail after the steps `before`. `None` if it may succeed.
pub(in crate::apply) fn refusal(obstacles: Vec<StepError>, step: &Step, before: &[&Step]) -> Option<StepError> {
    obstacles
        .into_iter()
        .find(|error| is_lasting(error) && !before.iter().rev().any(|before| may_remove(before, step, error)))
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
        (_, StepError::SudoRules { .. } | StepError::NeededPackage { .. })
        | (
            StepKind::Packages(_) | StepKind::Repository(_),
            StepError::Folder { .. }
            | StepError::Special { .. }
            | StepError::Link { .. }
            | StepError::Shared { .. }
            | StepError::Read { .. }
            | StepError::Write { .. },
        ) => false,
        (StepKind::Absent(Absent(path)), StepError::MountHides { point, .. }) => Path::new(path).starts_with(point),
        (_, StepError::MountHides { .. }) => before.purpose() == Purpose::BootCommand,
        _ if before.execution() != Execution::Brief => true,
        (_, StepError::Rejected { .. }) => before.purpose() != Purpose::Setting,
        (_, StepError::Missing { path }) => {
            let creates = |other: &str| Path::new(other).starts_with(path) || Path::new(path).starts_with(other);
            matches!(before.purpose(), Purpose::Mount | Purpose::Account)
                || before.effects().iter().filter_map(|effect| effect.item.path()).any(creates)
        }
        (_, StepError::OtherSource { path }) => before.file() == Some(path),
        (StepKind::File(file), StepError::Zone { zone }) => file.path.ends_with(zone),
        (StepKind::File(file), _) => DATABASES.contains(&file.path.as_str()),
        (StepKind::Copy(copy), StepError::Zone { .. }) => copy.path.contains("zoneinfo"),
        (StepKind::Mount(mount), _) => match &step.kind {
            StepKind::File(file) => Path::new(&file.path).starts_with(&mount.point),
            StepKind::Copy(copy) => {
                Path::new(&copy.path).starts_with(&mount.point) || copy.covers(Path::new(&mount.point))
            }
            _ => false,
        },
        (StepKind::User(new), StepError::NoUser { user }) => new.name == *user,
        (StepKind::User(new), StepError::NoGroup { group }) => {
            new.groups.iter().chain(&new.primary_group).chain([&new.name]).any(|name| name == group)
        }
        (StepKind::Group(new), StepError::NoGroup { group }) => new.name == *group,
        _ => false,
    }
}
