//! Copies one file: by the server, in one request, or in parallel parts that are recorded.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use md5::{Digest as _, Md5};
use tokio::sync::SemaphorePermit;

use super::journal::Journal;
use super::{BUFFER_KIB, Copier};
use crate::error::found;
use crate::system::{Part, Source, Upload, crc32_of};
use crate::{Entry, ErrorKind, Place, Result, StorageError};

/// Larger if the target would otherwise get too many parts. S3 needs at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;
const COPIED_PART_BYTES: u64 = 128 << 20;
const PARTS_AT_ONCE: usize = 8;
/// For a file that changes while it is read, or whose upload is lost.
const ATTEMPTS_MAX: u32 = 3;

pub(super) struct FileCopy<'a> {
    pub(super) copier: &'a Copier<'a>,
    pub(super) from: &'a Place,
    pub(super) to: &'a Place,
    /// What this attempt has added to the progress.
    pub(super) counted: AtomicU64,
}

/// Servers forget uploads when they crash, or after some days.
fn upload_lost(error: StorageError) -> StorageError {
    match error.kind {
        ErrorKind::NotFound => StorageError { kind: ErrorKind::Changed, ..error },
        _ => error,
    }
}

impl FileCopy<'_> {
    /// Returns the size of the file.
    pub(super) async fn run(&self, mut entry: Entry) -> Result<u64> {
        let (planned, mut is_direct) = (entry.size, self.from.is_on_server_of(self.to));
        for attempt in 1.. {
            let result = Box::pin(self.attempt(&entry, is_direct)).await;
            let counted = self.counted.swap(0, Ordering::Relaxed);
            self.to.connector.progress.update(|counts| {
                counts.bytes = counts.bytes + result.as_ref().unwrap_or(&0) - counted;
                counts.bytes_total = counts.bytes_total + result.as_ref().unwrap_or(&planned) - planned;
            });
            match result {
                Err(error) if error.kind == ErrorKind::Changed && attempt < ATTEMPTS_MAX => {
                    let current = self.from.stat().await?;
                    // Swift's S3 interface reports a change whenever it is to copy an object that was uploaded in parts.
                    is_direct &= current.version != entry.version;
                    entry = current;
                }
                result => return result,
            }
        }
        unreachable!("the last attempt returns")
    }

    /// `is_direct`: whether the server is asked to make the copy.
    async fn attempt(&self, entry: &Entry, is_direct: bool) -> Result<u64> {
        let name = format!("{} {} {}", self.copier.salt, self.to.path(), entry.identity());
        let (path, token) = (self.to.path().to_owned(), hex::encode(&Md5::digest(name)[..12]));
        let upload = Upload { path, token, id: None, is_copy: false };
        let features = self.to.system.features();
        // Such a request leaves nothing behind if it is interrupted.
        if features.is_flat && entry.size <= PART_BYTES {
            return self.write(upload, entry, is_direct, None).await;
        }
        let journal = Journal::open(self.copier.journals, &upload)?;
        if journal.earlier().is_none() {
            journal.note_upload(&upload)?;
        }
        let result = self.write(upload, entry, is_direct, Some(&journal)).await;
        match &result {
            Ok(_) => journal.remove()?,
            Err(error) if [ErrorKind::Temporary, ErrorKind::Cancelled].contains(&error.kind) => {}
            // If this fails as well, the journal stays, and the end of the copy tries again.
            Err(_) => drop(journal.abort(self.to).await),
        }
        result
    }

    async fn write(&self, upload: Upload, entry: &Entry, is_direct: bool, journal: Option<&Journal>) -> Result<u64> {
        let (from, to) = (self.from, self.to);
        if is_direct && to.retry(|| to.system.copy(from.path(), entry, &upload)).await? {
            return Ok(entry.size);
        }
        let mut source = from.open(entry).await?;
        source.entry.modified = source.entry.modified.or(entry.modified);
        let size = source.entry.size;
        if size <= PART_BYTES {
            let _buffer = self.reserve(size).await;
            let data = from.read(&source, 0..size).await?;
            self.verify(&source.entry, &[Part::whole(&data)], || Some(hex::encode(Md5::digest(&data)))).await?;
            to.retry(|| to.system.put(&upload, &source.entry, data.clone())).await?;
            return Ok(size);
        }
        // A listing has understated the size.
        let Some(journal) = journal else { return Box::pin(self.attempt(&source.entry, is_direct)).await };
        let upload = Upload { is_copy: is_direct && to.system.features().copies_parts, ..upload };
        self.write_parts(upload, &source, journal).await.map(|()| size)
    }

    async fn write_parts(&self, upload: Upload, source: &Source, journal: &Journal) -> Result<()> {
        let (to, size) = (self.to, source.entry.size);
        let least = if upload.is_copy { COPIED_PART_BYTES } else { PART_BYTES };
        let part_bytes = least.max(size.div_ceil(to.system.features().parts_max).next_multiple_of(1 << 20));
        let (upload, earlier) = self.resume(upload, &source.entry, journal).await?;
        let mut parts: BTreeMap<u64, Part> = earlier.into_iter().map(|part| (part.number, part)).collect();
        self.count(parts.values().map(Part::size).sum());
        // MD5 needs all bytes in order, and is slow.
        let mut md5 = (parts.is_empty() && source.entry.md5.is_some() && source.entry.crc32.is_none()).then(Md5::new);
        let missing: Vec<u64> = (1..=size.div_ceil(part_bytes)).filter(|number| !parts.contains_key(number)).collect();
        let (upload, keeps_data) = (&upload, md5.is_some());
        let writes = stream::iter(missing).map(|number| async move {
            let range = (number - 1) * part_bytes..size.min(number * part_bytes);
            let (part, held) =
                self.write_part(upload, source, Part { number, range, crc32: 0, tag: String::new() }).await?;
            journal.note_part(&part)?;
            self.count(part.size());
            Ok::<_, StorageError>((part, held.filter(|_| keeps_data)))
        });
        let mut writes = if keeps_data {
            writes.buffered(PARTS_AT_ONCE).boxed()
        } else {
            writes.buffer_unordered(PARTS_AT_ONCE).boxed()
        };
        while let Some(written) = writes.next().await {
            let (part, held) = written?;
            if let Some((md5, (data, _))) = md5.as_mut().zip(held) {
                md5.update(data);
            }
            parts.insert(part.number, part);
        }
        let parts: Vec<Part> = parts.into_values().collect();
        if !upload.is_copy {
            self.verify(&source.entry, &parts, || md5.map(|md5| hex::encode(md5.finalize()))).await?;
        }
        match to.retry(|| to.system.finish(upload, &source.entry, &parts)).await {
            // An earlier request may have succeeded without an answer.
            Err(error) if [ErrorKind::NotFound, ErrorKind::Changed].contains(&error.kind) => {
                let is_there = to.find().await?.is_some_and(|there| super::plan::has_time_of(&there, &source.entry));
                if is_there { Ok(()) } else { Err(upload_lost(error)) }
            }
            result => result,
        }
    }

    /// Continues the recorded upload, or begins a new one.
    async fn resume(&self, new: Upload, source: &Entry, journal: &Journal) -> Result<(Upload, Vec<Part>)> {
        let to = self.to;
        if let Some((upload, parts)) = journal.earlier().filter(|(upload, _)| upload.id.is_some())
            && let Some(intact) = found(to.retry(|| to.system.confirm(&upload, &parts)).await)?
        {
            return Ok((upload, intact));
        }
        journal.note_upload(&new)?;
        journal.flush()?;
        // The answer to an earlier request may have been lost.
        let begin = || async {
            to.system.abort(&new).await?;
            to.system.begin(&new, source).await
        };
        let upload = Upload { id: Some(to.retry(|| Box::pin(begin())).await?), ..new };
        journal.note_upload(&upload)?;
        journal.flush().map(|()| (upload, Vec::new()))
    }

    /// Also returns the data, with the memory that is reserved for it.
    async fn write_part(
        &self,
        upload: &Upload,
        source: &Source,
        part: Part,
    ) -> Result<(Part, Option<(Bytes, SemaphorePermit<'_>)>)> {
        let (from, to) = (self.from, self.to);
        if upload.is_copy {
            let tag = to.retry(|| to.system.copy_part(from.path(), &source.entry, upload, &part)).await?;
            return Ok((Part { tag, ..part }, None));
        }
        let buffer = self.reserve(part.size()).await;
        let data = from.read(source, part.range.clone()).await?;
        let part = Part { crc32: crc32fast::hash(&data), ..part };
        let tag = to.retry(|| to.system.write_part(upload, &part, data.clone())).await.map_err(upload_lost)?;
        Ok((Part { tag, ..part }, Some((data, buffer))))
    }

    /// Waits until memory and the rate limit allow this many bytes.
    async fn reserve(&self, bytes: u64) -> SemaphorePermit<'_> {
        let kib = u32::try_from(bytes >> 10).map_or(BUFFER_KIB, |kib| kib.min(BUFFER_KIB));
        let permit = self.copier.buffers.acquire_many(kib).await.expect("it is never closed");
        let delay = self.copier.pace.delay(bytes);
        if !delay.is_zero() {
            self.to.connector.token.run_until_cancelled(tokio::time::sleep(delay)).await;
        }
        permit
    }

    /// Compares what was read with the checksum of the source, if it has one.
    async fn verify(&self, source: &Entry, parts: &[Part], md5: impl FnOnce() -> Option<String> + Send) -> Result<()> {
        let is_intact = match (source.crc32, &source.md5) {
            (Some(expected), _) => crc32_of(parts) == expected,
            (None, Some(expected)) => md5().is_none_or(|actual| actual == *expected),
            (None, None) => true,
        };
        // Listings do not say whether a tag is really an MD5 sum.
        if is_intact || (source.crc32.is_none() && self.from.stat().await?.md5.is_none()) {
            return Ok(());
        }
        Err(self.from.error(ErrorKind::Changed, "its content does not match its checksum"))
    }

    fn count(&self, bytes: u64) {
        self.counted.fetch_add(bytes, Ordering::Relaxed);
        self.to.connector.progress.update(|counts| counts.bytes += bytes);
    }
}
