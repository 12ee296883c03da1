//! Brings the files of a node up to date, from chunks that it has and chunks that it fetches.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use fs_err::os::unix::fs::FileExt as _;
use muster_storage::{Change, Excludes};
use muster_types::OneLine;

use super::fetch::Fetcher;
use crate::chunks::{self, Chunk, Holder, Store, with_offsets};
use crate::manifest::{Content, Item};
use crate::message::{Destination, Outcome};
use crate::target::Target;

/// Complete files are flushed and renamed together when there are this many, or when they are this large.
const BATCH_FILES: usize = 512;
const BATCH_BYTES: u64 = 64 << 20;

pub(super) struct Update<'a> {
    pub(super) target: &'a Target,
    pub(super) store: &'a Store,
    pub(super) fetcher: Fetcher<'a>,
    pub(super) done_bytes: &'a AtomicU64,
}

impl Update<'_> {
    pub(super) fn run(mut self, destination: &Destination) -> io::Result<Outcome> {
        let (target, excludes) = (self.target, Excludes::new(&destination.excludes).map_err(io::Error::other)?);
        let (current, outdated): (Vec<&Item>, Vec<&Item>) =
            target.items.iter().partition(|item| target.is_current(item));
        let unchanged = current.iter().filter(|item| matches!(item.content, Content::File(_))).count() as u64;
        let extra = || if destination.delete { target.extra(&excludes) } else { Ok(Vec::new()) };
        if destination.dry_run {
            let shown = |path: &std::path::Path| OneLine(&path.to_string_lossy()).to_string();
            let (copies, extra) = (outdated.iter().filter(|item| item.content != Content::Folder), extra()?);
            let copies = copies.map(|item| Change::Copy(shown(&target.path(item))));
            let changes = copies.chain(extra.iter().map(|path| Change::Delete(shown(path)))).collect();
            return Ok(Outcome { unchanged, deleted: extra.len() as u64, received_bytes: 0, changes });
        }
        // Folders that are in the way of files go first; the rest may contain useful chunks.
        let files: HashSet<_> = outdated.iter().map(|item| target.path(item)).filter(|path| path.is_dir()).collect();
        let blocking = if files.is_empty() { Vec::new() } else { extra()? };
        let mut deleted = remove(blocking.iter().filter(|path| path.ancestors().any(|above| files.contains(above))))?;
        let made = target.make_folders()?;
        for item in current {
            self.store.add(with_offsets(item.chunks()), &Holder::file(&target.path(item)));
            self.done_bytes.fetch_add(item.size(), Ordering::Relaxed);
        }
        self.write_all(&outdated)?;
        deleted += remove(extra()?.iter())?;
        target.finish_folders(&made)?;
        Ok(Outcome { unchanged, deleted, received_bytes: self.fetcher.received_bytes, changes: Vec::new() })
    }

    fn write_all(&mut self, outdated: &[&Item]) -> io::Result<()> {
        let target = self.target;
        let mut missing = HashSet::new();
        for item in outdated {
            self.find_chunks(item);
            let chunks = item.chunks().iter().filter(|chunk| !self.store.contains(**chunk) && missing.insert(**chunk));
            self.fetcher.expect(chunks.copied().collect::<Vec<_>>());
        }
        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        for item in outdated {
            match &item.content {
                Content::Link(to) => target.make_link(item, to)?,
                Content::File(_) => {
                    let file = target.open_partial(item)?;
                    let written = self.write(item, &file, &mut missing);
                    batch.push((*item, file));
                    written.inspect_err(|error| self.free_space(error, &batch))?;
                    batch_bytes += item.size();
                }
                Content::Folder | Content::Unavailable => {}
            }
            if batch.len() >= BATCH_FILES || batch_bytes >= BATCH_BYTES {
                target.commit(&std::mem::take(&mut batch))?;
                batch_bytes = 0;
            }
        }
        target.commit(&batch)
    }

    /// Looks for chunks in the old version of a file, and in what an interrupted copy has left.
    fn find_chunks(&self, item: &Item) {
        let (path, partial) = (self.target.path(item), self.target.partial_path(item));
        let open =
            |path| fs_err::symlink_metadata(path).is_ok_and(|found| found.is_file()).then(|| File::open(path).ok())?;
        if let Some(old) = open(&path).filter(|_| !item.chunks().is_empty()).and_then(|file| chunks::cut(file).ok()) {
            let unknown: Vec<_> = with_offsets(&old).filter(|(chunk, _)| !self.store.contains(*chunk)).collect();
            self.store.add(unknown, &Holder::file(&path));
        }
        if let Some(file) = open(&partial) {
            let intact: Vec<_> =
                with_offsets(item.chunks()).filter(|(chunk, at)| chunk.read_at(&file, *at).is_some()).collect();
            self.store.add(intact, &Holder::File([partial, path].into()));
        }
    }

    /// `missing` are the chunks that the fetcher expects.
    fn write(&mut self, item: &Item, file: &fs_err::File, missing: &mut HashSet<Chunk>) -> io::Result<()> {
        let holder = Holder::File([self.target.partial_path(item), self.target.path(item)].into());
        for (chunk, offset) in with_offsets(item.chunks()) {
            // A chunk that was found is gone if its file has been replaced since.
            let own = if missing.remove(&chunk) { None } else { self.store.get(chunk) };
            file.write_all_at(&own.map_or_else(|| self.fetcher.get(chunk), Ok)?, offset)?;
            self.store.add([(chunk, offset)], &holder);
            self.done_bytes.fetch_add(chunk.size.into(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Incomplete files are kept for the next copy, unless they have filled the disk.
    fn free_space(&self, error: &io::Error, batch: &[(&Item, fs_err::File)]) {
        if [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded].contains(&error.kind()) {
            for (item, _) in batch {
                fs_err::remove_file(self.target.partial_path(item)).ok();
            }
        }
    }
}

fn remove<'a>(mut paths: impl Iterator<Item = &'a std::path::PathBuf>) -> io::Result<u64> {
    paths.try_fold(0, |count, path| {
        if fs_err::symlink_metadata(path)?.is_dir() { fs_err::remove_dir(path) } else { fs_err::remove_file(path) }
            .map(|()| count + 1)
    })
}
