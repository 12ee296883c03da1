//! Defines a step as it is while its document is still being read.

use std::collections::BTreeMap;
use std::path::Path;

use crate::{Class, StepKind};

/// A step before its name is made unique and its neighbours are known.
#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) name: String,
    pub(crate) kind: StepKind,
    pub(crate) class: Class,
    pub(crate) undo: Option<String>,
    /// Whether a file, account or mount comes after the packages. `None` if the document does not say.
    pub(crate) is_deferred: Option<bool>,
}

/// All steps of a document, so that each can be compared with those that concern it.
pub(crate) struct Drafts<'a> {
    pub(crate) all: Vec<&'a Draft>,
    pub(crate) by_name: BTreeMap<&'a str, &'a Draft>,
    by_place: BTreeMap<String, Vec<&'a Draft>>,
}

impl<'a> Drafts<'a> {
    pub(crate) fn new(all: Vec<&'a Draft>) -> Self {
        let mut by_place: BTreeMap<String, Vec<&Draft>> = BTreeMap::new();
        for &draft in &all {
            if let Some(place) = draft.kind.place() {
                by_place.entry(place.clone()).or_default().push(draft);
            }
        }
        Self { by_name: all.iter().map(|&draft| (draft.name.as_str(), draft)).collect(), by_place, all }
    }

    pub(crate) fn at(&self, path: &str) -> &[&'a Draft] {
        self.by_place.get(path).map(Vec::as_slice).unwrap_or_default()
    }

    /// Whether a unit or reload with this entry in `files` watches any step.
    pub(crate) fn has_named(&self, watched: &str) -> bool {
        let prefix = format!("{watched}/");
        let below = self.by_place.range(prefix.clone()..).take_while(|(place, _)| place.starts_with(&prefix));
        let above = Path::new(watched).ancestors().filter_map(Path::to_str).flat_map(|above| self.at(above));
        above.chain(below.flat_map(|(_, drafts)| drafts)).any(|draft| draft.kind.is_named_by(watched))
    }
}

impl Draft {
    pub(crate) fn converge(name: impl Into<String>, kind: StepKind) -> Self {
        Self { name: name.into(), kind, class: Class::Converge, undo: None, is_deferred: None }
    }

    pub(crate) fn once(name: impl Into<String>, kind: StepKind, rerun: bool) -> Self {
        Self { name: name.into(), kind, class: Class::Once { rerun }, undo: None, is_deferred: None }
    }
}
