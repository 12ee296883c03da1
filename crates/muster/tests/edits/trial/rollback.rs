//! Remembers which version each file has become, for the step `rollback`.

use super::Trial;
use crate::model::Settings;
use crate::sequence::Action;

/// What a rollback keeps, so that its result differs from a fresh cluster.
const KEPT: [&str; 8] = [
    "/secrets",
    "/expires",
    "/idle",
    "/groups/a/count",
    "/groups/a/scale",
    "/groups/a/hosts/0/port",
    "/groups/b/count",
    "/groups/b/scale",
];

impl Trial<'_> {
    pub(super) fn note_version(&mut self) {
        if self.sequence.steps[self.steps..].iter().any(|step| step.action == Action::Rollback) {
            let history = self.lab.muster("history --json").success().any_json();
            self.versions.insert(self.settings.clone(), history["current"].as_u64().unwrap());
        }
    }

    /// `None` if the current step applies the file with `up`.
    pub(super) fn rollback_target(&self, wanted: &Settings) -> Option<u64> {
        if self.sequence.steps[self.steps - 1].action != Action::Rollback {
            return None;
        }
        let [old, new] = [wanted, &self.settings].map(|file| file.render(self.sequence.machines, None));
        let differs = |path: &&str| old.pointer(path) != new.pointer(path);

        let version = self.versions.get(wanted).copied().filter(|_| !KEPT.iter().any(differs));
        if version.is_none() {
            self.note_skipped("no version gives that file, so `up` applies it");
        }
        version
    }
}
