//! Shows what the core needs for a new kind: a kernel parameter for the next boot. Only debug builds have it.

use crate::Source;
use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fields::Fields;
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::Earlier;
use crate::kinds::{Declared, Execution, ListEntry, Listed, Output, Position, Purpose, Watcher};
use crate::step::{Class, Step, StepHash};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sysctl {
    pub name: String,
    pub value: String,
}

impl Sysctl {
    pub fn path(&self) -> String {
        format!("/etc/sysctl.d/90-{}.conf", self.name)
    }
}

impl Declared for Sysctl {
    fn hash(&self) -> StepHash {
        Fingerprint::new("sysctl").text("name", &self.name).text("value", &self.value).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::File(self.path()), None)]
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

impl Listed for Sysctl {
    const KEYS: &[&str] = &["value"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        Some(Self { name: entry.word(fields)?, value: fields.lines(entry.tree, "value") })
    }

    fn position(&self) -> Position {
        Position::InList
    }

    fn output(&self) -> Option<Output<'_>> {
        None
    }

    fn source(&self) -> Option<Source> {
        None
    }

    fn link(&mut self, _: &Earlier) {}

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}
