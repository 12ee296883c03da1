//! Records the backups that controllers write on a schedule, and reports the age of the last one.

use std::time::Duration;

use muster_api::{Condition, HealthState};
use muster_app::units::age;
use muster_store::{Documents, StoreError};
use muster_types::{ResourceKind, Timestamp};
use serde::{Deserialize, Serialize};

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
        let new = |state, cause: String| Condition::new(ResourceKind::Backup, "state", state, cause);
        match &self.problem {
            Some(problem) => new(HealthState::Warning, format!("{last}; the next one has failed: {problem}"))
                .with_remedy("check the storage and the credentials of the controller, which tries again"),
            None if waited > self.interval.saturating_add(GRACE) => new(HealthState::Warning, last).with_remedy(
                "run every controller with `--backup-to`, or once with `--backup-to off` to end the schedule",
            ),
            None => new(HealthState::Healthy, last),
        }
    }
}

pub(crate) fn condition(documents: &Documents) -> Result<Option<Condition>, StoreError> {
    Ok(BackupLog::read(documents)?.map(|log| log.condition(Timestamp::now())))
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
