//! Keeps operations, their idempotency keys, events and results as documents, which all processes of a state share.

use std::time::Duration;

use muster_api::Permission;
use muster_app::paths::Paths;
use muster_client::operation::{Answer, Operation, OperationError, OperationEvent, OperationState};
use muster_cluster::context::Context;
use muster_cluster::store::backend;
use muster_sql::{HeldLease, Server};
use muster_store::{Documents, Durability, StoreError, Write};
use muster_sys::process::{boot_id, is_alive, pid_namespace, start_ticks};
use muster_types::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

/// How long an operation and its key are kept.
const RETENTION: Duration = Duration::from_hours(7 * 24);
/// Events and results are kept for this many of the newest operations.
const DETAILS_KEPT: usize = 1000;
/// Each new operation removes at most this many old ones.
const PRUNED_MAX: usize = 20;
const PAGE_EVENTS: usize = 1000;
/// The first digits of an id are its time in milliseconds.
const TIME_DIGITS: usize = 12;
/// In a shared state, other machines take the process of an operation for ended when it has not renewed a lease for this time.
const LEASE: Duration = Duration::from_secs(30);
/// When that lease has expired for this long, so has the process's lease of its cluster.
const TAKEOVER_AFTER_MS: i64 = 8_000;
/// Later, whoever has sent the request may no longer expect it to run. Readers wait twice as long for the new process.
const TAKEOVER_WITHIN_MS: i64 = 60_000;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) operation: Operation,
    /// What a caller needs to see its events and its result, or to change it.
    pub(super) permission: Permission,
    /// The name of the document of its idempotency key.
    pub(super) key: Option<String>,
    pub(super) request_sha256: String,
    /// The process that runs it, or that is about to start that one.
    pub(super) process: Process,
    /// Who has asked it to stop, once for each request.
    pub(super) cancelled_by: Vec<String>,
    pub(super) answer: Option<(Answer, String)>,
    /// The number of its last question.
    #[serde(default)]
    pub(super) questions: u32,
    /// Whether another controller has started it again, which happens only once.
    #[serde(default)]
    pub(super) is_taken_over: bool,
    /// Whether its plan was accepted, so that a part of it may be done.
    #[serde(default)]
    pub(super) has_begun: bool,
}

/// Whether the active controller continues an operation whose machine has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Takeover {
    No,
    /// Not yet, or it is under way.
    Pending,
    Due,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Process {
    boot_id: String,
    pid: u32,
    start_ticks: u64,
    /// The processes among which its id is valid.
    #[serde(default)]
    namespace: Option<String>,
}

#[derive(Debug, Clone)]
pub(super) struct OperationStore(Documents, Option<Paths>);

impl Process {
    pub(super) fn own() -> std::io::Result<Self> {
        Self::of(std::process::id())
    }

    pub(super) fn of(pid: u32) -> std::io::Result<Self> {
        Ok(Self { boot_id: boot_id()?, pid, start_ticks: start_ticks(pid)?, namespace: pid_namespace().ok() })
    }

    pub(super) fn pid(&self) -> u32 {
        self.pid
    }

    pub(super) fn is_visible(&self) -> bool {
        boot_id().is_ok_and(|boot_id| boot_id == self.boot_id) && self.namespace == pid_namespace().ok()
    }

    fn has_ended(&self) -> bool {
        boot_id().is_ok_and(|boot_id| boot_id != self.boot_id || !is_alive(self.pid, self.start_ticks))
    }
}

impl Record {
    pub(super) fn new(
        operation: Operation,
        permission: Permission,
        key: Option<String>,
        request_sha256: String,
        process: Process,
    ) -> Self {
        Self {
            operation,
            permission,
            key,
            request_sha256,
            process,
            cancelled_by: Vec::new(),
            answer: None,
            questions: 0,
            is_taken_over: false,
            has_begun: false,
        }
    }

    pub(super) fn end(&mut self, state: OperationState, error: Option<OperationError>) {
        let operation = &mut self.operation;
        (operation.state, operation.error) = (state, error);
        (operation.question, operation.ended_at) = (None, Some(Timestamp::now()));
    }

    pub(super) fn interrupt(&mut self) {
        let hint = "progress is saved: send the request again with a new key to continue";
        let error = OperationError::new("interrupted", "the process of the operation has ended without a result", hint);
        self.end(OperationState::Interrupted, Some(error));
    }
}

/// Ids are sorted by time.
pub(super) fn new_id() -> String {
    format!("{}{:08x}", id_prefix(Timestamp::now()), rand::random::<u32>())
}

fn id_prefix(at: Timestamp) -> String {
    format!("{:0width$x}", at.as_millisecond(), width = TIME_DIGITS)
}

/// Each caller has its own keys.
pub(super) fn key_name(caller: &str, key: &str) -> String {
    format!("keys/{}", hex::encode(Sha256::digest(format!("{caller}\0{key}"))))
}

fn lease_name(id: &str) -> String {
    format!("operations/{id}")
}

fn record_name(id: &str) -> String {
    format!("records/{id}")
}

fn request_name(id: &str) -> String {
    format!("requests/{id}")
}

impl OperationStore {
    pub(super) fn of(context: &Context) -> Self {
        Self(context.documents().at("operations"), Some(context.paths.clone()))
    }

    #[cfg(test)]
    fn new(documents: &Documents) -> Self {
        Self(documents.at("operations"), None)
    }

    /// Shows other machines that this process runs the operation, until the result is dropped.
    pub(super) fn take_lease(&self, id: &str) -> Result<Option<HeldLease>, StoreError> {
        Ok(self.server()?.map(|server| server.take_lease(&lease_name(id), "", LEASE)).transpose()?.flatten())
    }

    fn server(&self) -> Result<Option<Server>, StoreError> {
        self.1.as_ref().map_or(Ok(None), backend::server)
    }

    /// False if it is unknown.
    fn has_lost_process(&self, record: &Record) -> bool {
        match self.server() {
            Ok(Some(server)) if !record.process.is_visible() => {
                // A new process needs a moment to take its lease.
                record.operation.created_at + LEASE < Timestamp::now()
                    && server.may_be_held(&lease_name(&record.operation.id), LEASE).is_ok_and(|is_held| !is_held)
            }
            Ok(_) => record.process.has_ended(),
            Err(_) => false,
        }
    }

    /// `Pending` if it is unknown.
    pub(super) fn takeover(&self, record: &Record) -> Takeover {
        let id = &record.operation.id;
        let decide = || -> Result<Takeover, StoreError> {
            let is_wanted = record.cancelled_by.is_empty() && !record.operation.state.has_ended();
            let Some(server) = self.server()?.filter(|_| is_wanted && !record.process.is_visible()) else {
                return Ok(Takeover::No);
            };
            let lease = server.leases(&lease_name(id))?.pop();
            let (Some(lease), true) = (lease, self.0.contains(&request_name(id))?) else { return Ok(Takeover::No) };
            Ok(match -lease.left_ms {
                TAKEOVER_AFTER_MS..TAKEOVER_WITHIN_MS if !record.is_taken_over && self.has_lost_process(record) => {
                    Takeover::Due
                }
                expired_ms if expired_ms < 2 * TAKEOVER_WITHIN_MS => Takeover::Pending,
                _ => Takeover::No,
            })
        };
        decide().unwrap_or(Takeover::Pending)
    }

    /// The operations that another machine could continue.
    pub(super) fn ids_with_requests(&self) -> Result<Vec<String>, StoreError> {
        self.0.at("requests").names()
    }

    pub(super) fn request<T: DeserializeOwned>(&self, id: &str) -> Result<Option<T>, StoreError> {
        self.0.json(&request_name(id))
    }

    /// Marks the operation as interrupted if its process has ended, and no other will continue it.
    pub(super) fn get(&self, id: &str) -> Result<Option<Record>, StoreError> {
        if !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Ok(None);
        }
        self.change(id, |record| {
            if self.has_lost_process(record) && self.takeover(record) == Takeover::No {
                record.interrupt();
            }
        })
    }

    pub(super) fn of_key(&self, key: &str) -> Result<Option<Record>, StoreError> {
        self.0.text(key)?.map_or(Ok(None), |id| self.get(&id))
    }

    /// Fails with a conflict if the key has been taken meanwhile.
    pub(super) fn create(&self, record: &Record, request: Option<Vec<u8>>) -> Result<(), StoreError> {
        let id = &record.operation.id;
        let mut writes = vec![Write::json(record_name(id), record)?];
        writes.extend(request.map(|request| Write::put(request_name(id), request)));
        if let Some(key) = &record.key {
            writes.extend([Write::Expect { name: key.clone(), revision: 0 }, Write::put(key, id.as_str())]);
        }
        self.0.commit(writes).map(drop)
    }

    /// Changes an operation unless it has ended, and returns it.
    pub(super) fn change(&self, id: &str, mut change: impl FnMut(&mut Record)) -> Result<Option<Record>, StoreError> {
        let name = record_name(id);
        self.0.update(&name, |found| {
            let Some(found) = found else { return Ok((Vec::new(), None)) };
            let mut record: Record = self.0.parse(&found)?;
            if record.operation.state.has_ended() {
                return Ok((Vec::new(), Some(record)));
            }
            change(&mut record);
            let write = Write::json(&name, &record)?;
            let is_same = matches!(&write, Write::Put { content, .. } if *content == found.content);
            let mut writes = if is_same { Vec::new() } else { vec![write] };
            if record.operation.state.has_ended() {
                writes.push(Write::Remove { name: request_name(id) });
            }
            Ok((writes, Some(record)))
        })
    }

    /// Oldest first.
    pub(super) fn ids(&self) -> Result<Vec<String>, StoreError> {
        self.0.at("records").names()
    }

    pub(super) fn add_events(&self, id: &str, events: &[OperationEvent]) -> Result<(), StoreError> {
        let Some(last) = events.last() else { return Ok(()) };
        let write = Write::json(format!("events/{id}/{:010}", last.number), &events)?;
        self.0.commit_with(vec![write], Durability::ProcessCrash).map(drop)
    }

    /// The number of the last event, or zero.
    pub(super) fn last_event(&self, id: &str) -> Result<u32, StoreError> {
        Ok(self.0.at("events").at(id).names()?.pop().and_then(|last| last.parse().ok()).unwrap_or(0))
    }

    /// The next events after this number.
    pub(super) fn events(&self, id: &str, after: u32) -> Result<Vec<OperationEvent>, StoreError> {
        let (batches, mut events) = (self.0.at("events").at(id), Vec::new());
        for name in batches.names()?.iter().filter(|last| last.parse::<u32>().is_ok_and(|last| last > after)) {
            let batch: Vec<OperationEvent> = batches.json(name)?.unwrap_or_default();
            events.extend(batch.into_iter().filter(|event| event.number > after));
            if events.len() >= PAGE_EVENTS {
                break;
            }
        }
        Ok(events)
    }

    /// Stored before the operation is marked as ended.
    pub(super) fn put_result(&self, id: &str, result: &Map<String, Value>) -> Result<(), StoreError> {
        let write = Write::json(format!("results/{id}"), result)?;
        self.0.commit_with(vec![write], Durability::ProcessCrash).map(drop)
    }

    /// As JSON.
    pub(super) fn result(&self, id: &str) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.0.get(&format!("results/{id}"))?.map(|found| found.content))
    }

    /// Removes old operations, and the details of all but the newest. Those that have not ended stay.
    pub(super) fn prune(&self, now: Timestamp) -> Result<(), StoreError> {
        let details = |id: &str| {
            [Write::Remove { name: format!("results/{id}") }, Write::Trim { prefix: format!("events/{id}/"), keep: 0 }]
        };
        let (oldest_kept, mut writes) = (id_prefix(now - RETENTION), Vec::new());
        for id in self.ids()?.iter().take_while(|id| **id < oldest_kept).take(PRUNED_MAX) {
            if let Some(record) = self.get(id)?.filter(|record| record.operation.state.has_ended()) {
                writes.extend(details(id));
                writes.extend(record.key.into_iter().chain([record_name(id)]).map(|name| Write::Remove { name }));
            }
        }
        let with_results = self.0.at("results").names()?;
        writes.extend(with_results.iter().rev().skip(DETAILS_KEPT).take(PRUNED_MAX).flat_map(|id| details(id)));
        if writes.is_empty() { Ok(()) } else { self.0.commit_with(writes, Durability::ProcessCrash).map(drop) }
    }
}

#[cfg(test)]
mod tests {
    use muster_client::operation::EventKind;

    use super::*;

    fn record(key: &str) -> Record {
        let operation = serde_json::json!({
            "id": new_id(), "kind": "down", "summary": "down", "by": "ada", "state": "running", "created_at": Timestamp::now(),
        });
        let (operation, key) = (serde_json::from_value(operation).unwrap(), Some(key_name("ada", key)));
        Record::new(operation, Permission::Operate, key, String::new(), Process::own().unwrap())
    }

    #[test]
    fn a_key_is_taken_once_and_an_operation_of_another_boot_is_interrupted() {
        let store = OperationStore::new(&Documents::in_memory());
        let mut first = record("a");
        first.process.boot_id = "earlier".to_owned();
        store.create(&first, None).unwrap();
        assert!(matches!(store.create(&record("a"), None), Err(StoreError::Conflict { .. })));
        let found = store.of_key(&key_name("ada", "a")).unwrap().unwrap().operation;
        assert_eq!((found.id, found.state), (first.operation.id, OperationState::Interrupted));
        assert!(store.of_key(&key_name("bob", "a")).unwrap().is_none());
        assert_eq!(store.ids().unwrap().len(), 1);
    }

    #[test]
    fn old_operations_leave_nothing_unless_they_still_run() {
        let documents = Documents::in_memory();
        let (store, ended, running) = (OperationStore::new(&documents), record("a"), record("b"));
        let event = |number| {
            let mut event = OperationEvent::new(EventKind::Notice, "");
            event.number = number;
            event
        };
        let id = &ended.operation.id;
        store.create(&running, None).unwrap();
        let before = documents.names().unwrap();
        store.create(&ended, Some(b"{}".to_vec())).unwrap();
        store.add_events(id, &[event(1), event(2)]).unwrap();
        store.add_events(id, &[event(3)]).unwrap();
        store.put_result(id, &Map::new()).unwrap();
        store.change(id, |record| record.end(OperationState::Succeeded, None)).unwrap();
        store.prune(Timestamp::now()).unwrap();
        assert_eq!(store.events(id, 1).unwrap().iter().map(|event| event.number).collect::<Vec<_>>(), [2, 3]);
        store.prune(Timestamp::now() + RETENTION + Duration::from_secs(1)).unwrap();
        assert_eq!(documents.names().unwrap(), before);
    }
}
