//! Brings the files of a node up to date, from chunks that it has and chunks that it fetches.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use fs_err::os::unix::fs::FileExt as _;
use muster_storage::{Change, local, name};
use muster_types::OneLine;

use super::fetch::Fetcher;
use crate::chunks::{self, Chunk, Holder, Store, with_offsets};
use crate::manifest::{Content, Item};
use crate::message::Outcome;
use crate::target::Target;
use crate::work::{Steps, Work};

/// Complete files are flushed and renamed together when there are this many, or when they are this large.
const BATCH_FILES: usize = 512;
const BATCH_BYTES: u64 = 64 << 20;
const FAILURES_MAX: usize = 100_000;

pub(super) struct Update<'a> {
    pub(super) target: &'a Target,
    pub(super) store: &'a Store,
    pub(super) fetcher: Fetcher<'a>,
    pub(super) done_bytes: &'a AtomicU64,
    pub(super) outcome: Outcome,
}

impl Update<'_> {
    pub(super) fn run(mut self) -> io::Result<Outcome> {
        let (target, is_dry_run) = (self.target, self.target.destination.options.dry_run);
        self.outcome.has_folder = target.has_protected_folder();
        if self.outcome.has_folder && !is_dry_run {
            return Err(io::Error::other(
                "`--delete` would remove a folder with the source's name: run the command again",
            ));
        }
        let Work { stages, current, refusals } = Work::new(target)?;
        self.outcome.failures.extend(refusals.into_iter().take(FAILURES_MAX));
        for item in current {
            self.outcome.unchanged += u64::from(item.is_file());
            self.store.add(with_offsets(item.chunks()), &Holder::file(&target.path(item)));
            self.done_bytes.fetch_add(item.size(), Ordering::Relaxed);
        }
        for steps in stages {
            if is_dry_run {
                self.describe(&steps);
            } else {
                self.carry_out(steps)?;
            }
            if !self.outcome.failures.is_empty() {
                break;
            }
        }
        Ok(Outcome { received_bytes: self.fetcher.received_bytes, ..self.outcome })
    }

    fn describe(&mut self, steps: &Steps<'_>) {
        let (shown, outcome) =
            (|path: &std::path::Path| OneLine(&path.to_string_lossy()).to_string(), &mut self.outcome);
        outcome.deleted += steps.removals.len() as u64;
        outcome.changes.extend(steps.removals.iter().map(|(path, _)| Change::Delete(shown(path))));
        for item in &steps.outdated {
            outcome.written += u64::from(item.is_file());
            outcome.changes.push(Change::Copy(shown(&self.target.path(item))));
            outcome.needed.extend(matches!(item.content, Content::Listed(_)).then(|| name::from_path(&item.path)));
        }
    }

    fn carry_out(&mut self, Steps { removals, mut folders, outdated }: Steps<'_>) -> io::Result<()> {
        let target = self.target;
        fs_err::create_dir_all(&target.folder)?;
        for (path, extra) in removals {
            match if extra.entry().is_folder() { fs_err::remove_dir(path) } else { fs_err::remove_file(path) } {
                // An incomplete file has got its name.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.map(|()| self.outcome.deleted += 1)?,
            }
        }
        folders.retain(|folder| self.attempt(target.make_folder(folder)).is_some());
        let (first, mut further): (Vec<&Item>, Vec<&Item>) = outdated.into_iter().partition(|it| it.same_as.is_none());
        self.write_all(&first)?;
        if self.outcome.failures.is_empty() {
            self.outcome.written += further.extract_if(.., |item| target.make_hard_link(item)).count() as u64;
        }
        self.write_all(&further)?;
        for folder in folders.into_iter().rev() {
            self.attempt(target.finish_folder(folder));
        }
        Ok(())
    }

    /// Notes an error that concerns only one file.
    fn attempt<T>(&mut self, result: io::Result<T>) -> Option<T> {
        let failures = &mut self.outcome.failures;
        result.map_err(|error| failures.extend((failures.len() < FAILURES_MAX).then(|| error.to_string()))).ok()
    }

    fn commit(&mut self, batch: &[(&Item, fs_err::File)]) -> io::Result<()> {
        self.target.flush(batch)?;
        for (item, _) in batch {
            self.outcome.written += u64::from(self.attempt(self.target.rename(item)).is_some());
        }
        Ok(())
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
                Content::Link(to) => self.attempt(target.make_link(item, to)).unwrap_or_default(),
                Content::Listed(_) => {
                    self.attempt::<()>(Err(io::Error::other(format!(
                        "{} was not downloaded",
                        target.path(item).display()
                    ))));
                }
                Content::File(_) => {
                    let Some(file) = self.attempt(target.open_partial(item)) else {
                        // Its chunks have been requested.
                        for chunk in item.chunks().iter().filter(|chunk| missing.remove(chunk)) {
                            self.fetcher.get(*chunk)?;
                        }
                        continue;
                    };
                    let written = self.write(item, &file, &mut missing);
                    batch.push((*item, file));
                    written.inspect_err(|error| self.free_space(error, &batch))?;
                    batch_bytes += item.size();
                }
                Content::Folder | Content::Unavailable => {}
            }
            if batch.len() >= BATCH_FILES || batch_bytes >= BATCH_BYTES {
                self.commit(&std::mem::take(&mut batch))?;
                batch_bytes = 0;
            }
        }
        self.commit(&batch)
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
            let data = own.map_or_else(|| self.fetcher.get(chunk), Ok)?;
            if item.has_holes {
                local::write_sparse(file.file(), &data, offset)?;
                // A chunk that ends in a hole must be readable.
                file.set_len(file.metadata()?.len().max(offset + u64::from(chunk.size)))?;
            } else {
                file.write_all_at(&data, offset)?;
            }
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
