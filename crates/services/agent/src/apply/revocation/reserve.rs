//! Sets disk space aside for the records of a revocation, so that access also ends on a full disk.

use std::io::{self, Read as _};
use std::path::Path;

const FILE: &str = "reserve";
const BYTES: u64 = 256 * 1024;

/// The space is free until this is dropped.
pub(in crate::apply) struct Released<'a>(&'a Path);

/// Takes as much of the space as there is.
pub(super) fn fill(folder: &Path) {
    let filled = muster_stdx::append_private(&folder.join(FILE)).and_then(|mut file| {
        let missing = BYTES.saturating_sub(file.metadata()?.len());
        // A file system that compresses would need no space for zeros.
        io::copy(&mut fs_err::File::open("/dev/urandom")?.take(missing), &mut file)
    });
    if let Err(error) = filled {
        tracing::warn!(%error, "cannot reserve disk space for revocations");
    }
}

/// `None` if the node has no reserve.
pub(in crate::apply) fn release(folder: &Path) -> Option<Released<'_>> {
    fs_err::remove_file(folder.join(FILE)).ok().map(|()| Released(folder))
}

impl Drop for Released<'_> {
    fn drop(&mut self) {
        fill(self.0);
    }
}
