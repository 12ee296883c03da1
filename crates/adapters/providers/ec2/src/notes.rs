//! Small files that tell later commands what this one has ordered, since EC2 may not show it for minutes.

use std::path::PathBuf;

use muster_provider::ProviderError;

use crate::Result;
use crate::api::VISIBLE_WITHIN;

/// Begins the names of machines that were ordered and not listed since. The text is their id, once it is known.
pub(crate) const UNSEEN_MACHINE: &str = "unseen-machine-";
/// The same for security groups.
pub(crate) const UNSEEN_GROUP: &str = "unseen-group-";

pub(crate) struct Notes(pub(crate) PathBuf);

impl Notes {
    pub(crate) fn get(&self, name: &str) -> Option<String> {
        fs_err::read_to_string(self.0.join(name)).ok()
    }

    pub(crate) fn set(&self, name: &str, text: &str) -> Result<()> {
        muster_stdx::write_atomic(&self.0.join(name), text.as_bytes(), 0o600).map_err(on_disk)
    }

    /// Writes an empty note. It flushes only once, since the orders of all other machines wait meanwhile.
    pub(crate) fn mark(&self, name: &str) -> Result<()> {
        fs_err::File::create(self.0.join(name)).and_then(|file| file.sync_all()).map_err(on_disk)
    }

    /// Adds the text to an empty note. After a power failure, it may be empty again.
    pub(crate) fn complete(&self, name: &str, text: &str) -> Result<()> {
        muster_stdx::write_whole(&self.0.join(name), text.as_bytes(), 0o600).map_err(on_disk)
    }

    /// A note that stays only makes later commands wait longer.
    pub(crate) fn clear(&self, name: &str) {
        fs_err::remove_file(self.0.join(name)).ok();
    }

    /// The names of notes about resources that may still appear. A call may be repeated for a while after its note was written.
    pub(crate) fn unseen(&self, kind: &str) -> Vec<String> {
        let is_old = |entry: &fs_err::DirEntry| {
            let written = entry.metadata().and_then(|file| file.modified());
            written.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > 3 * VISIBLE_WITHIN))
        };
        let entries = fs_err::read_dir(&self.0).into_iter().flatten().flatten();
        let named = entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry)));
        named.filter(|(name, entry)| name.starts_with(kind) && !is_old(entry)).map(|(name, _)| name).collect()
    }
}

fn on_disk(error: impl std::fmt::Display) -> ProviderError {
    ProviderError::permanent("use the cluster's folder", format!("{error}"))
}

/// Shortens a token for file names, and for EC2's limit of 64 characters.
pub(crate) fn short(token: &str) -> String {
    muster_aws::sha256_hex(token.as_bytes())[..32].to_owned()
}
