//! Declares a mount or swap space.

use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

/// A line of fstab.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    pub device: String,
    /// Absolute; `none` for swap.
    pub point: String,
    pub filesystem: String,
    pub options: String,
    pub dump: String,
    pub pass: String,
}

impl Mount {
    pub const DEFAULT_OPTIONS: &str = "defaults,nofail";

    pub fn has_default_options(&self) -> bool {
        self.options == Self::DEFAULT_OPTIONS
    }
}

impl Declared for Mount {
    fn hash(&self) -> StepHash {
        Fingerprint::new("mount")
            .text("device", &self.device)
            .text("point", &self.point)
            .text("filesystem", &self.filesystem)
            .text("options", &self.options)
            .text("dump", &self.dump)
            .text("pass", &self.pass)
            .finish()
    }

    fn items(&self, _: &Step) -> Items {
        let target =
            if self.filesystem == "swap" { self.device.clone() } else { format!("/{}", self.point.trim_matches('/')) };
        vec![(Item::Mount(target), None)]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Mount
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}
