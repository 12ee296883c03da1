//! Declares the mode and the owner of a path, and folders. Neither reaches the content of a folder.

use crate::Source;
use crate::access::Entry;
use crate::effect::{Attribute, Item, Items};
use crate::fields::Fields;
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::Earlier;
use crate::kinds::owner::Owner;
use crate::kinds::{Declared, Execution, Listed, Output, Position, Purpose, Watcher};
use crate::read::list::ListEntry;
use crate::step::{Class, Step, StepHash};

/// The path must exist. What is not given stays as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attributes {
    pub path: String,
    pub mode: Option<u32>,
    pub owner: Option<Owner>,
}

/// A new folder belongs to root and has the mode 0755 by default. New folders above it always do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Folder(pub Attributes);

impl Attributes {
    fn fingerprint(&self, kind: &str) -> StepHash {
        Fingerprint::new(kind)
            .text("path", &self.path)
            .number("mode", self.mode.map_or(-1, i64::from))
            .optional("owner", self.owner.as_ref().map(Owner::to_string).as_deref())
            .finish()
    }
}

impl Declared for Attributes {
    fn hash(&self) -> StepHash {
        self.fingerprint("attributes")
    }

    fn items(&self, _: &Step) -> Items {
        let given = [
            self.mode.map(|_| Attribute::Mode),
            self.owner.as_ref().and_then(|owner| owner.user.as_ref()).map(|_| Attribute::User),
            self.owner.as_ref().and_then(|owner| owner.group.as_ref()).map(|_| Attribute::Group),
        ];
        given.into_iter().flatten().map(|which| (Item::Attribute { path: self.path.clone(), which }, None)).collect()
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

impl Listed for Attributes {
    const KEYS: &[&str] = &["mode", "owner"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        Some(Self { path: entry.path(fields)?, mode: entry.mode(fields), owner: entry.owner(fields) })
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

impl Declared for Folder {
    fn hash(&self) -> StepHash {
        self.0.fingerprint("folder")
    }

    fn items(&self, step: &Step) -> Items {
        [vec![(Item::Folder(self.0.path.clone()), None)], self.0.items(step)].concat()
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Folder
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}

impl Listed for Folder {
    const KEYS: &[&str] = &["mode", "owner"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        Attributes::read(fields, entry).map(Self)
    }

    fn position(&self) -> Position {
        Position::BeforeFiles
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
