//! Chooses the backup of each entry of data for a restore.

use std::collections::BTreeMap;

use muster_backup::{
    Catalog, ChosenBackup, Definition, Fault, Message, Record, RestoreOrder, RestoreStage, shown_time,
};
use serde::{Deserialize, Serialize};

use super::{Journal, Phase, Progress};
use crate::Node;
use crate::manifest::Manifest;
use crate::restic::Restic;

/// What the first stage has read. Each call of restic derives a key, and most load the index of the repository.
pub(super) const CHOSEN: &str = "chosen.json";

#[derive(Serialize, Deserialize)]
pub(super) struct Chosen {
    pub(super) record: Record,
    pub(super) manifest: Manifest,
}

impl Node<'_> {
    /// Returns an entry for each key of the order.
    pub(super) fn choose_all(
        &self,
        restic: &Restic<'_>,
        order: &RestoreOrder,
        journal: &mut Journal,
    ) -> Result<BTreeMap<String, Chosen>, Fault> {
        let mut known: BTreeMap<String, Chosen> =
            if order.stage == RestoreStage::Load { self.read(CHOSEN).unwrap_or_default() } else { BTreeMap::new() };
        known.retain(|key, chosen| journal.data.get(key).is_some_and(|progress| progress.record == chosen.record.id));

        let mut catalog = None;
        let mut all = BTreeMap::new();
        for data in self.all_data().filter(|data| order.keys.contains(&data.key)) {
            let chosen = if let Some(chosen) = known.remove(&data.key) {
                chosen
            } else {
                let catalog = match &mut catalog {
                    Some(catalog) => catalog,
                    unread => unread.insert(restic.catalog()?),
                };
                let record = self.choose(catalog, order, data, journal)?.clone();
                Chosen { manifest: restic.manifest(&record)?, record }
            };
            self.say(Message::Chosen(ChosenBackup {
                time: chosen.record.time,
                paths: chosen.manifest.paths.keys().cloned().collect(),
                kept_defaults: chosen.manifest.kept_defaults.clone(),
            }));
            if chosen.manifest.saved.is_some() != data.load.is_some() {
                let cause = format!("the backup of {} was made with another `save` than the recipe has now", data.key);
                return Err(Fault::new(cause, "fetch its files with `muster data backups get`"));
            }
            all.insert(data.key.clone(), chosen);
        }
        self.write(CHOSEN, &all)?;
        Ok(all)
    }

    fn choose<'c>(
        &self,
        catalog: &'c Catalog,
        order: &RestoreOrder,
        data: &Definition,
        journal: &mut Journal,
    ) -> Result<&'c Record, Fault> {
        let (key, own) = (&data.key, self.settings.node.as_str());
        let chosen = journal.data.get(key).and_then(|known| catalog.backups().find(|record| record.id == known.record));
        if let Some(record) = chosen {
            return Ok(record);
        }

        let choice = catalog.choose_for_restore(key, (own, &order.members), order.at).map_err(|fault| {
            let remedy = format!("{}, or choose other data with `--restore-data`", fault.remedy);
            Fault { remedy, ..fault }
        })?;
        if let Some((skipped, doubt)) = choice.skipped.and_then(|skipped| skipped.doubt.map(|doubt| (skipped, doubt))) {
            let time = shown_time(skipped.time);
            self.notice(format!(
                "the later backup of {key} from {time} is skipped, since {doubt}; `{own}@{time}` names it"
            ));
        }
        if !choice.record.is_replicated && choice.record.node != own {
            self.notice(format!("{key} comes from the backup of {}", choice.record.node));
        }
        if let Some(doubt) = choice.record.doubt {
            self.notice(format!("the backup of {key} from {} is doubtful: {doubt}", shown_time(choice.record.time)));
        }
        let stopped_units = journal.data.remove(key).map(|earlier| earlier.stopped_units).unwrap_or_default();
        let progress =
            Progress { record: choice.record.id.clone(), phase: Phase::Chosen, places: Vec::new(), stopped_units };
        journal.data.insert(key.clone(), progress);
        Ok(choice.record)
    }
}
