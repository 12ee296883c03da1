//! Recognises nodes that have got their files with secrets from a release which did not make them private.

use std::collections::{BTreeMap, BTreeSet};

use muster_cloudinit::Document;
use muster_types::NodeName;

use crate::Compiled;

impl Compiled {
    /// Keeps the present modes if a node has such a file. `applied` has the documents of the nodes.
    pub fn keep_readable_files(&mut self, applied: &BTreeMap<NodeName, Document>) {
        let (members, _) = self.trial_members();
        let mut private = BTreeSet::new();
        for rendered in members.0.keys().filter_map(|node| self.render(node, &members).ok()) {
            let files = rendered.document.files();
            private.extend(files.filter(|file| file.private_mode.is_some()).map(|file| file.path.clone()));
        }

        let mut present = applied.values().flat_map(Document::files);
        self.has_private_files &=
            !present.any(|file| !file.append && file.new_mode().is_none() && private.contains(&file.path));
    }
}
