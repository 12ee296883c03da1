//! Decides whether a file of the target is a copy of its source already.

use std::io::Write as _;
use std::path::PathBuf;

use md5::{Digest as _, Md5};
use parking_lot::Mutex;

use super::CopyOptions;
use super::job::Job;
use crate::compare::are_equal;
use crate::error::found;
use crate::{Agreement, Entry, Result, StoragePath};

/// Below this size, a file that the user has named is compared by its content.
const COMPARED_BYTES: u64 = 1 << 20;

/// Remembers which version of a source each file of a target is, for servers that do not store the time of a source.
pub(super) struct Receipts {
    path: PathBuf,
    /// Sorted.
    earlier: Vec<[u8; 16]>,
    valid: Mutex<Vec<[u8; 16]>>,
}

fn receipt(to: &StoragePath, copy: &Entry, source: &Entry) -> Option<[u8; 16]> {
    let text = format!("{} {} {} {} {:?}", to.path(), copy.size?, copy.modified?, source.modified?, source.version);
    Some(Md5::digest(text).into())
}

impl Receipts {
    pub(super) fn load(jobs: &[Job], target: &StoragePath) -> Self {
        let places: Vec<_> =
            jobs.iter().flat_map(|job| [&job.from, &job.to]).map(|it| (&it.location.server, it.path())).collect();
        let path = target.connector.folder.join("receipts").join(hex::encode(Md5::digest(format!("{places:?}"))));
        let mut earlier = fs_err::read(&path).unwrap_or_default().as_chunks().0.to_vec();
        earlier.sort_unstable();
        Self { path, earlier, valid: Mutex::default() }
    }

    pub(super) fn add(&self, to: &StoragePath, copy: &Entry, source: &Entry) -> Result<()> {
        let Some(receipt) = receipt(to, copy, source) else { return Ok(()) };
        self.valid.lock().push(receipt);
        self.path.parent().map_or(Ok(()), muster_stdx::create_private_dir)?;
        Ok(muster_stdx::append_private(&self.path)?.write_all(&receipt)?)
    }

    /// After a complete copy: forgets those that it has not used.
    pub(super) fn prune(&self) -> Result<()> {
        if !self.earlier.is_empty() {
            muster_stdx::write_whole(&self.path, self.valid.lock().as_flattened(), 0o600)?;
        }
        Ok(())
    }

    fn confirms(&self, to: &StoragePath, copy: &Entry, source: &Entry) -> bool {
        let known = receipt(to, copy, source).filter(|receipt| self.earlier.binary_search(receipt).is_ok());
        self.valid.lock().extend(known);
        known.is_some()
    }
}

pub(super) async fn is_current(
    (from, source): (&StoragePath, &Entry),
    (to, existing): (&StoragePath, &Entry),
    options: &CopyOptions,
    receipts: &Receipts,
) -> Result<bool> {
    let has_other_mode = source.mode.zip(existing.mode).is_some_and(|(one, other)| (one ^ other) & 0o777 != 0);
    if options.forces || (options.sets_modes && has_other_mode) || source.size.is_none() || existing.size != source.size
    {
        return Ok(false);
    }
    if (source.md5.is_some() && source.md5 == existing.md5) || (source.is_empty_file() && source.modified.is_none()) {
        return Ok(true);
    }
    // Listings of objects lack the recorded time, and do not say whether a tag is really an MD5 sum.
    let full = if from.is_flat() { &from.stat_file().await? } else { source };
    let copy = if to.is_flat() { found(to.stat_file().await)? } else { Some(existing.clone()) };
    let Some(copy) = copy.filter(|copy| copy.md5.is_none() || full.md5.is_none()) else { return Ok(false) };
    let time = if to.is_flat() { copy.recorded } else { copy.modified };
    let agreement = match full.agreement(copy.size, time) {
        _ if receipts.confirms(to, existing, source) => Agreement::Seconds,
        // A copy may carry the time at which its source was uploaded.
        Agreement::None if time.is_some() && time == full.modified => Agreement::Seconds,
        agreement => agreement,
    };
    let has_sum = |place: &StoragePath, entry: &Entry| entry.md5.is_some() || place.location.is_local();
    let is_small_and_named = source.name.is_empty() && source.size < Some(COMPARED_BYTES);
    let is_checked = is_small_and_named
        || full.has_placeholder_time()
        || (agreement == Agreement::Seconds && has_sum(from, full) && has_sum(to, &copy));
    if agreement == Agreement::None || !(options.moves || is_checked) {
        return Ok(agreement != Agreement::None);
    }
    match are_equal((from, full), (to, &copy)).await {
        // A copy that cannot be read is written again.
        Err(error) if !error.ends_copy() => Ok(false),
        result => result,
    }
}
