//! Restores a backup into a scratch folder and verifies it, or reads a sample of its files.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use muster_backup::{Definition, Fault, LastTest, Message, Record};
use muster_stdx::create_private_dir;
use muster_types::Timestamp;

use crate::Node;
use crate::files::{below, examine, free_bytes, remove_all, require_room};
use crate::folder::Folder;
use crate::restic::{Ended, Restic};

const SCRATCH: &str = "muster-test-restore";
/// A scheduled run restores a backup up to this size completely.
const WHOLE_BYTES_MAX: u64 = 256 << 20;
const WHOLE_FILES_MAX: u64 = 10_000;
const SAMPLE_FILES: usize = 4;
const SAMPLE_BYTES_MAX: u64 = 64 << 20;

impl Node<'_> {
    pub(crate) fn test(&self, data: &Definition, at: Option<Timestamp>, scratch: Option<&str>) -> Result<(), Fault> {
        let restic = Restic::of_source(self)?;
        let catalog = restic.catalog()?;
        let record = catalog.choose(&data.key, &self.settings.node, at)?.record;
        let parent = scratch.map_or_else(|| Ok(self.own("")), scratch_folder)?;
        remove_all(&parent.join(SCRATCH))?;
        if free_bytes(&parent)? < room_for(data, record.size.bytes) {
            let bytes = room_for(data, restic.manifest(record)?.room_for(record.size.bytes));
            require_room(&parent, bytes, "name a folder with more room by `--scratch`")?;
        }

        let result = self.test_whole(&restic, data, record, &parent);
        if result.is_ok() {
            self.say(Message::Backup(record.listed()));
        }
        self.note_test(data, result.map(|()| false))
    }

    pub(crate) fn test_sample(&self, data: &Definition, record: &Record) -> Result<(), Fault> {
        let restic = Restic::of_source(self)?;
        let is_small = record.size.bytes <= WHOLE_BYTES_MAX && record.size.files <= WHOLE_FILES_MAX;
        if !is_small || free_bytes(&self.own(""))? < room_for(data, record.size.bytes) {
            return self.note_test(data, self.read_sample(&restic, record).map(|()| true));
        }
        // Only the catalog has the id of a new record.
        let tested = restic.catalog().map_err(Fault::from).and_then(|catalog| {
            let stored = catalog.choose(&data.key, &self.settings.node, Some(Timestamp::now()))?.record;
            self.test_whole(&restic, data, stored, &self.own(""))
        });
        self.note_test(data, tested.map(|()| false))
    }

    /// `result`: whether it was a sample.
    fn note_test(&self, data: &Definition, result: Result<bool, Fault>) -> Result<(), Fault> {
        let result = result.map_err(|fault| self.fail(Some(&data.key), fault));
        Ok(self.update_status(&data.key, |status| match result {
            Ok(is_sample) => {
                status.test = Some(LastTest { time: Timestamp::now(), is_sample });
                status.test_failure = None;
            }
            Err(attempt) => status.test_failure = Some(attempt),
        })?)
    }

    fn test_whole(&self, restic: &Restic<'_>, data: &Definition, record: &Record, parent: &Path) -> Result<(), Fault> {
        let folder = parent.join(SCRATCH);
        remove_all(&folder)?;
        Folder::open(parent)?.private_child(SCRATCH.as_ref())?;
        let result = self.restore_and_verify(restic, data, record, &folder);
        remove_all(&folder)?;
        result
    }

    fn restore_and_verify(
        &self,
        restic: &Restic<'_>,
        data: &Definition,
        record: &Record,
        folder: &Path,
    ) -> Result<(), Fault> {
        let (restored, scratch) = (folder.join("restored"), folder.join("scratch"));
        create_private_dir(&scratch)?;
        let label = format!("restoring {} for a test ({})", data.key, record.size);
        restic.restore(&record.snapshot, None, &restored, &label)?;

        let manifest = restic.manifest(record)?;
        for path in manifest.paths.values().chain(&manifest.saved) {
            if examine(&below(&restored, path))?.is_none() {
                return Err(Fault::new(format!("the backup lacks {}", path.display()), "check `exclude` of the data"));
            }
        }
        let Some(script) = &data.verify else { return Ok(()) };
        for (declared, real) in &manifest.paths {
            let link = below(&restored, Path::new(declared));
            if examine(&link)?.is_none() {
                link.parent().map_or(Ok(()), create_private_dir)?;
                fs_err::os::unix::fs::symlink(below(&restored, real), link)?;
            }
        }
        let saved = manifest.saved.map_or_else(|| folder.join("nothing"), |path| below(&restored, &path));
        let variables =
            [("MUSTER_BACKUP_FOLDER", &*saved), ("MUSTER_RESTORED", &restored), ("MUSTER_SCRATCH", &scratch)];
        self.run_script(data, "verify", script, &variables).map(drop)
    }

    /// restic checks the hash of all that it reads.
    fn read_sample(&self, restic: &Restic<'_>, record: &Record) -> Result<(), Fault> {
        self.progress(format!("reading a sample of {}", record.key));
        let (mut sample, mut seen) = (Vec::new(), 0);
        restic.list_files(&record.snapshot, Path::new("/"), |path, size| {
            // JSON cannot name a file whose name is not UTF-8.
            if size > 0 && !path.contains(char::REPLACEMENT_CHARACTER) {
                seen += 1;
                sample.insert(rand::random_range(0..seen).min(sample.len()), (path.to_owned(), size));
                sample.truncate(SAMPLE_FILES);
            }
        })?;

        for (path, size) in sample {
            let errors = tempfile::tempfile_in(self.own(""))?;
            let mut dump = restic.command(&["--no-lock", "dump", &record.snapshot, &path]);
            dump.stdout(Stdio::piped()).stderr(errors.try_clone()?);
            let mut child = dump.spawn().map_err(|error| restic.cannot_start(&error))?;
            let output =
                child.stdout.take().map(|output| io::copy(&mut output.take(SAMPLE_BYTES_MAX), &mut io::sink()));
            let code = child.wait()?.code();
            if output.transpose()? != Some(size.min(SAMPLE_BYTES_MAX)) {
                let fault = restic.failure(&Ended { code, errors }).fault;
                return Err(Fault { cause: format!("{path} cannot be restored: {}", fault.cause), ..fault });
            }
        }
        Ok(())
    }
}

/// `verify` may load a dump into a server.
fn room_for(data: &Definition, bytes: u64) -> u64 {
    bytes.saturating_mul(if data.verify.is_some() && data.save.is_some() { 3 } else { 1 })
}

/// `verify` gets plain paths, so no user may be able to divert them.
fn scratch_folder(path: &str) -> Result<PathBuf, Fault> {
    let folder = Folder::open(Path::new(path))?;
    if folder.is_stable()? {
        return Ok(folder.path);
    }
    let cause = format!("other accounts than root can rename what is in {path}");
    Err(Fault::new(cause, "name a folder of root, or one with the sticky bit, by `--scratch`"))
}
