//! Does what the timer starts. After a failure, systemd starts it again in an hour, and it then skips what is done.

use std::time::Duration;

use jiff::Zoned;
use muster_backup::{Fault, RecordKind};
use muster_types::Timestamp;

use crate::Node;
use crate::backup::Occasion;
use crate::restic::Restic;

/// For each rank, so that usually one member backs up replicated data.
const TURN: Duration = Duration::from_mins(15);
/// Before a node prunes the backups of others, which start at the same time and need the lock.
const PRUNE_DELAY: Duration = Duration::from_hours(1);

impl Node<'_> {
    /// Returns whether another try may help. `wait` is called without the node's lock.
    pub fn run_scheduled(&self, wait: &dyn Fn(Duration)) -> bool {
        self.try_scheduled(wait).unwrap_or_else(|fault| {
            self.fail(None, fault);
            true
        })
    }

    fn try_scheduled(&self, wait: &dyn Fn(Duration)) -> Result<bool, Fault> {
        let due = self.settings.schedule.last_due(&Zoned::now());
        let occasion = Occasion { kind: RecordKind::Scheduled, accepts: false, unless_since: Some(due) };
        let (replicated, unique): (Vec<_>, Vec<_>) = self.all_data().partition(|data| data.is_replicated);
        let mut has_failed = false;
        for (position, data) in unique.iter().chain(&replicated).enumerate() {
            if position == unique.len() {
                wait(TURN * self.source()?.rank);
            }
            let _lock = self.lock()?;
            if let Some(record) = self.back_up(data, occasion)? {
                self.test_sample(data, &record)?;
            }
            has_failed |= self.report().data.get(&data.key).is_some_and(|status| status.failure.is_some());
        }

        // Pruning may also make room in a full target.
        let statuses = self.report().repositories;
        let is_done = |status: &muster_backup::RepositoryStatus| {
            let failed = status.failure.as_ref().filter(|_| !status.was_locked).map(|failure| failure.time);
            status.pruned.max(failed).is_some_and(|time| time >= due)
        };
        if !statuses.is_empty() && statuses.values().all(is_done) {
            return Ok(has_failed);
        }
        if self.settings.server.is_some() {
            wait(PRUNE_DELAY);
        }
        let _lock = self.lock()?;
        if self.leaves_pruning_to_another() {
            self.update_report(|report| report.repositories.clear())?;
            return Ok(has_failed);
        }
        Ok(self.prune()? || has_failed)
    }

    /// Pruning reads much, which a cloud charges for. If the repository cannot be listed, pruning reports that.
    fn leaves_pruning_to_another(&self) -> bool {
        let catalog = || Restic::of_source(self).ok()?.catalog().ok();
        let catalog = self.settings.server.is_none().then(catalog).flatten();
        catalog.is_some_and(|it| it.pruner(Timestamp::now()).is_some_and(|node| node != self.settings.node))
    }
}
