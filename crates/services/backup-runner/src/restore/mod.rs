//! Restores data in its place. A journal lets a killed restore continue, and what was there is moved aside.

mod choice;
mod ends;
mod homes;
pub(crate) mod owners;
mod place;
mod units;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use muster_backup::{Definition, FORMER_DATA, Fault, Message, Record, RecordKind, RestoreOrder, RestoreStage};
use muster_stdx::{create_private_dir, write_atomic};
use muster_types::Timestamp;
use serde::{Deserialize, Serialize};

use self::choice::Chosen;
use self::owners::IdMap;
use self::place::Place;
use crate::Node;
use crate::backup::random_id;
use crate::files::{below, copy_all, examine, free_bytes, remove_all, require_room, resolved};
use crate::manifest::Manifest;
use crate::programs::{self, command};
use crate::restic::Restic;

/// Patterns for what restores put among the data.
pub(crate) const OWN_NAMES: [&str; 3] = [".muster-restore*", ".muster-partial", ".before-restore-*"];
const JOURNAL: &str = "restore.json";
const MAKE_ROOM: &str = "make room there: a restore keeps the present data until you delete it";
const SECRET_PART_BYTES: usize = 2048;

#[derive(Default, Serialize, Deserialize)]
struct Journal {
    order: String,
    /// Ends the names of the folders for what was there.
    stamp: String,
    has_begun_loading: bool,
    /// Whether an order that this one replaces had begun loading.
    #[serde(default)]
    follows_a_load: bool,
    data: BTreeMap<String, Progress>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Progress {
    /// The id of the chosen record.
    record: String,
    phase: Phase,
    places: Vec<Place>,
    stopped_units: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Phase {
    Chosen,
    /// The paths are restored beside their places.
    Staged,
    /// What the backup lacks is moved aside.
    Cleared,
    Placed,
    /// What `load` replaces is saved.
    Saved,
    Done,
}

/// The restore of one entry of data.
struct Restore<'a> {
    node: &'a Node<'a>,
    restic: &'a Restic<'a>,
    order: &'a RestoreOrder,
    data: &'a Definition,
    record: &'a Record,
    manifest: &'a Manifest,
}

impl Node<'_> {
    pub(crate) fn restore(&self, order: &RestoreOrder) -> Result<(), Fault> {
        let restic = Restic::of_source(self)?;
        let mut journal: Journal = self.read(JOURNAL)?;
        if journal.order != order.id {
            // A new order replaces half of an exchange too, but has to start the same units in the end.
            journal.data.retain(|_, progress| progress.phase != Phase::Done);
            journal.data.values_mut().for_each(|progress| progress.record.clear());
            let stamp = Timestamp::now().strftime("%Y%m%d-%H%M%S").to_string();
            journal.follows_a_load |= journal.has_begun_loading;
            journal = Journal { order: order.id.clone(), stamp, has_begun_loading: false, ..journal };
        }

        // Nothing changes unless all the data has a backup.
        let chosen = self.choose_all(&restic, order, &mut journal)?;
        let mut restores = Vec::new();
        for data in self.all_data() {
            let Some(Chosen { record, manifest }) = chosen.get(&data.key) else { continue };
            restores.push(Restore { node: self, restic: &restic, order, data, record, manifest });
        }

        journal.has_begun_loading |= order.stage == RestoreStage::Load;
        self.write(JOURNAL, &journal)?;
        restores.iter().for_each(Restore::announce);
        let (live, others): (Vec<_>, Vec<_>) = restores.iter().partition(|restore| restore.data.is_live);
        for restore in &others {
            restore.stage(&mut journal)?;
        }
        for restore in &others {
            restore.exchange(&mut journal)?;
        }
        for restore in restores.iter().filter(|restore| restore.data.load.is_some() && !journal.has_begun_loading) {
            self.announce_load(&restore.data.key)?;
        }
        // After half a `load`, the software may not start.
        if journal.has_begun_loading {
            for restore in &live {
                restore.stage(&mut journal)?;
                restore.exchange(&mut journal)?;
            }
            for restore in &restores {
                restore.save_present(&mut journal)?;
            }
            for restore in &restores {
                restore.load(&mut journal)?;
            }
        }
        if journal.has_begun_loading || journal.follows_a_load {
            self.say(Message::LoadHasBegun);
        }
        if order.stage == RestoreStage::Load {
            for restore in &restores {
                restore.name_former_data(&journal);
            }
        }
        Ok(())
    }
}

impl Restore<'_> {
    fn progress(&self, journal: &Journal) -> Progress {
        journal.data[&self.data.key].clone()
    }

    fn note(&self, journal: &mut Journal, progress: &Progress, phase: Phase) -> Result<(), Fault> {
        journal.data.insert(self.data.key.clone(), Progress { phase, ..progress.clone() });
        Ok(self.node.write(JOURNAL, journal)?)
    }

    fn ids(&self) -> Result<IdMap, Fault> {
        let now = self.node.accounts()?;
        Ok(IdMap::new(if self.data.keeps_numbers { &now } else { &self.manifest.accounts }, &now))
    }

    /// Whether the present data is the one that was backed up, and so knows of the access that has ended since.
    fn has_survived(&self) -> bool {
        self.node.identity(self.data).is_ok_and(|identity| identity.is_same(&self.record.identity))
    }

    /// Restores one path of the snapshot below a folder, if its disk has room for it.
    fn fetch(&self, path: &Path, folder: &Path, disk: &Path) -> Result<PathBuf, Fault> {
        let Record { snapshot, size, .. } = self.record;
        let is_everything = self.manifest.paths.len() + usize::from(self.manifest.saved.is_some()) == 1;
        if free_bytes(disk)? < self.manifest.room_for(size.bytes) {
            let bytes = if is_everything { size.bytes } else { self.restic.bytes_below(snapshot, path)? };
            require_room(disk, self.manifest.room_for(bytes), MAKE_ROOM)?;
        }
        let label = format!("restoring {} ({size})", self.data.key);
        self.restic.restore(snapshot, Some(path).filter(|_| !is_everything), folder, &label)?;
        let restored = below(folder, path);
        let missing = || Fault::new(format!("the backup lacks {}", path.display()), "name the time of another one");
        examine(&restored)?.map(|_| restored).ok_or_else(missing)
    }

    /// Leaves the live data as it is.
    fn stage(&self, journal: &mut Journal) -> Result<(), Fault> {
        let mut progress = self.progress(journal);
        if progress.phase >= Phase::Staged {
            return Ok(());
        }
        if self.data.is_volume {
            self.node.require_data(self.data)?;
        }
        // It fails if the file system of such data is not mounted.
        if self.data.is_live {
            self.node.identity(self.data)?;
        }

        let all = &self.manifest.paths;
        let outermost = all.iter().filter(|(declared, stored)| {
            !all.iter().any(|(other, path)| stored.starts_with(path) && (path != *stored || other < *declared))
        });
        progress.places.clear();
        let mut ids = self.ids()?;
        for (declared, stored) in outermost {
            if !self.data.copy.contains(declared) {
                let key = &self.data.key;
                self.node
                    .notice(format!("{declared} is not part of {key} any more; `muster data backups get` fetches it"));
                continue;
            }
            let mut place = Place::new(resolved(Path::new(declared))?, stored, &journal.stamp)?;
            place.spared.extend(self.node.folders_of_backups()?);
            // A restore that is given up removes what it has fetched.
            progress.places.push(place.clone());
            self.note(journal, &progress, Phase::Chosen)?;

            let staging = place.begin().or_else(|error| {
                place.finish()?;
                require_room(&place.base, self.record.size.bytes.max(1), MAKE_ROOM).and(Err(error.into()))
            })?;
            let staged = self.fetch(stored, &Place::target_in(&staging), &place.base);
            let staged = staged.inspect_err(|_| drop(place.finish()))?;
            ids.translate(&staged)?;
            self.keep_access(&mut place, &staged)?;
            progress.places.pop();
            progress.places.push(place);
        }
        for line in ids.unknown_owners() {
            self.node.notice(format!("{}: {line}", self.data.key));
        }
        rustix::fs::sync();
        self.note(journal, &progress, Phase::Staged)
    }

    fn exchange(&self, journal: &mut Journal) -> Result<(), Fault> {
        let mut progress = self.progress(journal);
        if progress.phase >= Phase::Placed {
            return Ok(());
        }
        if progress.places.is_empty() {
            self.node.release_units(&self.data.key)?;
            return self.note(journal, &progress, Phase::Placed);
        }

        self.node.update_status(&self.data.key, |status| status.is_being_restored = true)?;
        if !self.data.is_live {
            progress.stopped_units.extend(units::running(self.node, self.data)?);
            self.note(journal, &progress, progress.phase)?;
            self.node.hold_units(&self.data.key)?;
            units::systemctl("stop", &progress.stopped_units)?;
        }
        self.node.progress(format!("putting {} into its place", self.data.key));
        if progress.phase == Phase::Staged {
            for place in &progress.places {
                self.warn_of_writers(&place.path);
                place.clear()?;
            }
            rustix::fs::sync();
            self.note(journal, &progress, Phase::Cleared)?;
        }
        for place in &progress.places {
            place.fill()?;
        }
        rustix::fs::sync();
        self.node.release_units(&self.data.key)?;

        // The configuration that follows starts them too, and reports it if they fail.
        if let Err(fault) = units::systemctl("start", &progress.stopped_units) {
            self.node.progress(fault.cause);
        }
        self.note(journal, &progress, Phase::Placed)?;
        Ok(progress.places.iter().try_for_each(Place::finish)?)
    }

    fn warn_of_writers(&self, path: &Path) {
        let names = Vec::from_iter(units::writers(path)).join(", ");
        if !names.is_empty() {
            self.node
                .notice(format!("restart {names}: they write to files of {} that are moved aside", path.display()));
        }
    }

    fn aside_of_load(&self, journal: &Journal) -> PathBuf {
        self.node.own(&format!("{FORMER_DATA}{}/{}", journal.stamp, self.data.key))
    }

    /// Fetches what `load` needs, and keeps what it replaces.
    fn save_present(&self, journal: &mut Journal) -> Result<(), Fault> {
        let progress = self.progress(journal);
        let Some(saved) = self.manifest.saved.as_ref().filter(|_| progress.phase < Phase::Saved) else { return Ok(()) };
        let folder = self.node.scratch(&format!("loading/{}", self.data.key))?;
        self.fetch(saved, &folder, &folder)?;

        let aside = self.aside_of_load(journal);
        remove_all(&aside)?;
        create_private_dir(&aside)?;
        // Damaged data may be the reason for the restore.
        if let Err(fault) = self.node.save(self.data, &aside, &self.node.run) {
            remove_all(&aside)?;
            create_private_dir(&aside)?;
            self.copy_observed(&aside).map_err(|other| Fault {
                cause: format!("the present data cannot be kept: {fault}, and {other}"),
                ..other
            })?;
        }
        rustix::fs::sync();
        self.note(journal, &progress, Phase::Saved)
    }

    fn copy_observed(&self, aside: &Path) -> Result<(), Fault> {
        if self.data.observed.is_empty() {
            return Err(Fault::new("it has no folders", "repair it, or give the node a new machine with `--replace`"));
        }
        for path in self.data.observed.iter().filter(|path| Path::new(path).exists()) {
            let real = resolved(Path::new(path))?;
            let mut du = command("du");
            du.arg("-sB1").arg(&real);
            let bytes = programs::run(du)?.text().split('\t').next().and_then(|number| number.parse().ok());
            require_room(aside, bytes.unwrap_or_default(), "make room there")?;
            let copy = below(aside, Path::new(path));
            copy.parent().map_or(Ok(()), create_private_dir)?;
            copy_all(&real, &copy)?;
        }
        Ok(())
    }

    fn load(&self, journal: &mut Journal) -> Result<(), Fault> {
        let (key, progress) = (&self.data.key, self.progress(journal));
        if progress.phase == Phase::Done {
            return Ok(());
        }
        self.node.begin_load(key)?;
        let fetched = self.node.own(&format!("loading/{key}"));
        if let Some((script, saved)) = self.data.load.as_ref().zip(self.manifest.saved.as_ref()) {
            self.node.update_status(key, |status| status.is_being_restored = true)?;
            let id_map = fetched.join("id-map");
            write_atomic(&id_map, self.ids()?.lines().as_bytes(), 0o600)?;
            let saved = below(&fetched, saved);
            let mut variables = vec![("MUSTER_BACKUP_FOLDER", &*saved), ("MUSTER_ID_MAP", &id_map)];
            variables.extend(self.has_survived().then_some(("MUSTER_HAS_SURVIVED", Path::new("1"))));
            self.node.run_script(self.data, "load", script, &variables)?;
        }

        // Without this record, the next backup is doubtful, which is no reason to fail with a full or read-only target.
        if let Err(fault) = self.write_baseline() {
            self.node.notice(format!("the next backup of {key} needs `muster data backups run --accept`: {fault}"));
        }
        self.node.update_status(key, |status| {
            (status.doubtful, status.failure) = (None, None);
            status.disks.clear();
        })?;
        self.note(journal, &progress, Phase::Done)?;
        progress.places.iter().try_for_each(Place::finish)?;
        Ok(remove_all(&fetched)?)
    }

    fn write_baseline(&self) -> Result<(), Fault> {
        let record = Record {
            node: self.node.settings.node.clone(),
            kind: RecordKind::Restored,
            identity: self.node.identity(self.data)?,
            generation: random_id(),
            doubt: None,
            ..self.record.clone()
        };
        self.restic.write_record(&record, &self.node.manifest_of(self.data)?)
    }

    fn name_former_data(&self, journal: &Journal) {
        let places = self.progress(journal).places.into_iter().map(|place| place.aside());
        for aside in places.chain([self.aside_of_load(journal)]).filter(|aside| aside.exists()) {
            self.node.notice(format!("the former data of {} is in {}", self.data.key, aside.display()));
        }
    }

    /// The software may not work with the restored data until it has these secrets.
    fn announce(&self) {
        for (name, value) in &self.manifest.secrets {
            for part in value.expose().as_bytes().chunks(SECRET_PART_BYTES) {
                self.node.say(Message::Secret { name: name.clone(), part: hex::encode(part) });
            }
        }
        self.node.say(Message::Backup(self.record.listed()));
    }
}
