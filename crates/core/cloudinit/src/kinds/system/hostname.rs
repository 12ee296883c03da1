//! Declares the host name.

use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hostname {
    pub name: String,
    /// Whether `/etc/hostname` is written as well.
    pub create_file: bool,
}

impl Declared for Hostname {
    fn hash(&self) -> StepHash {
        Fingerprint::new("hostname").text("name", &self.name).flag("create_file", self.create_file).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::Hostname { has_file: self.create_file }, Some(self.name.clone()))]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Setting
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}
