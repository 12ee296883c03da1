//! Keeps damaged records in the folder `damaged`. The node reports them until somebody deletes that folder.

use std::io;
use std::path::{Path, PathBuf};

use muster_stdx::{create_private_dir, write_atomic};

const FOLDER: &str = "damaged";
/// Ends the name of a record whose loss is [`Loss::Access`].
const ACCESS_ENDING: &str = "access";

/// What a damaged record may have said.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Access that has yet to end. While the record is kept, no run succeeds.
    Access,
    Other,
}

/// The damaged records of one folder.
#[derive(Debug)]
pub(crate) struct DamagedRecords(PathBuf);

impl DamagedRecords {
    pub(crate) fn of(folder: &Path) -> Self {
        Self(folder.join(FOLDER))
    }

    pub(crate) fn beside(record: &Path) -> Self {
        Self(record.with_file_name(FOLDER))
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.0
    }

    /// Moves a record here.
    pub(crate) fn take(&self, record: &Path, loss: Loss) -> io::Result<()> {
        self.take_as(record, record, loss)
    }

    /// The same under the file name of another path.
    pub(crate) fn take_as(&self, record: &Path, name: &Path, loss: Loss) -> io::Result<()> {
        tracing::error!(record = %record.display(), "setting a damaged record aside");
        create_private_dir(&self.0)?;
        fs_err::rename(record, self.path(name, loss))?;
        fs_err::File::open(&self.0)?.sync_all()
    }

    /// Stores what a record has, unless an earlier copy is still here. The record stays in its place.
    pub(crate) fn keep_copy(&self, record: &Path, content: &[u8], loss: Loss) -> io::Result<()> {
        if self.has(record, loss) {
            return Ok(());
        }
        tracing::error!(record = %record.display(), "keeping a copy of a damaged record");
        create_private_dir(&self.0)?;
        write_atomic(&self.path(record, loss), content, 0o600)
    }

    pub(crate) fn has(&self, record: &Path, loss: Loss) -> bool {
        !matches!(self.path(record, loss).try_exists(), Ok(false))
    }

    /// Notes that a record has turned out to have listed no access that has yet to end.
    pub(crate) fn mark_harmless(&self, record: &Path) -> io::Result<()> {
        match fs_err::rename(self.path(record, Loss::Access), self.path(record, Loss::Other)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// The file names of the records, sorted.
    pub(crate) fn list(&self) -> io::Result<Vec<(String, Loss)>> {
        let entries = match fs_err::read_dir(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut records = Vec::new();
        for entry in entries {
            let name = entry?.file_name().to_string_lossy().into_owned();
            records.push(match name.rsplit_once('.') {
                Some((record, ACCESS_ENDING)) => (record.to_owned(), Loss::Access),
                _ => (name, Loss::Other),
            });
        }
        records.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(records)
    }

    fn path(&self, record: &Path, loss: Loss) -> PathBuf {
        let path = self.0.join(record.file_name().unwrap_or_default());
        match loss {
            Loss::Access => path.with_added_extension(ACCESS_ENDING),
            Loss::Other => path,
        }
    }
}
