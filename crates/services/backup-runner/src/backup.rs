//! Backs up one entry of data, judges the result, and records it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use muster_backup::{
    Access, Definition, Doubt, Fault, Identity, LastBackup, Message, Record, RecordKind, Size, Snapshot, shown_time,
};
use muster_types::Timestamp;
use serde_json::Value;

use crate::Node;
use crate::files::{examine, remove_all, resolved, used_bytes};
use crate::manifest::Manifest;
use crate::mounts::Mounts;
use crate::restic::{Restic, pattern_of};
use crate::restore::OWN_NAMES;
use crate::scripts::{lines_of, shortened};

/// restic has made a snapshot without some of the files.
const PARTLY_READ: i32 = 3;

#[derive(Clone, Copy)]
pub(crate) struct Occasion {
    pub(crate) kind: RecordKind,
    pub(crate) accepts: bool,
    /// A backup from this time on makes another one needless.
    pub(crate) unless_since: Option<Timestamp>,
}

/// A snapshot of data.
struct Stored {
    id: String,
    size: Size,
    /// The first file that exists, but could not be read.
    unreadable: Option<String>,
}

pub(crate) fn random_id() -> String {
    hex::encode(rand::random::<[u8; 8]>())
}

impl Node<'_> {
    /// Reports and records a failure. Returns the record if a backup was made.
    pub(crate) fn back_up(&self, data: &Definition, occasion: Occasion) -> io::Result<Option<Record>> {
        let result = self.try_backup(data, occasion);
        remove_all(&self.own("saved"))?;
        let failure = result.clone().err().map(|fault| self.fail(Some(&data.key), fault));
        self.update_status(&data.key, |status| status.failure = failure)?;
        Ok(result.unwrap_or_default())
    }

    fn try_backup(&self, data: &Definition, occasion: Occasion) -> Result<Option<Record>, Fault> {
        let (key, node) = (&data.key, &self.settings.node);
        let report = self.report();
        if !report.prepared.contains(&self.source()?.repository.digest()) {
            return Err(Fault::new("the repository has not been prepared", "run `muster up`"));
        }
        if report.data.get(key).is_some_and(|status| status.is_being_restored) {
            return Err(Fault::new("its restore has not finished", "run `muster up` to continue it"));
        }
        let restic = Restic::of_source(self)?;
        let catalog = restic.catalog()?;
        let is_recent = |record: &&Record| {
            let is_complete = record.is_backup() && record.doubt != Some(Doubt::Incomplete);
            is_complete && occasion.unless_since.is_some_and(|since| (since..=Timestamp::now()).contains(&record.time))
        };
        if let Some(record) = catalog.series(key, node).rfind(is_recent) {
            return self.note_backup(record).map(|()| None);
        }

        self.require_data(data)?;
        let identity = self.identity(data)?;
        let baseline = catalog.baseline(key, node);
        let mut manifest = self.manifest_of(data)?;
        let lacks_path = data.copy.iter().any(|path| !manifest.paths.contains_key(path));
        if let Some(baseline) = baseline.filter(|_| lacks_path && !occasion.accepts) {
            require_former_paths(data, &manifest, &restic.manifest(baseline)?)?;
        }
        let disks = self.require_disks(data, &manifest, occasion)?;
        if data.save.is_some() {
            let folder = self.scratch(&format!("saved/{key}"))?;
            // A repeated run of the timer skips the entries that are saved, and so continues the first one.
            let run = occasion.unless_since.map_or_else(|| self.run.clone(), |due| due.as_second().to_string());
            self.save(data, &folder, &run)?;
            manifest.saved = Some(resolved(&folder)?);
        }
        manifest.used_bytes = Some(used_bytes(manifest.paths.values().chain(&manifest.saved).chain(&disks))?);

        let time = Timestamp::now();
        let stored = self.store(&restic, data, &manifest)?;
        // A disk may have gone while it was read.
        self.require_data(data)?;
        let change = baseline.and_then(|baseline| baseline.doubt_of(&identity, stored.size, data.may_shrink));
        let is_next = change.is_none() || !occasion.accepts;
        let record = Record {
            id: String::new(),
            time,
            key: key.clone(),
            node: node.clone(),
            is_replicated: data.is_replicated,
            kind: occasion.kind,
            snapshot: stored.id,
            size: stored.size,
            identity,
            generation: baseline.filter(|_| is_next).map_or_else(random_id, |baseline| baseline.generation.clone()),
            doubt: if stored.unreadable.is_some() { Some(Doubt::Incomplete) } else { change.filter(|_| is_next) },
        };
        restic.write_record(&record, &manifest)?;
        self.note_backup(&record)?;
        self.say(Message::Backup(record.listed()));
        let shares_disk = self.shares_disk(data, &manifest);
        self.update_status(key, |status| (status.disks, status.shares_disk) = (disks, shares_disk))?;

        match stored.unreadable {
            None => Ok(Some(record)),
            Some(path) => Err(Fault::new(
                format!("the backup of {} lacks {path}, which cannot be read", shown_time(time)),
                "check that file and its disk, or add it to `exclude` of the data",
            )),
        }
    }

    /// Returns the mount points below the copied paths. The agent observes only the paths themselves.
    fn require_disks(&self, data: &Definition, now: &Manifest, occasion: Occasion) -> Result<BTreeSet<PathBuf>, Fault> {
        let mounts = Mounts::read_with_idle(now.paths.values())?;
        let disks: BTreeSet<PathBuf> = now.paths.values().flat_map(|path| mounts.disks_below(path)).cloned().collect();
        let former = self.report().data.remove(&data.key).unwrap_or_default().disks;
        let is_copied = |point: &&PathBuf| now.paths.values().any(|path| point.starts_with(path) && path != *point);
        match former.difference(&disks).find(is_copied).filter(|_| !occasion.accepts) {
            None => Ok(disks),
            Some(point) => Err(missing(data, format!("the disk at {} is not mounted", point.display()))),
        }
    }

    fn note_backup(&self, record: &Record) -> Result<(), Fault> {
        Ok(self.update_status(&record.key, |status| {
            status.doubtful = record.doubt.map(|doubt| (record.time, doubt));
            if record.doubt.is_none() {
                status.backup = Some(LastBackup { time: record.time, size: record.size });
            }
        })?)
    }

    pub(crate) fn manifest_of(&self, data: &Definition) -> Result<Manifest, Fault> {
        let mut paths = BTreeMap::new();
        for path in &data.copy {
            // restic would store only a link.
            let real = resolved(Path::new(path))?;
            paths.extend(examine(&real)?.map(|_| (path.clone(), real)));
        }
        let (secrets, ssh_keys) = (data.secrets.clone(), self.source()?.ssh_keys.clone());
        let kept_defaults = Some(self.kept_defaults()?);
        Ok(Manifest {
            paths,
            saved: None,
            accounts: self.accounts()?,
            secrets,
            ssh_keys,
            used_bytes: None,
            kept_defaults,
        })
    }

    pub(crate) fn identity(&self, data: &Definition) -> Result<Identity, Fault> {
        let mut identity = Identity::default();
        if let Some(script) = &data.identity {
            identity.add("", &self.run_script(data, "identity", script, &[])?);
            return Ok(identity);
        }

        let system_disk = fs_err::metadata("/")?.dev();
        for path in data.observed.iter().chain(&data.copy).filter(|_| !data.is_replicated) {
            let Some(folder) = examine(&resolved(Path::new(path))?)?.filter(std::fs::Metadata::is_dir) else {
                continue;
            };
            // Systems from one image have the same folders.
            let installation = if folder.dev() == system_disk { self.installation()? } else { String::new() };
            let created = folder.created().ok().and_then(|time| Timestamp::try_from(time).ok());
            identity.add(path, &format!("{installation} {}", created.unwrap_or_default()));
        }
        Ok(identity)
    }

    fn installation(&self) -> io::Result<String> {
        let mut id: String = self.read("installation")?;
        if id.is_empty() {
            id = random_id();
            self.write("installation", &id)?;
        }
        Ok(id)
    }

    fn store(&self, restic: &Restic<'_>, data: &Definition, manifest: &Manifest) -> Result<Stored, Fault> {
        let mut paths: Vec<PathBuf> = manifest.paths.values().chain(&manifest.saved).cloned().collect();
        if paths.is_empty() {
            // Software may create its folder later.
            paths.push(self.scratch("saved/nothing")?);
        }
        let mounts = Mounts::read()?;
        let mut excluded = data.exclude.clone();
        for path in manifest.paths.values() {
            excluded.extend(mounts.foreign_below(path).map(|point| pattern_of(point)));
            excluded.extend(OWN_NAMES.map(|name| format!("{}/**/{name}", pattern_of(path))));
        }
        excluded.extend(self.folders_of_backups()?.iter().map(|folder| pattern_of(folder)));

        let label = format!("backing up {}", data.key);
        self.progress(label.as_str());
        let tags = format!("{},{}", Snapshot::DATA_TAG, data.key);
        let mut summary = Value::Null;
        let ended = restic.when_unlocked(|| {
            let mut backup = restic.command(&["--json", "backup", "--host", &self.settings.node, "--tag", &tags]);
            backup.args(excluded.iter().map(|pattern| format!("--exclude={pattern}"))).args(&paths);
            let ended = restic.stream(backup, b"", |line| match serde_json::from_slice::<Value>(line) {
                Ok(message) if message["message_type"] == "summary" => summary = message,
                _ => restic.show_progress(&label, line),
            })?;
            if matches!(ended.code, Some(0 | PARTLY_READ)) { Ok(ended) } else { Err(restic.failure(&ended)) }
        })?;

        let number = |key: &str| summary[key].as_u64();
        let size = number("total_bytes_processed").zip(number("total_files_processed"));
        let Some((id, (bytes, files))) = summary["snapshot_id"].as_str().zip(size) else {
            return Err(Fault::new("restic has not named its snapshot", "report this as a bug"));
        };
        let unreadable = if ended.code == Some(0) { None } else { first_unreadable(lines_of(&ended.errors)?) };
        Ok(Stored { id: id.to_owned(), size: Size { bytes, files }, unreadable })
    }

    /// Backups leave them out, and restores leave them alone.
    pub(crate) fn folders_of_backups(&self) -> io::Result<Vec<PathBuf>> {
        let served = self.settings.server.iter().map(|server| &server.folder);
        served.chain(self.own_repository()).map(|folder| resolved(Path::new(folder))).collect()
    }

    fn own_repository(&self) -> Option<&String> {
        let Access::Folder { path } = &self.settings.source.as_ref()?.repository.access else { return None };
        Some(path)
    }

    fn shares_disk(&self, data: &Definition, manifest: &Manifest) -> bool {
        let device = |path: &Path| fs_err::metadata(path).ok().map(|found| found.dev());
        let Some(target) = self.own_repository().and_then(|path| device(Path::new(path))) else { return false };
        let mut places = manifest.paths.values().map(PathBuf::as_path).chain(data.observed.iter().map(Path::new));
        places.any(|place| device(place) == Some(target))
    }
}

/// restic only warns of a missing path.
fn require_former_paths(data: &Definition, now: &Manifest, before: &Manifest) -> Result<(), Fault> {
    match data.copy.iter().find(|path| before.paths.contains_key(*path) && !now.paths.contains_key(*path)) {
        None => Ok(()),
        Some(path) => Err(missing(data, format!("{path} is missing"))),
    }
}

fn missing(data: &Definition, cause: String) -> Fault {
    let key = &data.key;
    Fault::new(cause, format!("bring it back; if it is gone on purpose, run `muster data backups run {key} --accept`"))
}

/// Leaves out files that were deleted during the backup, which is usual for data that is in use.
fn first_unreadable(errors: impl Iterator<Item = String>) -> Option<String> {
    let mut has_vanished = false;
    for line in errors {
        let error: Value = serde_json::from_str(&line).unwrap_or_default();
        let Some(item) = error["item"].as_str() else { continue };
        let is_gone = line.contains("no such file")
            || error["error"]["Err"] == rustix::io::Errno::NOENT.raw_os_error()
            || matches!(examine(Path::new(item)), Ok(None));
        if !is_gone {
            return Some(shortened(item));
        }
        has_vanished = true;
    }
    (!has_vanished).then(|| "some file".to_owned())
}
