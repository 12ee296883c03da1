//! Emits the events of a run: immediately to its caller, and in batches to the event log.

use std::sync::Arc;

use muster_api::{EVENT_VERSION, Event, EventBody, OrderingProcess};
use muster_plan::{Plan, Verb};
use muster_stdx::chain;
use muster_store::Store;
use muster_types::{ClusterName, NodeName, Phase, RunId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::compile::redact::Redactor;
use crate::config::EngineConfig;

/// Maximum number of events that wait for the log; when it is reached, the emitter writes them before it continues.
const PENDING_MAX: usize = 1024;

/// Maximum number of warnings that the outcome of a run repeats; the log has all of them.
const WARNINGS_MAX: usize = 100;

/// Emits the events of one run.
pub(crate) struct Emitter {
    run: RunId,
    cluster: ClusterName,
    store: Arc<dyn Store>,
    sender: mpsc::Sender<Event>,
    pub(crate) redactor: Redactor,
    pending: Mutex<Vec<Event>>,
    /// `compute-2: job 7 of anna waits for it`.
    warnings: Mutex<Vec<String>>,
    /// Held while events are written, so that a flush also waits for events that another task is writing.
    writing: tokio::sync::Mutex<()>,
}

impl Emitter {
    pub(crate) fn new(cluster: ClusterName, config: &EngineConfig) -> Self {
        let (store, sender) = (Arc::clone(&config.store), config.events.clone());
        let redactor = config.redactor.clone();
        Self {
            run: run_id(),
            cluster,
            store,
            sender,
            redactor,
            pending: Mutex::default(),
            warnings: Mutex::default(),
            writing: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn run(&self) -> &RunId {
        &self.run
    }

    /// Waits while the receiver is slow; a closed receiver is ignored.
    pub(crate) async fn emit(&self, mut body: EventBody) {
        self.redactor.clean_event(&mut body);
        if let EventBody::Warning { node, message } = &body {
            let mut warnings = self.warnings.lock();
            let words = node.as_ref().map_or_else(|| message.clone(), |node| format!("{node}: {message}"));
            if warnings.len() < WARNINGS_MAX && !warnings.contains(&words) {
                warnings.push(words);
            }
        }
        let event = Event { v: EVENT_VERSION, at: Timestamp::now(), run: self.run.clone(), body };
        // The output of steps is not logged here; the nodes keep it.
        let logged = !matches!(event.body, EventBody::Output { .. });
        let full = logged && {
            let mut pending = self.pending.lock();
            pending.push(event.clone());
            pending.len() >= PENDING_MAX
        };
        if full {
            self.flush().await;
        }
        if self.sender.send(event).await.is_err() {
            tracing::trace!("the events of this run have no receiver");
        }
    }

    /// Logs which process started this run, and its plan.
    pub(crate) async fn ordered(&self, config: &EngineConfig, plan: &str) {
        let holder = &config.holder;
        let by = format!("process {} on {} ({})", holder.pid, holder.host, holder.command);
        let process = Some(OrderingProcess { pid: holder.pid, command: holder.command.clone() });
        self.emit(EventBody::Ordered { by, plan: plan.to_owned(), process }).await;
    }

    /// Logs the planned action of each node that is changed.
    pub(crate) async fn decided(&self, plan: &Plan) {
        for action in plan.actions().iter().filter(|action| action.verb != Verb::Keep) {
            let body = EventBody::Decided {
                node: action.node.clone(),
                verb: action.verb.as_str().to_owned(),
                reason: action.reason.clone(),
                machine: action.machine.clone(),
            };
            self.emit(body).await;
        }
    }

    pub(crate) async fn phase(&self, node: &NodeName, phase: Phase, waiting_for: &str, reason: &str) {
        let body = EventBody::Phase {
            node: node.clone(),
            phase,
            waiting_for: waiting_for.to_owned(),
            reason: reason.to_owned(),
        };
        self.emit(body).await;
    }

    pub(crate) async fn warn(&self, node: Option<&NodeName>, message: impl Into<String>) {
        self.emit(EventBody::Warning { node: node.cloned(), message: message.into() }).await;
    }

    /// The warnings so far.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.warnings.lock().clone()
    }

    /// Returns when all earlier events are in the log. If the log cannot be written, this is reported and the run continues.
    pub(crate) async fn flush(&self) {
        let _writing = self.writing.lock().await;
        self.write().await;
    }

    /// The same, unless another task is writing. For callers that must not wait because the writing task may depend on them.
    pub(crate) async fn flush_if_idle(&self) {
        if let Ok(_writing) = self.writing.try_lock() {
            self.write().await;
        }
    }

    async fn write(&self) {
        let pending = std::mem::take(&mut *self.pending.lock());
        if pending.is_empty() {
            return;
        }
        if let Err(error) = self.store.append_events(&self.cluster, &pending).await {
            tracing::warn!(cluster = %self.cluster, error = chain(&error), "cannot write events to the log");
        }
    }
}

/// Returns a unique id that sorts by time.
fn run_id() -> RunId {
    RunId::new(format!("{}-{:08x}", Timestamp::now().strftime("%Y%m%dT%H%M%S"), rand::random::<u32>()))
}
