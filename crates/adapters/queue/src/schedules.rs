//! Submits recurring tasks by their schedules.

use std::collections::{BTreeMap, BTreeSet};

use muster_queue::{Due, Now, Overlap, Schedule};
use muster_queue_port::QueueError;
use muster_sql::{Connection, Row, params};
use muster_task::{ScheduleRequest, TaskId, TaskSet, TaskSpec, TaskState};
use muster_types::Timestamp;

use crate::driver::Driver;
use crate::error::Fault;
use crate::facts::{fact, set_fact};
use crate::place::{Place, QUEUE, QUEUE_FILE};
use crate::request::Submission;
use crate::rows::{integer, natural, state};

const SCHEDULES_MAX: usize = 10_000;
/// The system clock can be set, so it is checked at least this often.
const LOOK_MS: u64 = 1000;
/// A value in the `fact` table: the last boot for which schedules were started.
const BOOT: &str = "scheduled_boot";
/// The first version of the database with schedules of cluster files.
const VERSION_WITH_CLUSTERS: u32 = 3;

/// A schedule as defined by a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleEntry {
    /// The name; a new schedule replaces an existing one with the same name.
    pub name: String,
    pub schedule: ScheduleRequest,
    /// The cluster whose file defines it.
    pub cluster: Option<String>,
    /// Milliseconds since 1970.
    pub next_ms: Option<i64>,
    pub last_task: Option<TaskId>,
}

impl ScheduleEntry {
    pub fn new(name: String, schedule: ScheduleRequest) -> Self {
        Self { name, schedule, cluster: None, next_ms: None, last_task: None }
    }

    /// The task to submit now.
    fn task(&self, now: Now) -> TaskSpec {
        let ScheduleRequest { delay_ms, deadline_ms, task, .. } = &self.schedule;
        let later =
            |ms: u64| Timestamp::from_millisecond(now.wall_ms.saturating_add_unsigned(ms)).unwrap_or(Timestamp::MAX);
        let (not_before, deadline) =
            (delay_ms.map(later).or(task.not_before), deadline_ms.map(later).or(task.deadline));
        TaskSpec { not_before, deadline, ..task.clone() }
    }
}

/// What has become of the last task of a schedule, unless it is under way.
#[derive(Debug, Clone, Copy)]
pub enum LastTask {
    NotStarted { accepted_ms: i64 },
    Ended(TaskState),
}

#[derive(Default)]
pub(crate) struct Schedules {
    entries: BTreeMap<String, (Schedule, ScheduleEntry)>,
    /// Whether the schedules of cluster files have been set since the start.
    pub(crate) knows_clusters: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("the limit of {SCHEDULES_MAX} schedules is reached")]
struct TooMany;

#[derive(Debug, thiserror::Error)]
#[error("this schedule belongs to cluster {0}: change its file, and run `muster up`")]
struct OfCluster(String);

#[derive(Debug, thiserror::Error)]
#[error("`@reboot` has no meaning for a queue in PostgreSQL, which belongs to no machine")]
struct NoMachine;

#[derive(Debug, thiserror::Error)]
#[error("this schedule is never due, since there is no such day")]
struct NeverDue;

impl Schedules {
    pub(crate) fn load(connection: &Connection) -> Result<Self, Fault> {
        let mut schedules = Self::default();
        for entry in read(connection)? {
            match parse(&entry) {
                Ok(schedule) => drop(schedules.entries.insert(entry.name.clone(), (schedule, entry))),
                Err(error) => tracing::warn!(name = entry.name, %error, "a stored schedule is invalid"),
            }
        }
        Ok(schedules)
    }

    /// Makes schedules with `@reboot` due immediately if the machine has booted since they last ran.
    pub(crate) fn start_reboot_schedules(
        &mut self,
        connection: &Connection,
        now: Now,
        boot_id: &str,
    ) -> Result<(), Fault> {
        if connection.is_shared() || fact::<String>(connection, BOOT)?.is_some_and(|known| known == boot_id) {
            return Ok(());
        }
        connection.transaction(muster_store::Durability::PowerFailure, || {
            for (_, entry) in self.entries.values_mut().filter(|(schedule, _)| schedule.is_at_boot()) {
                entry.next_ms = Some(now.wall_ms);
                write(connection, entry)?;
            }
            set_fact(connection, BOOT, boot_id)
        })
    }

    pub(crate) fn wait_ms(&self, now: Now) -> Option<u64> {
        let next = self.entries.values().filter_map(|(_, entry)| self.next_ms(entry)).min()?;
        Some(u64::try_from(next - now.wall_ms).unwrap_or(0).min(LOOK_MS))
    }

    fn next_ms(&self, entry: &ScheduleEntry) -> Option<i64> {
        entry.next_ms.filter(|_| entry.cluster.is_none() || self.knows_clusters)
    }

    fn cluster_of(&self, name: &str) -> Option<String> {
        self.entries.get(name)?.1.cluster.clone()
    }

    /// Unchanged schedules keep their next time, and those of users are never replaced.
    pub(crate) fn set_of_clusters(
        &mut self,
        connection: &Connection,
        now: Now,
        entries: Vec<ScheduleEntry>,
    ) -> Result<(), Fault> {
        let wanted: BTreeSet<&String> = entries.iter().map(|entry| &entry.name).collect();
        let gone = self.entries.keys().filter(|name| self.cluster_of(name).is_some() && !wanted.contains(name));
        for name in gone.cloned().collect::<Vec<_>>() {
            self.delete(connection, &name)?;
        }
        for entry in entries {
            let (name, known) = (entry.name.clone(), self.entries.get(&entry.name));
            if known.is_none_or(|(_, known)| known.cluster.is_some() && known.schedule != entry.schedule)
                && let Err(error) = self.put(connection, now, entry)?
            {
                tracing::warn!(name, error = muster_stdx::chain(&error), "a schedule was rejected");
            }
        }
        self.knows_clusters = true;
        Ok(())
    }

    pub(crate) fn put(
        &mut self,
        connection: &Connection,
        now: Now,
        mut entry: ScheduleEntry,
    ) -> Result<Result<ScheduleEntry, QueueError>, Fault> {
        if let Some(cluster) = self.cluster_of(&entry.name).filter(|_| entry.cluster.is_none()) {
            return Ok(Err(QueueError::Refused(OfCluster(cluster).into())));
        }
        // The items of a cluster's schedule are checked when it is due, where a refusal becomes visible.
        let task = &entry.schedule.task;
        let checked = task.check().and_then(|()| if entry.cluster.is_none() { task.check_items() } else { Ok(()) });
        let checked = checked.map_err(Into::into).and_then(|()| parse(&entry));
        let schedule = match checked {
            Ok(schedule) => schedule,
            Err(error) => return Ok(Err(QueueError::Refused(error))),
        };
        if schedule.is_at_boot() && connection.is_shared() {
            return Ok(Err(QueueError::Refused(NoMachine.into())));
        }
        // That of a cluster must still replace its former version.
        if entry.cluster.is_none() && schedule.is_never_due() {
            return Ok(Err(QueueError::Refused(NeverDue.into())));
        }
        if self.entries.len() >= SCHEDULES_MAX && !self.entries.contains_key(&entry.name) {
            return Ok(Err(QueueError::Refused(TooMany.into())));
        }
        entry.next_ms = schedule.next_ms(now.wall_ms);
        entry.last_task = self.entries.get(&entry.name).and_then(|(_, before)| before.last_task);
        write(connection, &entry)?;
        self.entries.insert(entry.name.clone(), (schedule, entry.clone()));
        Ok(Ok(entry))
    }

    pub(crate) fn remove(
        &mut self,
        connection: &Connection,
        name: &str,
    ) -> Result<Result<Option<ScheduleEntry>, QueueError>, Fault> {
        match self.cluster_of(name) {
            Some(cluster) => Ok(Err(QueueError::Refused(OfCluster(cluster).into()))),
            None => self.delete(connection, name).map(Ok),
        }
    }

    fn delete(&mut self, connection: &Connection, name: &str) -> Result<Option<ScheduleEntry>, Fault> {
        connection.execute("DELETE FROM schedule WHERE name = ?1", params![name])?;
        Ok(self.entries.remove(name).map(|(_, entry)| entry))
    }
}

impl Driver {
    pub(crate) fn start_scheduled(&mut self, now: Now) -> Result<(), Fault> {
        let is_due =
            |entry: &ScheduleEntry| self.schedules.next_ms(entry).is_some_and(|next_ms| next_ms <= now.wall_ms);
        let entries = self.schedules.entries.values();
        let due: Vec<String> =
            entries.filter(|(_, entry)| is_due(entry)).map(|(_, entry)| entry.name.clone()).collect();
        for name in due {
            let (schedule, entry) = &self.schedules.entries[&name];
            let last = entry.last_task.filter(|last| self.queue.progress(*last).is_some());
            let (due, next_ms, spec) = (schedule.due(last), schedule.next_ms(now.wall_ms), entry.task(now));
            if let Due::Replace(last) = due {
                self.queue.cancel(last, "the next one of its schedule is due");
            }
            let started = if due == Due::Skip { None } else { self.submit_scheduled(now, &name, spec)? };
            let (_, entry) = self.schedules.entries.get_mut(&name).expect("it is due");
            entry.next_ms = next_ms;
            entry.last_task = started.or(entry.last_task);
            write(&self.connection, entry)?;
        }
        Ok(())
    }

    /// If the items of a cluster's schedule are refused, a task fails in their place, so that `status` reports it.
    fn submit_scheduled(&mut self, now: Now, name: &str, spec: TaskSpec) -> Result<Option<TaskId>, Fault> {
        let refusal = spec.check_items().err();
        let spec = if refusal.is_some() { TaskSpec { name: spec.name, ..TaskSpec::new(&["false"]) } } else { spec };
        let started = match self.submit(now, Submission::new(vec![spec], None)?)? {
            Ok(ids) => TaskSet::single(&ids),
            Err(error) => {
                tracing::warn!(name, error = muster_stdx::chain(&error), "a scheduled task was rejected");
                None
            }
        };
        if let Some((id, refusal)) = started.zip(refusal) {
            self.queue.halt(id, &format!("its schedule cannot run: {refusal}"));
        }
        Ok(started)
    }
}

fn parse(entry: &ScheduleEntry) -> Result<Schedule, Box<dyn std::error::Error + Send + Sync>> {
    let overlap: Overlap = entry.schedule.overlap.parse()?;
    Ok(Schedule::new(&entry.schedule.cron, overlap)?)
}

fn write(connection: &Connection, entry: &ScheduleEntry) -> Result<(), Fault> {
    let sql = "INSERT INTO schedule (name, cron, overlap, spec, next_ms, last_task, delay_ms, deadline_ms, cluster)
         VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)";
    let ScheduleEntry { name, schedule, cluster, next_ms, last_task } = entry;
    let ScheduleRequest { cron, overlap, delay_ms, deadline_ms, task } = schedule;
    let [last_task, delay_ms, deadline_ms] =
        [last_task.map(|task| task.0), *delay_ms, *deadline_ms].map(|number| number.map(integer));
    let spec = serde_json::to_string(task)?;
    connection.execute("DELETE FROM schedule WHERE name = ?1", params![name])?;
    connection.execute(sql, params![name, cron, overlap, spec, next_ms, last_task, delay_ms, deadline_ms, cluster])?;
    Ok(())
}

pub(crate) fn read(connection: &Connection) -> Result<Vec<ScheduleEntry>, Fault> {
    let sql = "SELECT name, cron, overlap, spec, next_ms, last_task, delay_ms, deadline_ms, cluster FROM schedule ORDER BY name";
    connection.query(sql, &[])?.iter().map(entry_of).collect()
}

fn entry_of(row: &Row) -> Result<ScheduleEntry, Fault> {
    let number = |column: usize| row.get::<Option<i64>>(column).map(|number| number.map(natural));
    let (cron, overlap, task) = (row.get(1)?, row.get(2)?, serde_json::from_str(row.text(3)?)?);
    let schedule = ScheduleRequest { cron, overlap, delay_ms: number(6)?, deadline_ms: number(7)?, task };
    let (name, next_ms, last_task) = (row.get(0)?, row.get(4)?, number(5)?.map(TaskId));
    Ok(ScheduleEntry { name, schedule, cluster: row.get(8)?, next_ms, last_task })
}

/// The schedules of a queue that another process may be running. Each comes with the result of its last task, if that has ended
/// and is still known.
pub fn stored_schedules(place: &Place) -> Result<Vec<(ScheduleEntry, Option<LastTask>)>, QueueError> {
    let connection = match place {
        Place::Server(_) => place.connect()?,
        Place::Folder(folder) if folder.join(QUEUE_FILE).try_exists().map_err(Fault::from)? => {
            Connection::existing(&folder.join(QUEUE_FILE), &QUEUE).map_err(|error| QueueError::Disk(error.into()))?
        }
        Place::Folder(_) => return Ok(Vec::new()),
    };
    let version = connection.file().map(muster_sql::version_of).transpose().map_err(Fault::from)?;
    if version.is_some_and(|(version, _)| version < VERSION_WITH_CLUSTERS) {
        return Ok(Vec::new());
    }
    let with_result = |entry: ScheduleEntry| -> Result<_, Fault> {
        let sql = "SELECT state FROM task WHERE id = ?1 AND state IS NOT NULL";
        let result = match connection.first(sql, params![entry.last_task.map(|task| task.0)])? {
            Some(row) => Some(LastTask::Ended(state(row.text(0)?)?)),
            None => {
                let sql =
                    "SELECT accepted_ms FROM task WHERE id = ?1 AND NOT EXISTS (SELECT 1 FROM item WHERE task = ?1)";
                let row = connection.first(sql, params![entry.last_task.map(|task| task.0)])?;
                row.map(|row| row.get(0)).transpose()?.map(|accepted_ms| LastTask::NotStarted { accepted_ms })
            }
        };
        Ok((entry, result))
    };
    Ok(read(&connection)?.into_iter().map(with_result).collect::<Result<_, _>>()?)
}
