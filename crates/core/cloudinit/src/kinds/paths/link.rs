//! Declares a symbolic link.

use crate::Source;
use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fields::Fields;
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::Earlier;
use crate::kinds::{Declared, Execution, Listed, Output, Position, Purpose, Watcher};
use crate::read::list::ListEntry;
use crate::step::{Class, Step, StepHash};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    pub path: String,
    /// Absolute, or relative to the link's folder. It need not exist.
    pub target: String,
}

impl Declared for Link {
    fn hash(&self) -> StepHash {
        Fingerprint::new("link").text("path", &self.path).text("target", &self.target).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::Link(self.path.clone()), None)]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::File
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}

impl Listed for Link {
    const KEYS: &[&str] = &["link"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        let path = entry.path_without_rights(fields)?;
        let target = entry.text(fields, "link")?;
        let from_root = if target.starts_with('/') { target.clone() } else { format!("{path}/../{target}") };
        if crate::plain_path(&from_root) == path {
            fields.unsuitable(
                entry.tree,
                format!("the link `{path}` leads to itself"),
                "write its target after `link:`",
            );
        }
        Some(Self { path, target })
    }

    fn position(&self) -> Position {
        Position::BeforeFiles
    }

    fn output(&self) -> Option<Output<'_>> {
        Some(Output::File(&self.path))
    }

    fn source(&self) -> Option<Source> {
        None
    }

    fn link(&mut self, _: &Earlier) {}

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}
