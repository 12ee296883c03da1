//! Copies files and folders between storage systems, many files and parts at once.

mod current;
mod file;
mod job;
mod journal;
mod moves;
mod overlap;
mod parts;
mod read_only;
mod stage;

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::plan::{self, STAGES, Stage, Step};
use crate::{Counts, ErrorKind, Kind, Pace, Result, SharedDownloads, StorageError, StoragePath};
use current::Receipts;
use job::Job;
pub(crate) use journal::abort_all;
use stage::StageRun;

const FAILURES_LISTED_MAX: usize = 100_000;
/// A target that refuses to be listed, and then refuses this many files and accepts none, is not tried further.
const DENIALS_MAX: usize = 100;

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
    /// No file counts as unchanged.
    pub forces: bool,
    /// An overwritten file gets the mode of its source.
    pub sets_modes: bool,
    /// Links stay links between this machine, hosts and nodes. Otherwise those to files are followed, and the others are skipped.
    pub keeps_links: bool,
    /// If given, only the files with these names below the source are copied.
    #[serde(skip)]
    pub only: Option<Arc<HashSet<String>>>,
    #[serde(skip)]
    pub downloads: Option<Arc<SharedDownloads>>,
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
    #[serde(default)]
    pub unchanged_bytes: u64,
    pub deleted: u64,
    /// Files that were not copied.
    pub missing: u64,
    /// Objects that were copied, but have no checksum to compare with.
    #[serde(default)]
    pub unverified: u64,
    /// The reasons for that, at most 100,000. After an error of a whole server, further files are not tried.
    pub failures: Vec<FileFailure>,
    /// Sockets, devices, links that lead to no file, and empty folders that the target cannot hold, which end with a slash.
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
    receipts: Receipts,
    /// Whether the target has refused to be listed.
    is_denied: bool,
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
    sources: &[StoragePath],
    target: &StoragePath,
    options: &CopyOptions,
    journals: &Path,
    salt: &str,
) -> Result<Report> {
    target.require_writable()?;
    plan::require_distinct(sources.iter().map(|source| &source.location))?;
    let (mut jobs, is_into) = (Vec::new(), plan::is_into(sources.len(), &target.location));
    let mut unread = Vec::new();
    for source in sources {
        match Box::pin(Job::new(source, target, is_into, options)).await {
            Ok(job) => jobs.extend(job),
            Err(error) if error.ends_copy() => return Err(error),
            Err(error) => unread.push(error),
        }
    }
    if jobs.is_empty() && !unread.is_empty() {
        return Err(unread.remove(0));
    }
    if let Err(refusal) = Box::pin(overlap::refuse(&jobs, options)).await {
        return Box::pin(restore_folders(&jobs)).await.and(Err(refusal));
    }
    let denial = jobs.iter().find_map(|job| job.denial.clone());
    let copier = Copier {
        options,
        journals,
        salt,
        receipts: Receipts::load(&jobs, target),
        is_denied: denial.is_some(),
        pace: Pace::new(options.bytes_per_second),
        report: Mutex::default(),
        end: Mutex::default(),
    };
    let mut counts = Counts { files_total: unread.len() as u64, ..Counts::default() };
    for error in unread {
        copier.fail(error);
    }
    let stages = copier.review(&jobs, &mut counts)?;
    let total = counts.files_total;
    target.connector.progress.update(|shown| *shown = counts);
    if let Err(error) = Box::pin(copier.carry_out(&jobs, &stages)).await {
        copier.fail(error);
    }
    let can_resume =
        copier.end.lock().as_ref().is_some_and(|error| ![ErrorKind::Full, ErrorKind::Denied].contains(&error.kind));
    // What is left belongs to files that have changed or disappeared since an earlier run.
    if !options.dry_run
        && !can_resume
        && let Err(error) = abort_all(journals, target).await
    {
        copier.fail(error);
    }
    if let Err(error) = Box::pin(restore_folders(&jobs)).await {
        copier.fail(error);
    }
    let mut report = copier.report.into_inner();
    if let Some(denial) = denial.filter(|_| report.files == 0 && !report.failures.is_empty()) {
        return Err(denial);
    }
    report.missing = total - report.files - report.unchanged;
    report.changes.sort_by(|one, other| one.path().cmp(other.path()));
    Ok(report)
}

async fn restore_folders(jobs: &[Job]) -> Result<()> {
    for job in jobs {
        job.read_only.restore(&job.to).await?;
    }
    Ok(())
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
    /// Counts the files, and reports what is skipped or refused. Returns the stages that have steps.
    fn review(&self, jobs: &[Job], counts: &mut Counts) -> Result<Vec<Stage>> {
        let mut stages = Vec::new();
        for job in jobs {
            for planned in job.plan() {
                let (stage, step) = planned?;
                stages.extend((!stages.contains(&stage)).then_some(stage));
                match step {
                    Step::Write(source, _) if source.kind == Kind::File => {
                        counts.files_total += 1;
                        counts.bytes_total += source.size.unwrap_or(0);
                    }
                    Step::Skip(name) => self.report.lock().skipped.push(job.from.join(&name).location.to_string()),
                    Step::Refuse(refusal) => {
                        let place = if refusal.is_of_source { &job.from } else { &job.to }.join(&refusal.name);
                        counts.files_total += 1;
                        self.fail(place.error(ErrorKind::Failed, &refusal.reason).hint(refusal.hint));
                    }
                    _ => {}
                }
            }
        }
        Ok(stages)
    }

    /// As in rsync, nothing is removed after an error.
    async fn carry_out(&self, jobs: &[Job], stages: &[Stage]) -> Result<()> {
        for stage in STAGES {
            for job in jobs.iter().filter(|_| stages.contains(&stage)) {
                StageRun { copier: self, job, stage, linkable: Mutex::default() }.run().await?;
            }
            if !self.report.lock().failures.is_empty() {
                return Ok(());
            }
        }
        if self.options.dry_run {
            return Ok(());
        }
        for job in jobs.iter().filter(|_| self.options.moves) {
            Box::pin(moves::remove_sources(job)).await?;
        }
        self.receipts.prune()
    }

    /// Names an upload: the same when the copy is resumed.
    fn token(&self, to: &StoragePath, version: &str) -> String {
        hex::encode(&Md5::digest(format!("{} {} {version}", self.salt, to.path()))[..12])
    }

    fn fail(&self, error: StorageError) {
        let is_locked_out = self.is_denied && error.kind == ErrorKind::Denied && {
            let report = self.report.lock();
            report.files == 0 && report.failures.len() >= DENIALS_MAX
        };
        // Files that are under way fail for the same reason.
        if (error.ends_copy() || is_locked_out) && self.end.lock().replace(error.clone()).is_some() {
            return;
        }
        let failures = &mut self.report.lock().failures;
        if failures.len() < FAILURES_LISTED_MAX || error.ends_copy() {
            failures.push(FileFailure { message: error.message, hint: error.hint });
        }
    }
}
