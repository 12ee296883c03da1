//! Reports steps of the list that could never hold together with another step.

use std::collections::BTreeSet;

use muster_doc::Tree;

use crate::draft::{Draft, Drafts};
use crate::fields::Fields;
use crate::kinds::StepKind;
use crate::{Attributes, DownloadForm, Ensure, Folder};

/// `place` is the entry of `draft`, which is among `all`.
pub(super) fn check(fields: &mut Fields, place: &Tree, draft: &Draft, all: &Drafts<'_>) {
    check_units(fields, place, draft, all);
    let others = match &draft.kind {
        StepKind::AbsentPackage(_) => all.all.as_slice(),
        StepKind::Attributes(attributes) => all.at(&attributes.path),
        kind => kind.place().map(|place| all.at(place)).unwrap_or_default(),
    };
    if let Some(other) = others.iter().find(|other| other.name != draft.name && excludes(&draft.kind, &other.kind)) {
        let message = format!("{} and {} would undo each other", draft.name, other.name);
        fields.unsuitable(place, message, "remove one of the two; a recipe of the group may have the other");
    }
}

/// Checks the units that a command names with `after` and `before`.
fn check_units(fields: &mut Fields, place: &Tree, draft: &Draft, all: &Drafts<'_>) {
    let after = draft.kind.needed_unit();
    let before = if let StepKind::Ensure(ensure) = &draft.kind { ensure.before.as_ref() } else { None };
    for (word, unit) in [("after", after), ("before", before)] {
        if let Some(id) = unit.map(|name| format!("units[{name}]")).filter(|id| !all.by_name.contains_key(id.as_str()))
        {
            let message = format!("{} comes {word} {id}, which the group does not have", draft.name);
            fields.unsuitable(place, message, "add the unit to `units`, which starts it");
        }
    }
    if let Some((after, before)) = after.zip(before).filter(|(after, before)| waits_for(after, before, all)) {
        let message = format!("{} cannot run after {after} and before {before}, which starts first", draft.name);
        fields.unsuitable(place, message, "remove `after` or `before` from one of the entries of these units");
    }
}

/// Whether a unit is that other one, or starts after it because of entries of `ensure`.
fn waits_for(unit: &String, other: &String, all: &Drafts<'_>) -> bool {
    let (mut seen, mut open) = (BTreeSet::from([unit]), vec![unit]);
    while let Some(next) = open.pop() {
        for draft in &all.all {
            if let StepKind::Ensure(Ensure { after: Some(after), before: Some(before), .. }) = &draft.kind
                && before == next
                && seen.insert(after)
            {
                open.push(after);
            }
        }
    }
    seen.contains(other)
}

fn excludes(step: &StepKind, other: &StepKind) -> bool {
    let is_whole_file = match other {
        StepKind::File(file) => !file.append && !file.is_once,
        StepKind::Copy(copy) => !copy.is_tree(),
        StepKind::Download(download) => matches!(download.form, DownloadForm::File { .. }),
        other => matches!(other, StepKind::Absent(_)),
    };
    let fills = |path: &String| other.filled_path() == Some(path);
    match step {
        StepKind::Lines(lines) => is_whole_file && fills(&lines.path),
        StepKind::Attributes(Attributes { path, .. }) => {
            is_whole_file && fills(path) || matches!(other, StepKind::Folder(Folder(folder)) if folder.path == *path)
        }
        StepKind::Folder(Folder(Attributes { path, .. })) => (is_whole_file || other.file().is_some()) && fills(path),
        StepKind::Link(_) | StepKind::Download(_) | StepKind::Checkout(_) => step.filled_path().is_some_and(fills),
        StepKind::Copy(_) => matches!(other, StepKind::File(_) | StepKind::Absent(_)) && step.file().is_some_and(fills),
        StepKind::AbsentPackage(absent) => {
            let installed = match other {
                StepKind::Packages(list) => list.packages.clone(),
                StepKind::Repository(repository) => repository.named_packages().packages,
                _ => Vec::new(),
            };
            installed.iter().any(|package| package.name == absent.name)
        }
        _ => false,
    }
}
