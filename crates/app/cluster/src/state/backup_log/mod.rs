//! Records the backups that controllers write on a schedule, and reports whether the state has a usable backup.

pub mod keys;

use std::time::Duration;

use muster_api::{Condition, HealthState};
use muster_app::error::Failure;
use muster_app::units::age;
use muster_pki::Authority;
use muster_sql::Key;
use muster_store::{ClusterRecord, Documents, StoreError};
use muster_types::{ResourceKind, Timestamp};
use serde::{Deserialize, Serialize};

use crate::context::Context;
use keys::{BackupKeys, Coverage};

const DOCUMENT: &str = "controller/backups.json";
/// A backup may take this long in addition to the interval before it counts as overdue.
const GRACE: Duration = Duration::from_mins(10);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct BackupLog {
    /// The URL of the folder, without credentials.
    pub target: String,
    pub interval: Duration,
    /// When a controller was first told to write there.
    pub since: Timestamp,
    /// The files in the target that controllers have written and not removed, oldest first.
    pub files: Vec<String>,
    /// When the content of the last one was read.
    pub last_at: Option<Timestamp>,
    /// Why the last attempt has failed.
    pub problem: Option<String>,
    /// Those in the last one.
    #[serde(default)]
    pub keys: BackupKeys,
    /// The earlier files, if all of them have disappeared from the target.
    #[serde(default)]
    pub vanished: Vec<String>,
    /// An empty text, encrypted with the key of the last one.
    #[serde(default)]
    pub key_check: Option<String>,
    /// None is written, because others may have the key since a theft.
    #[serde(default)]
    pub is_suspended: bool,
}

impl BackupLog {
    /// `None` if no backups are scheduled.
    pub fn read(documents: &Documents) -> Result<Option<Self>, StoreError> {
        documents.json(DOCUMENT)
    }

    pub fn change(documents: &Documents, mut change: impl FnMut(&mut Self)) -> Result<Self, StoreError> {
        documents.update_json(DOCUMENT, |log: &mut Self| {
            change(log);
            log.clone()
        })
    }

    pub fn remove(documents: &Documents) -> Result<(), StoreError> {
        documents.remove(DOCUMENT)
    }

    pub fn set_key(&mut self, key: &Key) {
        self.key_check = Some(key_check(key));
    }

    pub fn has_other_key(&self, key: &Key) -> bool {
        self.key_check.as_ref().is_some_and(|check| !is_key_of(check, key))
    }

    /// The time until the next backup. A last one in the future counts as overdue: a clock has been set.
    pub fn due_in(&self, now: Timestamp) -> Duration {
        let age = self.last_at.and_then(|last| Duration::try_from(now.duration_since(last)).ok());
        age.map_or(Duration::ZERO, |age| self.interval.saturating_sub(age))
    }

    pub fn condition(&self, now: Timestamp) -> Condition {
        let last = self.last_at.map_or_else(
            || format!("none has been written to {} yet", self.target),
            |at| format!("the last one was written {} ago to {}", age(at), self.target),
        );
        let waited = Duration::try_from(now.duration_since(self.last_at.unwrap_or(self.since))).unwrap_or_default();
        match &self.problem {
            _ if self.is_suspended => {
                new(HealthState::Warning, format!("{last}; they are suspended, since their key may be stolen"))
                    .with_remedy(format!("run `{}`", new_key_command("ssh://HOST", &self.target)))
            }
            Some(problem) => new(HealthState::Warning, format!("{last}; the next one has failed: {problem}"))
                .with_remedy("check the storage and the credentials of the controller, which tries again"),
            None if !self.vanished.is_empty() => {
                new(HealthState::Warning, format!("{last}, but the earlier ones have vanished from there")).with_remedy(
                    "check that the disk is mounted; if they are gone for good, run the controller once with `--backup-to off`",
                )
            }
            None if waited > self.interval.saturating_add(GRACE) => new(HealthState::Warning, last).with_remedy(
                "run every controller with `--backup-to`, or once with `--backup-to off` to end the schedule",
            ),
            None => new(HealthState::Healthy, last),
        }
    }
}

/// A text by which the key can be recognised.
pub(crate) fn key_check(key: &Key) -> String {
    hex::encode(key.encrypt(DOCUMENT.as_bytes(), Vec::new()))
}

pub(crate) fn is_key_of(check: &str, key: &Key) -> bool {
    hex::decode(check).is_ok_and(|check| key.decrypt(DOCUMENT.as_bytes(), &check).is_some())
}

/// Gives the scheduled backups of an installed controller another key.
pub(crate) fn new_key_command(server: &str, target: &str) -> String {
    format!("muster state move {server} --backup-to {target} --key-file NEW_FILE")
}

/// `None` if there is nothing to say about the backups of this cluster.
pub(crate) fn condition(
    cluster: &ClusterRecord,
    authority: Option<&Authority>,
    context: &Context,
) -> Result<Option<Condition>, Failure> {
    let log = BackupLog::read(&context.documents())?;
    let scheduled = log.as_ref().map(|log| log.condition(Timestamp::now()));
    let Some(authority) = authority.filter(|_| !scheduled.as_ref().is_some_and(Condition::needs_attention)) else {
        return Ok(scheduled);
    };

    let of_schedule = log.map_or(Coverage::Nothing, |log| log.keys.coverage(authority));
    let coverages = [of_schedule, BackupKeys::of_commands(context)?.coverage(authority)];
    if coverages.contains(&Coverage::CurrentKeys) {
        return Ok(scheduled);
    }
    if coverages.contains(&Coverage::FormerKeys) {
        let cause = "the keys of the cluster were replaced after the last backup".to_owned();
        return Ok(Some(new(HealthState::Warning, cause).with_remedy("write a new one: `muster state backup`")));
    }
    if scheduled.is_some() || is_lost_with_this_machine(cluster, context) {
        return Ok(scheduled);
    }
    // It is no warning, which would be notified for every new cluster.
    let cause = "no backup of the state is recorded, and none is scheduled; `muster state backup` writes one";
    Ok(Some(new(HealthState::Inactive, cause.to_owned())))
}

fn is_lost_with_this_machine(cluster: &ClusterRecord, context: &Context) -> bool {
    let factories = context.factories().unwrap_or_default();
    cluster.providers().all(|provider| {
        factories.iter().any(|factory| factory.name() == provider.name && factory.machine_kind().is_local)
    })
}

fn new(state: HealthState, cause: String) -> Condition {
    Condition::new(ResourceKind::Backup, "state", state, cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_due_after_the_interval_and_missed_a_little_later() {
        let (start, hour) = (Timestamp::now(), Duration::from_hours(1));
        let mut log = BackupLog { interval: hour, since: start, ..BackupLog::default() };
        assert_eq!(log.due_in(start), Duration::ZERO);
        log.last_at = Some(start);
        assert_eq!([start - hour, start + hour / 4, start + hour].map(|now| log.due_in(now).as_secs()), [0, 2700, 0]);
        assert_eq!([hour, hour * 2].map(|later| log.condition(start + later).needs_attention()), [false, true]);
        log.problem = Some("denied".to_owned());
        assert!(log.condition(start).needs_attention());
    }
}
