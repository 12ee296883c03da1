//! Deletes expired backups, and reads back a part of the others.

use std::path::Path;

use jiff::SignedDuration;
use jiff::tz::TimeZone;
use muster_backup::{Access, Fault, Record, RepositoryStatus};
use muster_types::Timestamp;

use crate::Node;
use crate::restic::{Failure, FailureKind, Restic};

/// How much each run reads, chosen at random.
const READ_BACK: &str = "--read-data-subset=1G";
/// The time within which a backup's record must arrive.
const ARRIVAL: SignedDuration = SignedDuration::from_hours(24);
const IDS_PER_CALL: usize = 1000;

impl Node<'_> {
    /// Reports and records failures. Returns whether a repository was locked.
    pub(crate) fn prune(&self) -> Result<bool, Fault> {
        let mut all = self.served()?;
        if self.settings.source.as_ref().is_some_and(|source| !source.repository.is_append_only()) {
            all.push(Restic::of_source(self)?);
        }

        let mut was_locked = false;
        for restic in all {
            let group = &restic.repository.group;
            let status = match self.prune_one(&restic) {
                Ok(()) => RepositoryStatus { pruned: Some(Timestamp::now()), ..RepositoryStatus::default() },
                Err(Failure { kind, fault }) => RepositoryStatus {
                    pruned: self.report().repositories.get(group).and_then(|status| status.pruned),
                    failure: Some(self.fail(None, fault)),
                    was_locked: kind == FailureKind::Locked,
                },
            };
            was_locked |= status.was_locked;
            self.update_report(|report| drop(report.repositories.insert(group.clone(), status)))?;
        }
        Ok(was_locked)
    }

    fn prune_one(&self, restic: &Restic<'_>) -> Result<(), Failure> {
        let place = &restic.repository.place;
        restic.run(&["unlock"])?;
        // Nothing is deleted from a damaged repository, since an older backup may be the only intact one.
        self.progress(format!("reading back a part of {place}"));
        let mut check = restic.command(&["check", READ_BACK]);
        check.env("TMPDIR", "/var/tmp");
        let ended = restic.stream(check, b"", |_| {})?;
        if ended.code != Some(0) {
            let mut failure = restic.failure(&ended);
            if failure.fault.cause.contains("contains errors") {
                let remedy = "check the target's disks, then repair it with restic, or name another folder in `to`";
                failure.fault = Fault::new(format!("{place} is damaged"), remedy);
            }
            return Err(failure);
        }

        // A node that can only add backups must not displace the real ones by others with false times.
        let is_trusted = |record: &Record| match &restic.repository.access {
            Access::Folder { path } if self.settings.server.is_some() => has_arrived_in_time(Path::new(path), record),
            _ => true,
        };
        let expired = restic.catalog()?.expired(self.settings.keep, &TimeZone::system(), is_trusted);
        let expired: Vec<&str> = expired.iter().map(String::as_str).collect();
        self.progress(format!("pruning {place}"));
        for ids in expired.chunks(IDS_PER_CALL) {
            restic.run(&[&["forget", "--quiet"], ids].concat())?;
        }
        restic.run(&["prune", "--quiet"]).map(drop)
    }
}

fn has_arrived_in_time(repository: &Path, record: &Record) -> bool {
    let arrived = fs_err::metadata(repository.join("snapshots").join(&record.id)).and_then(|found| found.modified());
    let arrived = arrived.ok().and_then(|time| Timestamp::try_from(time).ok());
    arrived.is_some_and(|arrived| arrived.duration_since(record.time).abs() < ARRIVAL)
}
