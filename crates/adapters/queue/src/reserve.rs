//! Reserves disk space with a file, so that tasks can be cancelled and deleted when the disk is full.

use std::io;
use std::path::{Path, PathBuf};

/// Enough for the transactions of a cancellation, up to the report of the worker.
const BYTES: u64 = 4 << 20;

pub(crate) struct Reserve {
    path: PathBuf,
    is_held: bool,
}

impl Reserve {
    pub(crate) fn beside(database: &Path) -> Self {
        Self { path: database.with_extension("reserve"), is_held: false }
    }

    /// Takes the space if it was released and the disk has plenty again. The queue also works without it.
    pub(crate) fn restore(&mut self) {
        if !self.is_held && self.available().is_some_and(|bytes| bytes >= 2 * BYTES) {
            self.is_held = self.allocate().is_ok();
        }
    }

    /// Frees the space if the disk is almost full.
    pub(crate) fn release_if_needed(&mut self) {
        if self.available().is_some_and(|bytes| bytes < BYTES) {
            // It is missing if it was released before.
            fs_err::remove_file(&self.path).ok();
            self.is_held = false;
        }
    }

    fn allocate(&self) -> io::Result<()> {
        let file = muster_stdx::append_private(&self.path)?;
        Ok(nix::fcntl::posix_fallocate(file.file(), 0, BYTES.cast_signed())?)
    }

    fn available(&self) -> Option<u64> {
        let disk = nix::sys::statvfs::statvfs(self.path.parent()?).ok()?;
        Some(disk.blocks_available().saturating_mul(disk.fragment_size()))
    }
}
