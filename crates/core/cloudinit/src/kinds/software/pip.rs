//! Declares a virtual environment of Python.

use std::time::Duration;

use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fields::Fields;
use crate::fingerprint::Fingerprint;
use crate::kinds::file::FileStep;
use crate::kinds::{Declared, Execution, ListEntry, Listed, Purpose, Watcher};
use crate::step::{Class, Step, StepHash};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pip {
    /// Absolute.
    pub folder: String,
    /// In the format of `requirements.txt`.
    pub requirements: String,
    pub timeout: Option<Duration>,
    /// The files in the folder that other steps write or delete. These steps take precedence.
    pub overridden: Vec<String>,
}

impl Pip {
    pub fn item(&self) -> Item {
        Item::Software { kind: "pip".to_owned(), folder: self.folder.clone() }
    }

    pub fn requirements_file(&self) -> FileStep {
        let content = format!("{}\n", self.requirements.trim_end_matches('\n'));
        FileStep::plain(format!("{}/requirements.txt", self.folder), content)
    }
}

impl Declared for Pip {
    fn hash(&self) -> StepHash {
        Fingerprint::new("pip").text("folder", &self.folder).text("requirements", &self.requirements).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(self.item(), None), (Item::File(self.requirements_file().path), None)]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Software
    }

    fn execution(&self) -> Execution {
        Execution::Script(self.timeout)
    }
}

impl Listed for Pip {
    const KEYS: &[&str] = &["requirements", "timeout"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        let requirements = fields.lines(entry.tree, "requirements");
        Some(Self { folder: entry.folder(fields)?, requirements, timeout: entry.timeout, overridden: Vec::new() })
    }

    fn link(&mut self, earlier: &[Step]) {
        self.overridden = super::files_in(&self.folder, earlier);
    }

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}
