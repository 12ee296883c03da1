//! Judges the backups by what the nodes have recorded. Pure, but for the clock and the owner's record.

use std::collections::BTreeMap;

use muster_api::{Condition, HealthState};
use muster_backup::{Attempt, DataStatus, Fault, RepositoryStatus, Status, shown_time};
use muster_types::{NodeName, ResourceKind, SignedDuration, Timestamp};

use super::call::status_of;
use super::record::BackupRecord;
use crate::resources::resource::HealthInputs;

/// How long a backup may take after its time.
const GRACE: SignedDuration = SignedDuration::from_hours(12);
/// Others may hold the lock of a repository for this long before that is a fault.
const LOCKED_MAX: SignedDuration = SignedDuration::from_hours(48);

/// What the nodes that have one entry of data know of its backups.
struct Copies<'a> {
    key: &'a str,
    interval: SignedDuration,
    /// When its backups were set up.
    since: Option<Timestamp>,
    statuses: Vec<&'a DataStatus>,
}

pub(super) fn of_cluster(inputs: HealthInputs<'_>) -> Vec<Condition> {
    let statuses = inputs.replies.iter().filter_map(|(node, reply)| Some((node, status_of(reply.as_ref().ok()?)?)));
    let statuses: Vec<(&NodeName, Status)> = statuses.collect();
    if statuses.is_empty() {
        return Vec::new();
    }
    let record = BackupRecord::read(inputs.config, &inputs.observation.name).unwrap_or_default();
    let now = Timestamp::now();

    let mut conditions = Vec::new();
    let mut all: BTreeMap<String, Copies<'_>> = BTreeMap::new();
    for (node, status) in &statuses {
        if !status.is_prepared() || record.failures.contains_key(node) {
            let unknown = || Fault::new("no run has prepared it", "run `muster up`");
            let Fault { cause, remedy } = record.failures.get(node).cloned().unwrap_or_else(unknown);
            let is_changing = inputs.state_of(node) == Some(HealthState::Changing);
            let state = if is_changing { HealthState::Changing } else { HealthState::Failed };
            conditions.push(condition(format!("repository@{node}"), state, cause).with_remedy(remedy));
            continue;
        }
        for (group, repository) in &status.report.repositories {
            conditions.extend(of_repository(
                format!("repository/{group}@{node}"),
                repository,
                status.report.since,
                now,
            ));
        }
        for (key, is_replicated) in &status.covered {
            let group = inputs.observation.records.get(*node).map(|record| record.group.as_str());
            let name = format!("{key}@{}", group.filter(|_| *is_replicated).unwrap_or(node.as_str()));
            let new =
                Copies { key, interval: status.schedule.interval(), since: status.report.since, statuses: Vec::new() };
            all.entry(name).or_insert(new).statuses.extend(status.report.data.get(key));
        }
    }
    conditions.extend(all.into_iter().map(|(name, copies)| copies.condition(name, now)));
    conditions
}

fn condition(name: String, state: HealthState, cause: String) -> Condition {
    Condition::new(ResourceKind::Backup, name, state, cause)
}

fn of_repository(
    name: String,
    status: &RepositoryStatus,
    since: Option<Timestamp>,
    now: Timestamp,
) -> Option<Condition> {
    let Fault { cause, remedy } = status.failure.clone()?.fault;
    let is_brief =
        status.was_locked && status.pruned.or(since).is_some_and(|time| now.duration_since(time) < LOCKED_MAX);
    let state = if status.was_locked { HealthState::Warning } else { HealthState::Failed };
    (!is_brief).then(|| condition(name, state, format!("it cannot be checked and pruned: {cause}")).with_remedy(remedy))
}

impl Copies<'_> {
    /// The latest of these failures, unless a success has followed it.
    fn failure(&self, of: fn(&DataStatus) -> Option<&Attempt>, success: Option<Timestamp>) -> Option<&Fault> {
        let latest = self.statuses.iter().filter_map(|status| of(status)).max_by_key(|attempt| attempt.time)?;
        success.is_none_or(|time| time < latest.time).then_some(&latest.fault)
    }

    fn condition(&self, name: String, now: Timestamp) -> Condition {
        let key = self.key;
        let backup = self.statuses.iter().filter_map(|status| status.backup).max_by_key(|backup| backup.time);
        let test = self.statuses.iter().filter_map(|status| status.test).max_by_key(|test| test.time);
        let made = backup.map(|backup| backup.time);
        let doubtful = self.statuses.iter().filter_map(|status| status.doubtful).max_by_key(|(time, _)| *time);
        let deadline = made.or(self.since).and_then(|time| time.checked_add(self.interval + GRACE).ok());

        let last = backup
            .map_or("no backup yet".to_owned(), |it| format!("last backup {} ({})", shown_time(it.time), it.size));
        let tested = test.map_or("no restore tested".to_owned(), |test| {
            format!("last tested restore {}{}", shown_time(test.time), if test.is_sample { " (a sample)" } else { "" })
        });
        // One member's failure does not count while another makes the backups.
        let is_overdue = deadline.is_some_and(|deadline| deadline < now);
        let is_current = made.is_some_and(|time| now.duration_since(time) < self.interval);
        let failure =
            self.failure(|status| status.failure.as_ref(), made).filter(|_| self.statuses.len() == 1 || !is_current);

        let problem = if self.statuses.iter().any(|status| status.is_being_restored) {
            Some(Fault::new("its restore has not finished", "run `muster up`"))
        } else if let Some(Fault { cause, remedy }) = failure {
            Some(Fault::new(format!("the backup has failed: {cause}"), remedy))
        } else if let Some((_, doubt)) = doubtful.filter(|(time, _)| made.is_none_or(|made| made < *time)) {
            let remedy = format!(
                "restore it with `muster up --restore NODE`; if it is as it should be, run `muster data backups run {key} --accept`"
            );
            Some(Fault::new(format!("new backups do not count, since {doubt}"), remedy))
        } else if let Some(Fault { cause, remedy }) =
            self.failure(|it| it.test_failure.as_ref(), test.map(|it| it.time))
        {
            let remedy = format!("{remedy}; `muster data backups test {key}` repeats the test");
            Some(Fault::new(format!("the test restore has failed: {cause}"), remedy))
        } else {
            let remedy = format!("run `muster data backups run {key}`, and check muster-backup.timer on the node");
            is_overdue.then(|| Fault::new("a backup is overdue", remedy))
        };
        let found = match problem {
            None if self.statuses.iter().any(|status| status.shares_disk) => {
                let cause = format!("its backups are on the same file system as the data; {last}; {tested}");
                condition(name, HealthState::Warning, cause).with_remedy("name another disk or a server in `to`")
            }
            None => condition(name, HealthState::Healthy, format!("{last}; {tested}")),
            Some(Fault { cause, remedy }) => {
                condition(name, HealthState::Failed, format!("{cause}; {last}")).with_remedy(remedy)
            }
        };
        found.with_deadline(deadline)
    }
}
