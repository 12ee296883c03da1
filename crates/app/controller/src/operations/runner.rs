//! The side of an operation in its own process: stores its events and its end, and waits for answers and cancellation.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use muster_api::LogStream;
use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::{ExitStatus, HasStatus as _};
use muster_client::operation::{EventKind, OperationError, OperationEvent, OperationState, Question};
use muster_client::request::Confirm;
use muster_cluster::context::Context;
use muster_sql::HeldLease;
use muster_stdx::{Backoff, OnError, Supervisor, chain};
use muster_types::{ClusterName, Timestamp};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::launch::Job;
use super::outcome::{Ended, FILES, RESULTS, error_of_failure, fetched_files};
use super::store::{OperationStore, Process, Record};

/// How often events are stored, and the record is read: the store announces no changes of documents.
const TICK: Duration = Duration::from_millis(100);
const ANSWER_TIMEOUT: Duration = Duration::from_mins(10);
/// Beyond either limit, output and the events of runs are dropped; beyond twice as much, all events.
const EVENTS_MAX: u32 = 50_000;
const EVENT_BYTES_MAX: usize = 8 << 20;
const RESULT_BYTES_MAX: usize = 64 << 20;

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Runner(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    id: String,
    kind: String,
    confirm: Confirm,
    returns_files: bool,
    store: OperationStore,
    process: Process,
    _lease: Option<HeldLease>,
    /// The folder of the request's files. It is removed from paths, so that clients see their own.
    upload_root: Option<String>,
    progress: Mutex<Progress>,
    /// Asks the work to stop after its current steps.
    cancelled: CancellationToken,
    /// Whether the work listens to that.
    stops_itself: AtomicBool,
    /// Ends the work at once.
    aborted: CancellationToken,
}

#[derive(Debug, Default)]
struct Progress {
    unsaved: Vec<OperationEvent>,
    events: u32,
    event_bytes: usize,
    has_dropped: bool,
    questions: u32,
    /// Why a question was not confirmed.
    refusal: Option<Failure>,
    cluster: Option<ClusterName>,
}

impl Runner {
    /// Takes the operation over from the controller. Fails if it has been marked as interrupted meanwhile.
    pub fn claim(job: &Job, context: &Context) -> Result<Self, Failure> {
        let (store, process) = (OperationStore::of(context), Process::own()?);
        let lease = store.take_lease(&job.id)?;
        let record = store.change(&job.id, |record| record.process = process.clone())?;
        let record = record.filter(|record| record.process == process);
        let record = record.ok_or_else(|| Failure::usage(format!("operation {} has ended", job.id), ""))?;
        let progress =
            Progress { events: store.last_event(&job.id)?, questions: record.questions, ..Progress::default() };
        Ok(Self(Arc::new(Shared {
            id: job.id.clone(),
            kind: record.operation.kind,
            confirm: job.confirm,
            returns_files: job.returns_files,
            store,
            process,
            _lease: lease,
            upload_root: context.reach.as_ref().map(|reach| reach.root.to_string_lossy().into_owned()),
            progress: Mutex::new(progress),
            cancelled: CancellationToken::new(),
            stops_itself: AtomicBool::new(false),
            aborted: CancellationToken::new(),
        })))
    }

    /// Runs the work until it ends or is aborted, and stores its events meanwhile.
    pub async fn run(&self, work: impl Future<Output = Result<Ended, Failure>>) -> Result<Ended, Failure> {
        let (supervisor, runner, mut terminate) = (Supervisor::new(), self.clone(), signal(SignalKind::terminate())?);
        supervisor.spawn("record of the operation", OnError::Log, async move {
            let mut signals = 0;
            while !runner.0.aborted.is_cancelled() {
                runner.synchronise(signals);
                signals += usize::from(tokio::time::timeout(TICK, terminate.recv()).await.is_ok());
            }
            Ok::<(), Infallible>(())
        });
        let result = self.0.aborted.run_until_cancelled(work).await;
        supervisor.shutdown(Duration::from_secs(5)).await;
        result.unwrap_or_else(|| Err(cancellation_failure()))
    }

    /// Errors of the store are ignored: the next call tries again.
    fn synchronise(&self, signals: usize) {
        let Shared { store, id, cancelled, stops_itself, aborted, .. } = &*self.0;
        let record = store.get(id).ok().flatten();
        if record.as_ref().is_some_and(|record| self.is_displaced(record)) {
            return aborted.cancel();
        }
        let mut requests = record.map(|record| record.cancelled_by).unwrap_or_default();
        requests.extend(std::iter::repeat_n("a signal".to_owned(), signals));
        if let Some(first) = requests.first().filter(|_| !cancelled.is_cancelled()) {
            self.add(OperationEvent::new(EventKind::Notice, format!("Cancelled by {first}.")));
            cancelled.cancel();
        }
        if requests.len() > usize::from(stops_itself.load(Ordering::SeqCst)) {
            aborted.cancel();
        }
        self.save_events().ok();
    }

    /// Whether another machine has taken this process for ended. The request may be running again.
    fn is_displaced(&self, record: &Record) -> bool {
        record.operation.state == OperationState::Interrupted || record.process != self.0.process
    }

    fn save_events(&self) -> Result<(), Failure> {
        let mut progress = self.0.progress.lock();
        self.0.store.add_events(&self.0.id, &progress.unsaved)?;
        progress.unsaved.clear();
        Ok(())
    }

    pub(super) fn for_client(&self, text: &str) -> String {
        self.0.upload_root.as_ref().map_or_else(|| text.to_owned(), |root| text.replace(root, ""))
    }

    pub(super) fn add(&self, mut new: OperationEvent) {
        let mut progress = self.0.progress.lock();
        let factor: u8 = if matches!(new.kind, EventKind::Output | EventKind::Run) { 1 } else { 2 };
        if progress.events >= EVENTS_MAX * u32::from(factor)
            || progress.event_bytes >= EVENT_BYTES_MAX * usize::from(factor)
        {
            if std::mem::replace(&mut progress.has_dropped, true) {
                return;
            }
            new = OperationEvent::new(EventKind::Notice, "There are too many events: further output is left out.");
        }
        new.text = self.for_client(&new.text);
        progress.events += 1;
        progress.event_bytes += serde_json::to_vec(&new).map_or(0, |text| text.len());
        new.number = progress.events;
        progress.unsaved.push(new);
    }

    /// A line that a command on a node has printed.
    pub fn output(&self, node: &str, stream: LogStream, text: &str) {
        let mut line = OperationEvent::new(EventKind::Output, text);
        line.node = Some(node.to_owned());
        line.stream = Some(stream);
        self.add(line);
    }

    pub(super) fn set_cluster(&self, cluster: &ClusterName) {
        if self.0.progress.lock().cluster.replace(cluster.clone()).is_none() {
            // Only lists show it, and the end of the operation stores it again.
            self.0.store.change(&self.0.id, |record| record.operation.cluster = Some(cluster.clone())).ok();
        }
    }

    /// If the note cannot be stored, another controller still expects the whole plan, and changes nothing.
    pub(super) fn note_beginning(&self) {
        self.0.store.change(&self.0.id, |record| record.has_begun = true).ok();
    }

    /// The token for work that stops by itself.
    pub(super) fn cancellation(&self) -> CancellationToken {
        self.0.stops_itself.store(true, Ordering::SeqCst);
        self.0.cancelled.child_token()
    }

    pub(super) fn ask(&self, question: &muster_app::question::Question) -> Result<bool, Failure> {
        let text = &question.text;
        let Shared { store, id, confirm, progress, cancelled, .. } = &*self.0;
        let refuse = |code: ErrorCode, message: String, hint: &str| {
            progress.lock().refusal = Some(Failure::new(message, hint, ExitStatus::FAILED).because(code));
            Ok(false)
        };
        if *confirm != Confirm::Ask {
            return refuse(
                ErrorCode::ConfirmationRequired,
                format!("not confirmed: {text}"),
                "send the request with `confirm`: `yes`",
            );
        }
        self.save_events()?;
        let number = {
            let mut progress = progress.lock();
            progress.questions += 1;
            progress.questions
        };
        store.change(id, |record| {
            let subjects = question.subjects.iter().map(|subject| self.for_client(subject)).collect();
            let asked = Question::new(number, self.for_client(text), question.kind.as_str(), subjects);
            record.operation.question = Some(asked);
            (record.operation.state, record.questions) = (OperationState::Asking, number);
        })?;
        let mut backoff = Backoff::new(TICK, TICK).within(ANSWER_TIMEOUT);
        while let Some(record) = store.get(id)?.filter(|_| !cancelled.is_cancelled()) {
            match record.answer.filter(|(answer, _)| answer.question == number) {
                Some((answer, by)) if answer.yes => {
                    self.add(OperationEvent::new(EventKind::Notice, format!("{text} Confirmed by {by}.")));
                    return Ok(true);
                }
                Some((_, by)) => return refuse(ErrorCode::Declined, format!("{by} has declined: {text}"), ""),
                None if !record.cancelled_by.is_empty() => cancelled.cancel(),
                None if backoff.wait_blocking() => {}
                None => {
                    return refuse(
                        ErrorCode::Declined,
                        format!("nobody has answered in time: {text}"),
                        "send the request again",
                    );
                }
            }
        }
        Ok(false)
    }

    /// Stores the result and the last events, and marks the operation as ended.
    pub fn finish(&self, ended: &Ended) -> Result<(), Failure> {
        let Shared { id, store, progress, cancelled, upload_root, .. } = &*self.0;
        let status = ended.status();
        let result = self.result(ended);
        let refusal = progress.lock().refusal.take();
        let cluster = progress.lock().cluster.take();

        let (state, error) = match (&result, &ended.failure) {
            (Err(failure), _) => (OperationState::Failed, Some(error_of_failure(failure))),
            (_, None) => (OperationState::Succeeded, None),
            _ if cancelled.is_cancelled() => {
                (OperationState::Cancelled, Some(error_of_failure(&cancellation_failure())))
            }
            (_, Some(failure)) => (OperationState::Failed, Some(error_of_failure(refusal.as_ref().unwrap_or(failure)))),
        };
        let error = serde_json::to_string(&error).and_then(|text| serde_json::from_str(&self.for_client(&text)));
        let error: Option<OperationError> = error.map_err(anyhow::Error::from)?;
        if let Some(root) = upload_root {
            fs_err::remove_dir_all(root).ok();
        }
        if store.get(id)?.is_none_or(|record| self.is_displaced(&record)) {
            return Ok(());
        }
        self.save_events()?;
        store.put_result(id, &result.unwrap_or_default())?;
        store.change(id, |record| {
            record.end(state, error.clone());
            record.operation.exit = Some(status.0);
            record.operation.cluster = cluster.clone().or(record.operation.cluster.take());
        })?;
        Ok(store.prune(Timestamp::now())?)
    }

    /// The result as clients get it.
    fn result(&self, ended: &Ended) -> Result<Map<String, Value>, Failure> {
        let too_large = |message: String| {
            Failure::new(message, "use the command line for so much data", ExitStatus::FAILED)
                .because(ErrorCode::ResultTooLarge)
        };
        let mut result = Map::new();
        let Some(text) = &ended.document else { return Ok(result) };
        if text.len() > RESULT_BYTES_MAX {
            return Err(too_large(format!(
                "the work has ended, but its result has more than {} MiB",
                RESULT_BYTES_MAX >> 20
            )));
        }
        let document: Value = serde_json::from_str(&self.for_client(text)).map_err(anyhow::Error::from)?;
        let field = RESULTS.iter().find(|result| result.kinds.contains(&self.0.kind.as_str()));
        result.extend(field.map(|field| (field.field.to_owned(), document)));
        if self.0.returns_files {
            let skipped = |path: &std::path::Path| {
                self.add(OperationEvent::new(
                    EventKind::Warning,
                    format!("{} is left out: a result holds only regular files", path.display()),
                ));
            };
            let files = std::env::current_dir().and_then(|folder| fetched_files(&folder, &skipped));
            result.insert(FILES.to_owned(), serde_json::json!(files.map_err(|error| too_large(chain(&error)))?));
        }
        Ok(result)
    }
}

fn cancellation_failure() -> Failure {
    let hint = "send the request again with a new key to continue";
    Failure::new("the operation was cancelled", hint, ExitStatus::INTERRUPTED).because(ErrorCode::Cancelled)
}
