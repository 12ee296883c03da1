//! Declares that one package keeps its version, is not installed, or comes from a file.

use std::collections::BTreeSet;

use super::source::Source;
use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fields::Fields;
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::Earlier;
use crate::kinds::{Declared, Execution, Listed, Output, Position, Purpose, Watcher};
use crate::read::list::ListEntry;
use crate::step::{Class, Step, StepHash};

/// Updates leave the package alone. The step `packages` installs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackageHold {
    pub name: String,
    pub version: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AbsentPackage {
    pub name: String,
    /// The packages that earlier steps install, and that its removal must not take along.
    pub declared: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackageFile {
    pub name: String,
    pub source: Source,
}

impl Declared for PackageHold {
    fn hash(&self) -> StepHash {
        Fingerprint::new("hold").text("name", &self.name).text("version", &self.version).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::Hold(self.name.clone()), None)]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Packages
    }

    fn execution(&self) -> Execution {
        Execution::PackageManager(None)
    }
}

impl Listed for PackageHold {
    const KEYS: &[&str] = &["version"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        Some(Self { name: package_name(fields, &entry)?, version: entry.text(fields, "version")? })
    }

    fn position(&self) -> Position {
        Position::AfterPackages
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

impl Declared for AbsentPackage {
    fn hash(&self) -> StepHash {
        Fingerprint::new("absent package").text("name", &self.name).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::AbsentPackage(self.name.clone()), None)]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Packages
    }

    fn execution(&self) -> Execution {
        Execution::PackageManager(None)
    }
}

impl Listed for AbsentPackage {
    const KEYS: &[&str] = &[];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        Some(Self { name: package_name(fields, &entry)?, declared: BTreeSet::new() })
    }

    fn position(&self) -> Position {
        Position::AfterPackages
    }

    fn output(&self) -> Option<Output<'_>> {
        None
    }

    fn source(&self) -> Option<Source> {
        None
    }

    fn link(&mut self, earlier: &Earlier) {
        let name = |item| if let Item::Package(name) = item { Some(name) } else { None };
        self.declared = crate::items(earlier.steps()).into_iter().filter_map(name).collect();
    }

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}

impl Declared for PackageFile {
    fn hash(&self) -> StepHash {
        Fingerprint::new("package file").text("name", &self.name).text("pin", self.source.digits()).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::PackageFile(self.name.clone()), None)]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Packages
    }

    fn execution(&self) -> Execution {
        Execution::PackageManager(None)
    }
}

impl Listed for PackageFile {
    const KEYS: &[&str] = &["url", "sha256"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        Some(Self { source: Source::read(fields, &entry)?, name: entry.name })
    }

    fn position(&self) -> Position {
        Position::AfterPackages
    }

    fn output(&self) -> Option<Output<'_>> {
        None
    }

    fn source(&self) -> Option<Source> {
        Some(self.source.clone())
    }

    fn link(&mut self, _: &Earlier) {}

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}

fn package_name(fields: &mut Fields, entry: &ListEntry<'_>) -> Option<String> {
    let name = &entry.name;
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "+-._:".contains(c));
    if !is_valid {
        fields.unsuitable(
            entry.tree,
            format!("`{name}` is not the name of one package"),
            "write it without a version or a pattern",
        );
    }
    is_valid.then(|| name.clone())
}
