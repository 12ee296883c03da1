//! Copies files and folders between storage systems, many files and parts at once.

mod file;
mod journal;
mod plan;

use std::path::Path;
use std::sync::atomic::AtomicU64;

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::{Entry, ErrorKind, Kind, Pace, Place, Result, StorageError};
use file::FileCopy;
pub(crate) use journal::abort_all;
use plan::Plan;

/// Small files wait for round trips most of the time.
const FILES_AT_ONCE: usize = 32;
/// The memory for data that has been read, but not written yet.
const BUFFER_KIB: u32 = 128 << 10;
const FAILURES_LISTED_MAX: usize = 100;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct CopyOptions {
    pub excludes: Vec<String>,
    /// Remove what only the target has.
    pub delete: bool,
    pub dry_run: bool,
    pub bytes_per_second: Option<u64>,
    /// A file that the target has already is an error.
    pub keeps_existing: bool,
    /// Remove the sources after a complete copy.
    pub moves: bool,
}

/// What a copy has done, or would do.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TransferReport")]
pub struct Report {
    /// Those that were copied.
    pub files: u64,
    pub bytes: u64,
    /// Files that the target had already.
    pub unchanged: u64,
    pub deleted: u64,
    /// Files that were not copied.
    pub missing: u64,
    /// The first hundred reasons for that. After an error of a whole server, further files are not tried.
    pub failures: Vec<FileFailure>,
    /// Sockets, devices, and links that lead to no file.
    pub skipped: Vec<String>,
    /// Only with `--dry-run`.
    pub changes: Vec<Change>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FileFailure {
    /// Names the file.
    pub message: String,
    pub hint: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "action", content = "path", rename_all = "snake_case")]
#[schemars(rename = "CopyChange")]
pub enum Change {
    Copy(String),
    Delete(String),
}

struct Copier<'a> {
    options: &'a CopyOptions,
    journals: &'a Path,
    salt: &'a str,
    buffers: Semaphore,
    pace: Pace,
    report: Mutex<Report>,
    /// The error that has ended the copy early.
    end: Mutex<Option<StorageError>>,
}

/// Copies the sources into the target if there are several or it ends with a slash, and otherwise to the target.
///
/// `journals` is a folder for unfinished uploads, which a call with the same folder and `salt` resumes. An error means that no file
/// was copied; later ones are in the report.
pub async fn copy(
    sources: &[Place],
    target: &Place,
    options: &CopyOptions,
    journals: &Path,
    salt: &str,
) -> Result<Report> {
    target.require_writable()?;
    let mut plans = Vec::new();
    for source in sources {
        plans.push(
            Box::pin(Plan::new(source, target, sources.len() > 1 || target.location.ends_with_slash, options)).await?,
        );
    }
    let files = || plans.iter().flat_map(|plan| &plan.files);
    let total = (files().count() + plans.iter().map(|plan| plan.refused.len()).sum::<usize>()) as u64;
    let bytes_total = files().map(|(file, _)| file.size).sum();
    target
        .connector
        .progress
        .update(|counts| *counts = crate::Counts { files_total: total, bytes_total, ..Default::default() });
    let (buffers, pace) = (Semaphore::new(BUFFER_KIB as usize), Pace::new(options.bytes_per_second));
    let copier = Copier { options, journals, salt, buffers, pace, report: Mutex::default(), end: Mutex::default() };
    for plan in &plans {
        if let Err(error) = Box::pin(copier.carry_out(plan)).await {
            copier.fail(error);
        }
    }
    let can_resume = copier.end.lock().as_ref().is_some_and(|error| error.kind != ErrorKind::Full);
    // What is left belongs to files that have changed or disappeared since an earlier run.
    if !options.dry_run
        && !can_resume
        && let Err(error) = abort_all(journals, target).await
    {
        copier.fail(error);
    }
    let mut report = copier.report.into_inner();
    report.missing = total - report.files - report.unchanged;
    report.changes.sort_by(|one, other| one.path().cmp(other.path()));
    Ok(report)
}

impl Report {
    /// Fails with the first failure, for callers that need all files or none.
    pub fn complete(self) -> Result<()> {
        let failure = self.failures.into_iter().next();
        failure.map_or(Ok(()), |failure| Err(StorageError::new(ErrorKind::Failed, failure.message).hint(failure.hint)))
    }
}

impl Change {
    pub fn path(&self) -> &str {
        let (Self::Copy(path) | Self::Delete(path)) = self;
        path
    }
}

impl Copier<'_> {
    async fn carry_out(&self, plan: &Plan) -> Result<()> {
        self.report.lock().skipped.extend_from_slice(&plan.skipped);
        plan.refused.iter().for_each(|error| self.fail(error.clone()));
        if !self.options.dry_run && !plan.to.system.features().is_flat {
            if plan.below.is_none() {
                plan.to.parent().make_folder().await?;
            }
            for folder in &plan.folders {
                plan.to.join(folder).make_folder().await?;
            }
        }
        let files = stream::iter(0..plan.files.len()).for_each_concurrent(FILES_AT_ONCE, |index| async move {
            let (source, existing) = &plan.files[index];
            if self.end.lock().is_none()
                && let Err(error) = Box::pin(self.copy_file(plan, source, existing.as_ref())).await
            {
                self.fail(error);
            }
        });
        Box::pin(files).await;
        // As in rsync, nothing is removed after an error.
        if !self.report.lock().failures.is_empty() {
            return Ok(());
        }
        if self.options.dry_run {
            let deletions =
                plan.extra.iter().map(|entry| Change::Delete(plan.to.join(&entry.name).location.to_string()));
            self.report.lock().changes.extend(deletions);
        } else {
            plan.to.remove_below(&plan.extra).await?;
        }
        self.report.lock().deleted += plan.extra.len() as u64;
        match &plan.below {
            _ if self.options.dry_run || !self.options.moves => Ok(()),
            Some(below) => {
                plan.from.remove_below(below).await?;
                plan.from.remove(Kind::Folder).await
            }
            None => plan.from.remove(Kind::File).await,
        }
    }

    async fn copy_file(&self, plan: &Plan, source: &Entry, existing: Option<&Entry>) -> Result<()> {
        let (from, to) = (&plan.from.join(&source.name), &plan.to.join(&source.name));
        let progress = &to.connector.progress;
        if let Some(existing) = existing
            && plan::is_current(to, existing, source).await?
        {
            self.report.lock().unchanged += 1;
            progress.update(|counts| (counts.files, counts.bytes) = (counts.files + 1, counts.bytes + source.size));
            return Ok(());
        }
        let size = if self.options.dry_run {
            self.report.lock().changes.push(Change::Copy(to.location.to_string()));
            source.size
        } else {
            FileCopy { copier: self, from, to, counted: AtomicU64::new(0) }.run(source.clone()).await?
        };
        progress.update(|counts| counts.files += 1);
        let mut report = self.report.lock();
        (report.files, report.bytes) = (report.files + 1, report.bytes + size);
        Ok(())
    }

    fn fail(&self, error: StorageError) {
        // Files that are under way fail for the same reason.
        if error.ends_copy() && self.end.lock().replace(error.clone()).is_some() {
            return;
        }
        let failures = &mut self.report.lock().failures;
        if failures.len() < FAILURES_LISTED_MAX || error.ends_copy() {
            failures.push(FileFailure { message: error.message, hint: error.hint });
        }
    }
}
