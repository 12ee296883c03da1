//! Indexes the steps that precede a step in its document, and finds those that a unit or reload watches.

use std::collections::BTreeSet;
use std::path::Path;

use crate::content::{Content, FileSum};
use crate::fingerprint::{Fingerprint, StepHash};
use crate::step::Step;
use crate::{Owner, StepKind};

/// The steps of a document so far.
#[derive(Default)]
pub(crate) struct Earlier {
    steps: Vec<Step>,
    /// The path of each file, tree, folder and piece of software, with the position of its step.
    places: BTreeSet<(String, usize)>,
}

/// What a unit or reload watches, however the steps of its document divide the files among each other.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchedFiles {
    pub trees: Vec<WatchedTree>,
    /// What it watches of those trees, for its hash.
    tree_states: Vec<String>,
    /// Of all whole files and links.
    sum: FileSum,
    /// The hashes of the watched steps that are no part of the sum.
    others: Vec<StepHash>,
}

/// A path that a unit or reload names, and a copied tree in, at or above it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchedTree {
    pub named: String,
    pub tree: String,
}

impl Earlier {
    pub(crate) fn push(&mut self, step: Step) {
        self.places.extend(step.kind.place().map(|place| (place.clone(), self.steps.len())));
        self.steps.push(step);
    }

    pub(crate) fn steps(&self) -> &[Step] {
        &self.steps
    }

    pub(crate) fn into_steps(self) -> Vec<Step> {
        self.steps
    }

    fn at<'a>(&'a self, path: &str) -> impl Iterator<Item = usize> + use<'a> {
        self.places.range((path.to_owned(), 0)..=(path.to_owned(), usize::MAX)).map(|(_, at)| *at)
    }

    /// The positions of the steps at, below and above a path.
    fn around(&self, path: &str) -> BTreeSet<usize> {
        let prefix = format!("{}/", path.trim_end_matches('/'));
        let below = self.places.range((prefix.clone(), 0)..).take_while(|(place, _)| place.starts_with(&prefix));
        let above = Path::new(path).ancestors().filter_map(Path::to_str).flat_map(|above| self.at(above));
        below.map(|(_, at)| *at).chain(above).collect()
    }

    /// Whether a unit or reload with this entry in `files` watches any step.
    pub(crate) fn has_named(&self, path: &str) -> bool {
        self.around(path).into_iter().any(|at| self.steps[at].kind.is_named_by(path))
    }

    /// The owner of the nearest checkout, download, tree or folder at or above a path that names one.
    pub(crate) fn owner_at(&self, path: &str) -> Option<Owner> {
        let mut above = Path::new(path).ancestors().filter_map(Path::to_str).flat_map(|above| self.at(above));
        above.find_map(|at| match &self.steps[at].kind {
            StepKind::Checkout(checkout) => checkout.0.owner.clone(),
            StepKind::Download(download) => download.owner.clone(),
            StepKind::Copy(copy) => copy.owner.clone(),
            StepKind::Folder(folder) => folder.0.owner.clone(),
            _ => None,
        })
    }

    pub(crate) fn folders_around(&self, path: &str) -> Vec<String> {
        let folder = |at: usize| match &self.steps[at].kind {
            StepKind::Folder(folder) => Some(folder.0.path.clone()),
            _ => None,
        };
        self.around(path).into_iter().filter_map(folder).collect()
    }

    /// The files in a folder that steps write or delete. A tree that may have files there has a slash at its end.
    pub(crate) fn files_in(&self, folder: &str) -> Vec<String> {
        let file = |at: usize| match &self.steps[at].kind {
            StepKind::Copy(copy) if copy.is_tree() => Some(format!("{}/", copy.path)),
            kind => kind.file().filter(|path| Path::new(path).starts_with(folder)).cloned(),
        };
        self.around(folder).into_iter().filter_map(file).collect()
    }

    /// Replaces the folders among `files` by the files that steps write there, and moves what is in trees to `watched`.
    /// Returns the steps that install software there.
    pub(crate) fn expand(&self, files: &mut Vec<String>, watched: &mut WatchedFiles) -> Vec<&Step> {
        let mut named = BTreeSet::new();
        let mut trees = BTreeSet::new();
        files.retain(|path| {
            let found = self.around(path).into_iter().filter(|at| self.steps[*at].kind.is_named_by(path));
            let mut is_unknown = true;
            for at in found {
                is_unknown = false;
                if self.steps[at].kind.filled_path().is_some() {
                    named.insert(at);
                } else {
                    trees.insert((at, path.clone()));
                }
            }
            is_unknown
        });
        for (at, path) in &trees {
            // A file counts once, also if a folder above it is named too.
            let mut above = Path::new(path).ancestors().skip(1).filter_map(Path::to_str);
            if !above.any(|above| trees.contains(&(*at, above.to_owned()))) {
                watched.add_tree(&self.steps[*at], path);
            }
        }

        let (written, software): (Vec<&Step>, Vec<&Step>) =
            named.into_iter().map(|at| &self.steps[at]).partition(|step| step.file().is_some());
        files.extend(written.into_iter().filter_map(Step::file).cloned());
        files.sort();
        files.dedup();
        software
    }

    /// The hashes of the steps that write or delete these files, in their order. Also adds the files to `watched`.
    pub(crate) fn writers(&self, files: &[String], watched: &mut WatchedFiles) -> Vec<StepHash> {
        let positions: BTreeSet<usize> = files.iter().flat_map(|path| self.at(path)).collect();
        let mut hashes = Vec::new();
        for step in positions.into_iter().map(|at| &self.steps[at]).filter(|step| step.file().is_some()) {
            match sum_of(&step.kind) {
                Some(sum) => watched.sum = watched.sum + sum,
                None => watched.others.push(step.hash.clone()),
            }
            hashes.push(step.hash.clone());
        }
        hashes
    }
}

impl WatchedFiles {
    fn add_tree(&mut self, step: &Step, named: &str) {
        let StepKind::Copy(copy) = &step.kind else { return };
        self.trees.push(WatchedTree { named: named.to_owned(), tree: copy.path.clone() });
        if let Some(sum) = copy.watched.get(named) {
            self.tree_states.push(sum.to_string());
            self.sum = self.sum + *sum;
        } else {
            self.tree_states.push(step.hash.to_string());
            self.others.push(step.hash.clone());
        }
    }

    /// Adds nothing without trees, since nodes have stored the hashes of such steps.
    pub(crate) fn add_to(&self, print: Fingerprint) -> Fingerprint {
        if self.trees.is_empty() { print } else { print.list("trees", &self.tree_states) }
    }

    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.sum == other.sum && self.others == other.others
    }
}

/// `None` for a step whose result a tree could not have.
fn sum_of(kind: &StepKind) -> Option<FileSum> {
    match kind {
        StepKind::File(file) if file.is_plain_and_whole() => {
            let hash = Content::of(&file.content).hash;
            Some(FileSum::of_file(file.path.as_bytes(), hash, file.mode, file.owner.as_ref()))
        }
        StepKind::Copy(copy) => {
            Some(FileSum::of_file(copy.path.as_bytes(), copy.content.hash, copy.mode, copy.owner.as_ref()))
        }
        StepKind::Link(link) => Some(FileSum::of_link(link.path.as_bytes(), link.target.as_bytes())),
        _ => None,
    }
}
