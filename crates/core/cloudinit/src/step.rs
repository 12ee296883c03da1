//! Defines the steps of a document, decoded and ready to be executed.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use muster_types::Redacted;

pub use crate::fingerprint::StepHash;
use crate::kinds::{Execution, Output, Purpose};
use crate::{Absent, Effect, FileStep, Item, StepKind};

/// Names a step within its document: `runcmd[2]` (counted from 0), `write_files[/etc/motd]`, `users[deploy]`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StepId(pub(crate) String);

impl StepId {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for StepId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub id: StepId,
    pub hash: StepHash,
    pub kind: StepKind,
    pub class: Class,
    /// Shell text that takes back what a command or reload has done.
    pub undo: Option<String>,
}

/// How a step is handled when it, or the state it created, has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// Describes a state: checked on every run, and restored if it differs.
    Converge,
    /// Runs once. A changed one runs again only with `rerun`; otherwise the machine has to be replaced.
    Once { rerun: bool },
}

impl Step {
    /// The step that writes this file.
    pub fn of_file(file: FileStep) -> Self {
        let id = StepId(format!("write_files[{}]", file.path));
        let kind = StepKind::File(file);
        Self { id, hash: kind.declared().hash(), kind, class: Class::Converge, undo: None }
    }

    /// Keys, sudo rules and memberships are not among them; see [`crate::grants`].
    pub fn effects(&self) -> Vec<Effect> {
        let items = self.kind.declared().items(self);
        let effect = |(item, value): (Item, Option<String>)| Effect {
            item,
            step: self.id.to_string(),
            value: value.map(Redacted::new),
        };
        items.into_iter().map(effect).collect()
    }

    pub fn purpose(&self) -> Purpose {
        self.kind.declared().purpose()
    }

    pub fn execution(&self) -> Execution {
        self.kind.declared().execution()
    }

    /// The users and the groups that it names.
    pub fn accounts(&self) -> (Vec<String>, Vec<String>) {
        let mut users = BTreeSet::new();
        let mut groups = BTreeSet::new();
        if self.purpose() != Purpose::File {
            users.extend(self.kind.declared().access().into_iter().filter_map(|entry| entry.user));
        }
        if let Some(owner) = self.copy().and_then(|copy| copy.owner.clone()) {
            users.extend(owner.user);
            groups.extend(owner.group);
        }
        for effect in self.effects() {
            if let Item::Owner { user, group, .. } = effect.item {
                users.extend(user);
                groups.extend(group);
            } else if let Item::User(name) = effect.item {
                users.insert(name);
            } else if let Item::Group(name) = effect.item {
                groups.insert(name);
            }
        }
        (users.into_iter().collect(), groups.into_iter().collect())
    }

    /// The time limit that the document gives it.
    pub fn timeout(&self) -> Option<Duration> {
        match self.execution() {
            Execution::Brief => None,
            Execution::Script(timeout) | Execution::PackageManager(timeout) => timeout,
        }
    }

    /// The path that it writes or deletes, if it does nothing else.
    pub fn file(&self) -> Option<&String> {
        self.kind.file()
    }

    /// Whether a node that has done the step of an `earlier` document has done this one too. That also holds for a unit or
    /// reload whose files are the same, but come from other steps.
    pub fn is_same_as(&self, earlier: &Self) -> bool {
        self.hash == earlier.hash
            || match (&self.kind, &earlier.kind) {
                (StepKind::Unit(unit), StepKind::Unit(other)) => unit.is_same_as(other),
                (StepKind::Reload(reload), StepKind::Reload(other)) => reload.is_same_as(other),
                _ => false,
            }
    }

    /// Whether it has to run whenever this earlier step of its document runs. After a tree, it has to run only if one of
    /// the files that it watches there has changed.
    pub fn watches(&self, earlier: &Self) -> bool {
        self.kind.watcher().is_some_and(|watcher| {
            earlier.file().is_some_and(|path| watcher.files.contains(path))
                || watcher.steps.contains(&earlier.hash)
                || earlier.copy().is_some_and(|copy| watcher.trees.iter().any(|watched| watched.tree == copy.path))
        })
    }
}

impl StepKind {
    pub(crate) fn file(&self) -> Option<&String> {
        match (self, self.output()) {
            (Self::File(FileStep { path, .. }) | Self::Absent(Absent(path)), _) | (_, Some(Output::File(path))) => {
                Some(path)
            }
            _ => None,
        }
    }

    /// Its file, or the place of the software that it installs.
    pub(crate) fn filled_path(&self) -> Option<&String> {
        if let Some(Output::Software(path)) = self.output() { Some(path) } else { self.file() }
    }

    /// The same, or the path of its folder or tree.
    pub(crate) fn place(&self) -> Option<&String> {
        match self {
            Self::Copy(copy) => Some(&copy.path),
            Self::Folder(folder) => Some(&folder.0.path),
            _ => self.filled_path(),
        }
    }

    /// Whether a unit or reload with this entry in `files` watches the step. A folder stands for all below it.
    pub(crate) fn is_named_by(&self, watched: &str) -> bool {
        let is_inside =
            |path: &String| path.strip_prefix(watched).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        self.filled_path().is_some_and(is_inside) || matches!(self, Self::Copy(copy) if copy.is_tree_named_by(watched))
    }

    /// The unit that has to run before this command.
    pub(crate) fn needed_unit(&self) -> Option<&String> {
        match self {
            Self::Ensure(ensure) => ensure.after.as_ref(),
            Self::Reload(reload) => reload.after.as_ref(),
            _ => None,
        }
    }

    /// Whether observing it runs a command of the user, which may be slow.
    pub fn has_test(&self) -> bool {
        matches!(self, Self::Ensure(_))
    }
}

/// Everything that these steps want on a node.
pub fn items(steps: &[Step]) -> BTreeSet<Item> {
    steps.iter().flat_map(Step::effects).map(|effect| effect.item).collect()
}
