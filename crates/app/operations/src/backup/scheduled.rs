//! Writes encrypted backups to a storage system at an interval and after a rotation of keys, and removes the oldest ones that it has written.

use std::time::Duration;

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::controller::backup_key::is_exposed;
use muster_cluster::state::backup;
use muster_cluster::state::backup_log::BackupLog;
use muster_cluster::state::backup_log::keys::BackupKeys;
use muster_cluster::store::backup_file;
use muster_sql::Key;
use muster_storage::{ErrorKind, Kind, StoragePath, store_output};
use muster_types::Timestamp;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::{ENDING, stored};

const RETRY_AFTER: Duration = Duration::from_mins(1);
/// The keys may be rotated at any time, and timers do not run while the machine is suspended.
const PAUSE_MAX: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct Schedule {
    /// A folder.
    pub target: StoragePath,
    pub key: Key,
    pub interval: Duration,
    /// The number of backups that stay.
    pub keep: usize,
}

/// Runs until the token is cancelled. The time of the last backup is in the state, so a takeover does not change the schedule.
pub async fn run(schedule: Schedule, context: Context, token: CancellationToken) {
    while !token.is_cancelled() {
        let (own, context, runtime) = (schedule.clone(), context.clone(), Handle::current());
        let attempt = tokio::task::spawn_blocking(move || {
            own.write_if_due(&runtime, &context).map_err(|failure| failure.message())
        });
        let Some(result) = token.run_until_cancelled(attempt).await else { return };
        let pause = match result.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(due_in) => due_in.min(PAUSE_MAX),
            Err(problem) => {
                tracing::warn!("cannot write a backup to {}: {problem}", schedule.target.location);
                RETRY_AFTER.min(schedule.interval)
            }
        };
        token.run_until_cancelled(tokio::time::sleep(pause)).await;
    }
}

impl Schedule {
    /// Returns the time until the next backup.
    fn write_if_due(&self, runtime: &Handle, context: &Context) -> Result<Duration, Failure> {
        let (documents, target, now) = (context.documents(), self.target.location.to_string(), Timestamp::now());
        let is_suspended = is_exposed(&self.key, context)?;
        let log = BackupLog::change(&documents, |log| {
            if log.target != target {
                // The files of another target stay where they are.
                *log = BackupLog { target: target.clone(), since: now, ..BackupLog::default() };
            }
            log.interval = self.interval;
            log.is_suspended = is_suspended;
            log.problem.take_if(|_| is_suspended);
        })?;
        if is_suspended {
            return Ok(PAUSE_MAX);
        }
        // It marks the backups of this schedule, also those that the database forgets.
        let ending = format!("-{:08x}.{ENDING}", log.since.as_microsecond() & 0xffff_ffff);
        let is_due = log.due_in(now).is_zero() || log.keys.are_outdated(context) || log.has_other_key(&self.key);
        // Before the folder is created anew.
        let listed = if is_due || !log.vanished.is_empty() { self.names(runtime) } else { None };
        let have_returned = match &listed {
            Some(listed) => record_vanished(listed, &ending, context)?,
            None => false,
        };
        if !is_due && !have_returned {
            return Ok(log.due_in(now));
        }

        let keys = BackupKeys::current(context);
        let name = format!("muster-{}-{:04x}{ending}", now.strftime("%Y%m%d-%H%M%S"), rand::random::<u16>());
        if let Err(failure) = self.write(&name, runtime, context) {
            BackupLog::change(&documents, |log| log.problem = Some(failure.message()))?;
            return Err(failure);
        }
        let log = BackupLog::change(&documents, |log| {
            for forgotten in listed.iter().flatten().filter(|listed| listed.ends_with(&ending)) {
                if !log.files.contains(forgotten) {
                    log.files.insert(log.files.partition_point(|known| known < forgotten), forgotten.clone());
                }
            }
            log.files.push(name.clone());
            (log.last_at, log.problem) = (Some(now), None);
            log.keys = keys.clone();
            log.set_key(&self.key);
        })?;
        for old in log.files.iter().rev().skip(self.keep).rev() {
            // The storage may forbid deletions on purpose.
            if let Err(error) = runtime.block_on(Box::pin(self.target.join(old).remove(Kind::File))) {
                tracing::warn!("cannot remove the old backup {old}: {error}");
                break;
            }
            BackupLog::change(&documents, |log| log.files.retain(|name| name != old))?;
        }
        Ok(log.due_in(Timestamp::now()))
    }

    /// The files in the target. `None` if that is unknown: the storage may allow only writing.
    fn names(&self, runtime: &Handle) -> Option<Vec<String>> {
        match runtime.block_on(Box::pin(self.target.list())) {
            Ok(entries) => Some(entries.into_iter().map(|entry| entry.name).collect()),
            Err(error) => (error.kind == ErrorKind::NotFound).then(Vec::new),
        }
    }

    fn write(&self, name: &str, runtime: &Handle, context: &Context) -> Result<(), Failure> {
        backup::remove_unfinished(context);
        let folder = tempfile::Builder::new().prefix(backup_file::TEMPORARY).tempdir_in(&context.paths.state)?;
        let (file, journals, target) =
            (folder.path().join(name), folder.path().join("journals"), self.target.join(name));
        backup::write(&file, Some(&self.key), context)?;
        // A rotation marks the key before its first change, and may have begun since the last check.
        if is_exposed(&self.key, context)? {
            return Err(Failure::usage("its key may be stolen", "give the backups a new key"));
        }
        let upload = async {
            // An existing bucket may forbid this. If the folder is missing, the upload says so.
            self.target.make_folder().await.ok();
            store_output(&file, &[], &target, &journals).await
        };

        runtime.block_on(Box::pin(upload)).map(drop).map_err(|error| stored::failed(&error))
    }
}

/// Notices that all earlier backups are missing, as when their disk is not mounted. New ones are still written, since somebody may
/// have moved them on purpose. Returns whether they have just returned, which hides those that were written meanwhile.
fn record_vanished(listed: &[String], ending: &str, context: &Context) -> Result<bool, Failure> {
    let mut have_returned = false;
    BackupLog::change(&context.documents(), |log| {
        have_returned = log.vanished.iter().any(|name| listed.contains(name));
        if have_returned {
            log.files = std::mem::take(&mut log.vanished);
            log.files.retain(|name| listed.contains(name));
        } else if !listed.iter().any(|name| name.ends_with(ending) || log.files.contains(name)) {
            let missing = std::mem::take(&mut log.files);
            if log.vanished.is_empty() {
                log.vanished = missing;
            }
        }
    })?;
    Ok(have_returned)
}
