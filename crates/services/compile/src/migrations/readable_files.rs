//! Recognises nodes that have got their files with secrets from a release which did not make them private.

use std::collections::BTreeMap;

use muster_cloudinit::{FileStep, StepKind, parse_document};
use muster_types::{NodeName, Redacted};

use crate::Compiled;

impl Compiled {
    /// Keeps the present modes if a node has such a file. `applied` has the documents of the nodes.
    pub fn keep_readable_files(&mut self, applied: &BTreeMap<NodeName, Redacted<String>>) {
        let (members, _) = self.trial_members();
        let mut private = Vec::new();
        for node in members.0.keys() {
            let files =
                self.render(node, &members).map(|rendered| files_of(rendered.document.text())).unwrap_or_default();
            private.extend(files.into_iter().filter(|file| file.private_mode.is_some()).map(|file| file.path));
        }

        let mut present = applied.values().flat_map(|document| files_of(document.expose()));
        self.has_private_files &=
            !present.any(|file| !file.append && file.new_mode().is_none() && private.contains(&file.path));
    }
}

fn files_of(document: &str) -> Vec<FileStep> {
    let steps = parse_document(document).map(|document| document.steps).unwrap_or_default();
    steps.into_iter().filter_map(|step| if let StepKind::File(file) = step.kind { Some(file) } else { None }).collect()
}
