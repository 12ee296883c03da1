//! Finds the steps that a step makes run again, although they would see no reason by themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use muster_cloudinit::{Copied, Step, StepHash, StepKind};

use super::context::Machine;

/// The positions of the units, reloads and passwords of a document, by what they depend on.
#[derive(Default)]
pub(in crate::apply) struct Dependents {
    files: BTreeMap<String, Vec<usize>>,
    software: BTreeMap<StepHash, Vec<usize>>,
    /// Each with the path that it watches.
    trees: BTreeMap<String, Vec<(usize, String)>>,
    passwords: BTreeMap<String, Vec<usize>>,
}

impl Dependents {
    pub(in crate::apply) fn new(steps: &[Step]) -> Self {
        let mut all = Self::default();
        for (at, step) in steps.iter().enumerate() {
            if let StepKind::Password(password) = &step.kind {
                all.passwords.entry(password.user.clone()).or_default().push(at);
            }
            let Some(watcher) = step.kind.watcher() else { continue };
            for path in watcher.files {
                all.files.entry(path).or_default().push(at);
            }
            for hash in watcher.steps {
                all.software.entry(hash).or_default().push(at);
            }
            for watched in watcher.trees {
                all.trees.entry(watched.tree).or_default().push((at, watched.named));
            }
        }
        all
    }

    /// All that watch anything of this step.
    pub(in crate::apply) fn watchers(&self, step: &Step) -> BTreeSet<usize> {
        let of_file = step.file().and_then(|path| self.files.get(path)).into_iter().flatten();
        let of_software = self.software.get(&step.hash).into_iter().flatten();
        let of_tree = step.copy().and_then(|copy| self.trees.get(&copy.path)).into_iter().flatten();
        of_file.chain(of_software).chain(of_tree.map(|(at, _)| at)).copied().collect()
    }

    /// For a step that is about to run. A copy has none yet, since it may change nothing.
    pub(in crate::apply) fn of_step(&self, machine: &Machine, step: &Step) -> BTreeSet<usize> {
        match &step.kind {
            StepKind::Copy(_) => BTreeSet::new(),
            StepKind::User(user) if matches!(machine.directory().user(&user.name), Ok(None)) => {
                self.passwords.get(&user.name).into_iter().flatten().copied().collect()
            }
            _ => self.watchers(step),
        }
    }

    /// For a copy that is about to change these paths of the node.
    pub(in crate::apply) fn of_changes(&self, copy: &Copied, changed: &[PathBuf]) -> BTreeSet<usize> {
        if !copy.is_tree() {
            return self.files.get(&copy.path).filter(|_| !changed.is_empty()).into_iter().flatten().copied().collect();
        }
        let watchers = self.trees.get(&copy.path).into_iter().flatten();
        watchers.filter(|(_, named)| changed.iter().any(|path| path.starts_with(named))).map(|(at, _)| *at).collect()
    }
}
