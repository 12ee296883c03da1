//! Decides what becomes of a file that an existing host had as the cluster then declared it, when it leaves the document.
//!
//! Its earlier content would be the same, so an edit deletes the file if the host can do without it, and otherwise lists it.

mod package_files;
mod set_aside;
pub(in crate::apply) mod spared;

use std::path::Path;

use muster_api::Notice;
use muster_cloudinit::host::places::{is_drop_in, is_vital};
use muster_cloudinit::{Item, Step};
use serde::{Deserialize, Serialize};

pub(in crate::apply) use package_files::PackageFiles;
pub(in crate::apply) use set_aside::{HostVersion, SetAside};

use super::{Assessment, Ledger, Undoer};
use crate::apply::steps::Machine;

pub(in crate::apply) const STAYS: &str = "the host had it before the cluster, and may need it";
pub(in crate::apply) const DELETED: &str =
    "the host had it before the cluster; it is deleted, and a copy is kept in /var/backups/muster";

/// Why something leaves a node. Nodes store this type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Occasion {
    /// It has left the cluster file, and ends even if the host had it before.
    #[default]
    Edit,
    /// A run is reverted, or the host leaves its cluster. The host gets back what it had.
    Return,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum Verdict {
    Delete,
    /// With the reason.
    Stay(&'static str),
}

impl Occasion {
    /// Whether what the node had before ends too. What the image of a cluster's own machine has is not taken over.
    pub(in crate::apply) fn ends_takeover(self, machine: &Machine) -> bool {
        self == Self::Edit && Ledger::of(machine).is_some()
    }
}

impl Verdict {
    /// For a file that is an entry of the document by itself.
    pub(in crate::apply) fn of_file(machine: &Machine, path: &Path, only_grants_access: bool) -> Self {
        if only_grants_access || is_drop_in(&machine.path_on_node(path)) {
            Self::of_part(&PackageFiles::new(machine, path), path)
        } else {
            Self::Stay(STAYS)
        }
    }

    /// For a file of a tree or a checkout.
    pub(in crate::apply) fn of_part(packages: &PackageFiles<'_>, path: &Path) -> Self {
        if is_vital(&packages.machine.path_on_node(path)) {
            return Self::Stay(STAYS);
        }
        match packages.contain(path) {
            Some(false) => Self::Delete,
            Some(true) => Self::Stay("the host had it before the cluster, and it belongs to a package"),
            None => Self::Stay("the host had it before the cluster, and it is unknown whether a package owns it"),
        }
    }
}

impl Undoer<'_> {
    /// Whether what the host had at this path ends with an item that has left. It does not if another step needs it.
    pub(in crate::apply) fn ends_takeover_of(&self, path: &str) -> bool {
        let is_at_path = |step: &Step| step.effects().iter().any(|effect| effect.item.place() == Some(path));
        self.occasion.ends_takeover(self.machine) && !self.wanted.iter().any(is_at_path)
    }

    pub(in crate::apply) fn take_out_unless_shared(&self, path: &str, effect: &'static str) -> Assessment {
        match self.unless_shared(path, effect) {
            Assessment::Undo(effect) => Assessment::TakeOut(effect),
            shared => shared,
        }
    }
}

/// Tells a plan that the host has `what` already.
pub(in crate::apply) fn notice(item: &Item, what: &str) -> Notice {
    Notice::new(item.to_string(), format!("the cluster takes over {what}"))
}

/// Other tools mark the files that they have written, so comments and empty lines do not count.
pub(in crate::apply) fn have_same_settings(one: &[u8], other: &[u8]) -> bool {
    fn settings(text: &[u8]) -> impl Iterator<Item = &[u8]> {
        let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end);
        lines.filter(|line| line.trim_ascii_start().first().is_some_and(|first| *first != b'#'))
    }
    one == other || settings(one).next().is_some() && settings(one).eq(settings(other))
}
