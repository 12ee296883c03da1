//! Finds out whether an edit changes settings that could lock the owner out. Pure.

use std::path::Path;

use muster_cloudinit::content::Content;
use muster_cloudinit::edit::NodeEdit;
use muster_cloudinit::{Step, StepKind};
use muster_recipe::AccessSpec;

/// Whether an edit changes the files with such settings.
pub(crate) fn differs(access: &[AccessSpec], edit: &NodeEdit) -> bool {
    let (old, new) = (edit.applied_steps(), &edit.next.steps);
    let content = |steps: &[Step], path: &String| {
        steps.iter().find_map(|step| match &step.kind {
            StepKind::File(file) if file.path == *path => Some(Content::of(&file.content)),
            StepKind::Copy(copy) if copy.covers(Path::new(path)) => Some(copy.content),
            _ => None,
        })
    };
    access.iter().flat_map(|access| &access.files).any(|path| content(old, path) != content(new, path))
}
