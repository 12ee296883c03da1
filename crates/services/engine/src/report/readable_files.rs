//! Finds the files that a plan would make private, although software on the node may rely on reading them.

use muster_cloudinit::{FileStep, Step, StepKind};
use muster_plan::Verb;

use super::file_changes::Comparison;
use super::file_diff::{MODE_DEFAULT, READABLE_BY_ALL};
use crate::compile::DesiredNode;

const HINT: &str = "add one of these lines to each entry; in `write_files`, the key for the mode is `permissions`:\n  \
                    owner: ACCOUNT    # only this account reads the file; root:GROUP admits a group\n  \
                    mode: \"0600\"      # only its present owner reads it\n  \
                    mode: \"0644\"      # all accounts still read the secret";

impl Comparison<'_> {
    /// Messages with their hints.
    pub(super) async fn readable_files(&self, node: &DesiredNode, verb: Verb) -> Vec<(String, &'static str)> {
        let steps = self.render(&node.name, 0).unwrap_or_default();
        let private: Vec<_> =
            files(&steps).filter(|file| file.private_mode.is_some() && file.owner.is_none()).collect();
        if private.is_empty() {
            return Vec::new();
        }

        // A new machine gets the software of the one that it replaces.
        let applied = self.applied(&node.name, Verb::Configure);
        let mut found = Vec::new();
        for file in private {
            let former = files(&applied).filter(|former| former.path == file.path && !former.append).last();
            if former.is_some_and(|former| former.private_mode.is_some()) {
                continue;
            }

            let was_readable = former.is_some_and(|former| former.mode.unwrap_or(MODE_DEFAULT) & READABLE_BY_ALL != 0);
            let is_readable = match self.read_files(node, verb, &[&file.path]).await.as_deref() {
                Ok([Some(present)]) => present.mode & READABLE_BY_ALL != 0,
                // The node does not answer, or it gets another machine.
                _ => was_readable,
            };
            if is_readable {
                let path = &file.path;
                found.push((
                    format!("{path} has a secret and would become private, but all accounts can read it now"),
                    HINT,
                ));
            }
        }
        found
    }
}

fn files(steps: &[Step]) -> impl Iterator<Item = &FileStep> {
    steps.iter().filter_map(|step| if let StepKind::File(file) = &step.kind { Some(file) } else { None })
}
