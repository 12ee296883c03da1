//! Finds the files that a plan would make private, although software on the node may rely on reading them.

use std::collections::BTreeMap;

use muster_cloudinit::edit::Found;
use muster_cloudinit::{Document, FileStep, StepKind};

use crate::compile::DesiredNode;
use crate::planning::edits::previews::respondent::Respondent;
use crate::{EngineConfig, Prepared};

pub(crate) const MODE_DEFAULT: u32 = 0o644;
pub(crate) const READABLE_BY_ALL: u32 = 0o004;

const HINT: &str = "add one of these lines to each entry; in `write_files`, the key for the mode is `permissions`:\n  \
                    owner: ACCOUNT    # only this account reads the file; root:GROUP admits a group\n  \
                    mode: \"0600\"      # only its present owner reads it\n  \
                    mode: \"0644\"      # all accounts still read the secret";

/// Messages with their hints.
pub(super) async fn find(
    config: &EngineConfig,
    prepared: &Prepared,
    node: &DesiredNode,
) -> Vec<(String, &'static str)> {
    let Some(planned) = prepared.edits.of(&node.name) else { return Vec::new() };
    // A new machine gets the software of the one that it replaces.
    let applied = planned.from_record.applied.iter().flat_map(Document::files);
    let former: BTreeMap<&str, &FileStep> = applied.filter(|it| !it.append).map(|it| (it.path.as_str(), it)).collect();

    let host = planned.answer.used_host();
    let (mut private, mut unknown) = (Vec::new(), Vec::new());
    for step in &planned.edit.next.steps {
        if let StepKind::File(file) = &step.kind
            && file.private_mode.is_some()
            && file.owner.is_none()
            && former.get(file.path.as_str()).is_none_or(|former| former.private_mode.is_none())
        {
            private.push(file.path.as_str());
            unknown.extend((host.steps.get(step.id.as_str()) != Some(&Found::Missing)).then_some(file.path.as_str()));
        }
    }
    if private.is_empty() {
        return Vec::new();
    }

    let present = Respondent::of(config, prepared, node, planned.is_new).read_files(config, &unknown).await;
    private.retain(|path| {
        // The record decides if the node does not answer, or gets another machine.
        let recorded = former.get(path).map(|former| former.mode.unwrap_or(MODE_DEFAULT));
        let mode = present.as_ref().ok().and_then(|files| files.get(*path)).map(|file| file.mode).or(recorded);
        mode.is_some_and(|mode| mode & READABLE_BY_ALL != 0)
    });
    let message = |path| format!("{path} has a secret and would become private, but all accounts can read it now");
    private.into_iter().map(|path| (message(path), HINT)).collect()
}
