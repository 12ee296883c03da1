//! Describes what a node reports about itself, and finds what has changed on it since its last run.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::snapshot::{Aspect, Entry, Kind, Snapshot, Subjects};

/// The agent's route that answers with a [`NodeState`].
pub const STATE_ROUTE: &str = "/unmanaged";

/// A node's state at the end of the last run that has changed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Baseline {
    /// The hash of that run's document.
    pub document: String,
    pub snapshot: Snapshot,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeState {
    pub now: Snapshot,
    /// The former entries of what has changed since the baseline. `None` if the node has no baseline.
    pub changes: Option<Subjects<Option<Entry>>>,
    pub declared: Subjects<Declaration>,
}

/// What a node's document says about a subject.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// It is equal on nodes whose documents say the same.
    pub digest: String,
    pub extent: Extent,
}

/// How much of a path's content a document decides.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Extent {
    #[default]
    Nothing,
    Lines,
    Whole,
    /// Also that of the paths below it.
    Tree,
}

impl Baseline {
    pub fn to_json(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(self)
    }
}

impl NodeState {
    /// That of the subject itself, or of a tree above it.
    pub(crate) fn declaration(&self, kind: Kind, name: &str) -> Option<&Declaration> {
        if !Kind::OF_PATHS.contains(&kind) {
            return self.declared.get(kind, name);
        }
        let above = Path::new(name).ancestors().filter_map(|path| self.declared.get(Kind::File, path.to_str()?));
        self.declared.get(Kind::File, name).into_iter().chain(above.filter(|it| it.extent == Extent::Tree)).next()
    }
}

impl Snapshot {
    /// The former entries of the subjects that have changed.
    pub fn changes_since(&self, former: &Self) -> Subjects<Option<Entry>> {
        let entries = self.entries.iter().chain(former.entries.iter());
        let subjects: BTreeSet<(Kind, &str)> = entries.map(|(kind, name, _)| (kind, name)).collect();
        let is_of_new_version = |entry: &Entry| {
            entry.package.as_ref().is_some_and(|package| self.version_of(package) != former.version_of(package))
        };

        let mut changes = Subjects::default();
        for (kind, name) in subjects {
            let before = former.entries.get(kind, name);
            let has_changed = match (before, self.entries.get(kind, name)) {
                (Some(before), Some(now)) => match now.changed_aspects(before).as_slice() {
                    [] => false,
                    [Aspect::Content | Aspect::Target] => !is_of_new_version(now),
                    _ => true,
                },
                (None, Some(now)) => !now.is_container && !is_of_new_version(now),
                (Some(before), None) => !before.is_container,
                (None, None) => false,
            };
            if has_changed && self.knows(kind, name) && former.knows(kind, name) {
                changes.insert(kind, name, before.cloned());
            }
        }
        changes
    }
}
