//! Declares a tar archive that is unpacked into a folder.

use std::time::Duration;

use muster_types::Redacted;

use super::source::{Pin, Source};
use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fields::{Fields, present};
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::Earlier;
use crate::kinds::{Declared, Execution, ListEntry, Listed, Output, Position, Purpose, Watcher};
use crate::step::{Class, Step, StepHash};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Archive {
    /// Absolute.
    pub folder: String,
    pub url: Redacted<String>,
    /// Hexadecimal, in either case.
    pub sha256: String,
    /// The number of leading folders that are removed from each path.
    pub strip: u16,
    pub timeout: Option<Duration>,
    /// The files in the folder that other steps write or delete. These steps take precedence. A path with a slash at
    /// its end stands for the files of that copied tree.
    pub overridden: Vec<String>,
}

impl Archive {
    pub fn pinned(&self) -> Source {
        Source { url: self.url.clone(), pin: Pin::Sha256(self.sha256.trim().to_ascii_lowercase()) }
    }

    pub fn item(&self) -> Item {
        Item::Software { kind: "archive".to_owned(), folder: self.folder.clone() }
    }
}

impl Declared for Archive {
    /// Leaves out the URL, since every mirror has the same content.
    fn hash(&self) -> StepHash {
        Fingerprint::new("archive")
            .text("folder", &self.folder)
            .text("sha256", &self.sha256.trim().to_ascii_lowercase())
            .number("strip", self.strip)
            .finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(self.item(), None)]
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

impl Listed for Archive {
    const KEYS: &[&str] = &["url", "sha256", "strip", "timeout"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        Some(Self {
            folder: entry.folder(fields)?,
            url: Redacted::new(fields.lines(entry.tree, "url")),
            sha256: fields.lines(entry.tree, "sha256"),
            strip: present(entry.tree, "strip").map_or(Some(0), |strip| fields.number(strip, "`strip`"))?,
            timeout: entry.timeout,
            overridden: Vec::new(),
        })
    }

    fn position(&self) -> Position {
        Position::InList
    }

    fn output(&self) -> Option<Output<'_>> {
        Some(Output::Software(&self.folder))
    }

    fn source(&self) -> Option<Source> {
        Some(self.pinned())
    }

    fn link(&mut self, earlier: &Earlier) {
        self.overridden = earlier.files_in(&self.folder);
    }

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}
