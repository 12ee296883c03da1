//! Tells other parts of the agent which mounts and units belong to the node's configuration.

use std::collections::BTreeSet;
use std::path::PathBuf;

use muster_cloudinit::{Item, Step};

use super::services;
use crate::apply::{Applier, journal};

pub(crate) struct Declared {
    pub(crate) mounts: Vec<String>,
    /// Those that the document names, defines or has started, and the services that they activate.
    pub(crate) units: BTreeSet<String>,
}

impl Applier {
    /// Reads a file.
    pub(crate) fn declared(&self) -> Declared {
        let run = self.shared.lock().run.clone();
        let mut declared =
            Declared { mounts: Vec::new(), units: services::started_by_documents(&self.shared.services) };
        for effect in run.iter().flat_map(|run| run.steps()).flat_map(Step::effects) {
            if let Item::Mount(point) = effect.item {
                declared.mounts.push(point);
            } else if let Item::Unit(name) = effect.item {
                declared.units.extend(name.rsplit_once('.').map(|(stem, _)| format!("{stem}.service")));
                declared.units.insert(name);
            }
        }
        declared
    }

    pub(crate) fn journal_path(&self) -> PathBuf {
        self.shared.folder.join(journal::FILE)
    }
}
