//! The part of the agent that runs a worker of the task queue on this node for as long as a controller needs it.
//!
//! The node may be unable to reach the controller, and should not store credentials for it. So the controller connects to
//! the agent instead: the worker connects to a socket of the agent, which passes each connection on to a request from the
//! controller. The other end of that request is the task queue.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use hyper_util::rt::TokioIo;
use muster_api::{NO_QUEUE, NodeFacts, StatusReply, WorkerState};
use muster_program::{Process, exit_code};
use muster_stdx::{OnError, chain};
use muster_sys::session::{Session, SessionError};
use muster_types::GroupName;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OnceCell, watch};
use tokio::time::timeout;

use crate::apply::Applier;
use crate::exec::Account;
use crate::node::Node;
use crate::parts::{Parts, StatusPart, When};
use crate::routes::reply::Refusal;
use crate::routes::request::{generation, switched, upgrade};

/// The running program itself, even if its file has been replaced since.
const PROGRAM: &str = "/proc/self/exe";
const PROTOCOL: &str = "muster-worker";
const FOLDER: &str = "run/muster";
/// While this file exists, no worker is started, because the node is about to leave. Written when the node is drained.
const OFF: &str = "worker.off";
const PID: &str = "worker.pid";
const SOCKET: &str = "worker.sock";
/// Time limit for answering a request of the controller, whatever the worker does.
const ANSWER: Duration = Duration::from_secs(10);
/// If no controller has asked for the worker for this long, it stops after its current tasks.
const STOP_WITHOUT_CONTROLLER_AFTER: Duration = Duration::from_mins(5);
/// How often a worker is checked that was started before this agent, and so is not a child of this process.
const POLL: Duration = Duration::from_millis(200);

/// The kind of worker that the controller needs.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    group: GroupName,
    /// Names separated by commas; empty means all queues.
    #[serde(default)]
    queues: String,
}

#[derive(Debug, thiserror::Error)]
enum WorkerError {
    #[error("the node is being drained")]
    Drained,
    #[error("cannot start the node's worker")]
    Start(#[source] SessionError),
    #[error("cannot write the files of the node's worker")]
    Files(#[from] io::Error),
}

struct Worker {
    node: Arc<Node>,
    applier: Applier,
    folder: PathBuf,
    listener: OnceCell<UnixListener>,
    wanted: watch::Sender<Option<Wanted>>,
    state: Mutex<WorkerState>,
}

pub(crate) fn add(parts: &mut Parts, applier: &Applier) {
    let worker = Arc::new(Worker {
        node: Arc::clone(&parts.node),
        applier: applier.clone(),
        folder: parts.node.root.join(FOLDER),
        listener: OnceCell::new(),
        wanted: watch::Sender::new(None),
        state: Mutex::new(WorkerState::Off),
    });
    worker.replace_inherited();
    parts.status(Arc::clone(&worker));
    parts.routes(When::Enrolled, worker).post("/worker", connect);
}

/// Makes sure that the node's worker runs, and connects the caller to it. 204 means that it needs no connection now; try
/// again.
async fn connect(
    State(worker): State<Arc<Worker>>,
    query: Result<Query<Wanted>, QueryRejection>,
    mut request: Request,
) -> Result<Response, Refusal> {
    let Query(wanted) =
        query.map_err(|error| Refusal::new(StatusCode::BAD_REQUEST, "bad_request", error.to_string()))?;
    let upgrade = upgrade(&mut request, PROTOCOL)?;
    if let Some(generation) = generation(request.headers())? {
        worker.applier.check(generation).map_err(|refused| Refusal::from(&refused))?;
    }
    let connection = worker.connection(wanted).await.map_err(|error| {
        let drained = matches!(error, WorkerError::Drained);
        let status = if drained { StatusCode::CONFLICT } else { StatusCode::INTERNAL_SERVER_ERROR };
        Refusal::new(status, if drained { "drained" } else { "worker" }, chain(&error))
    })?;
    let Some(mut connection) = connection else { return Ok(StatusCode::NO_CONTENT.into_response()) };
    let work = async move {
        let mut stream = TokioIo::new(upgrade.await.map_err(|error| chain(&error))?);
        // Either side may disconnect at any time and will then connect again.
        tokio::io::copy_bidirectional(&mut stream, &mut connection).await.ok();
        Ok::<(), String>(())
    };
    worker.node.supervisor.spawn("a worker's connection", OnError::Log, Box::pin(work));
    Ok(switched(PROTOCOL))
}

#[async_trait]
impl StatusPart for Arc<Worker> {
    async fn fill(&self, status: &mut StatusReply, _: bool) {
        status.parts.insert(WorkerState::PART.to_owned(), serde_json::json!(*self.state.lock()));
    }
}

impl Worker {
    /// A worker outlasts a restart of the agent. It finishes its tasks before another one starts, since both would use all
    /// resources of the node, and a drain waits for only one.
    fn replace_inherited(self: &Arc<Self>) {
        let recorded = fs_err::read_to_string(self.folder.join(PID)).ok().and_then(|text| text.parse().ok());
        let Some(process) = recorded.map(Pid::from_raw) else { return };
        *self.state.lock() = WorkerState::Running;

        let worker = Arc::clone(self);
        self.node.supervisor.spawn("inherited task worker", OnError::Log, async move {
            if worker.runs_as(process) {
                // It may just have ended.
                kill(process, Signal::SIGUSR1).ok();
            }
            while worker.runs_as(process) {
                tokio::time::sleep(POLL).await;
            }
            let removed = remove(&worker.folder.join(PID));
            *worker.state.lock() = WorkerState::Off;
            removed
        });
    }

    /// Another program may have got the id since it was recorded.
    fn runs_as(&self, process: Pid) -> bool {
        let socket = self.folder.join(SOCKET);
        let arguments = fs_err::read(format!("/proc/{process}/cmdline")).unwrap_or_default();
        arguments.split(|byte| *byte == 0).any(|argument| argument == socket.as_os_str().as_bytes())
    }

    /// Makes sure that the worker runs, and waits for a connection from it. `None`: it does not need one now.
    async fn connection(self: &Arc<Self>, wanted: Wanted) -> Result<Option<UnixStream>, WorkerError> {
        let is_off = self.folder.join(OFF).exists();
        // A draining worker still has to report the results of its tasks.
        if is_off && *self.state.lock() != WorkerState::Running {
            return Err(WorkerError::Drained);
        }
        let listener = self.listener.get_or_try_init(async || self.listen()).await?;
        self.wanted.send_replace(Some(wanted.clone()));
        if !is_off && wanted.queues != NO_QUEUE {
            self.start(wanted)?;
        }
        match timeout(ANSWER, listener.accept()).await {
            Ok(accepted) => Ok(Some(accepted?.0)),
            Err(_) => Ok(None),
        }
    }

    fn listen(&self) -> io::Result<UnixListener> {
        muster_stdx::create_private_dir(&self.folder)?;
        let path = self.folder.join(SOCKET);
        remove(&path)?;
        let listener = UnixListener::bind(&path)?;
        // Anyone who can connect to this socket can take tasks and report their results.
        let owner_only = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        fs_err::set_permissions(&path, owner_only)?;
        Ok(listener)
    }

    fn start(self: &Arc<Self>, wanted: Wanted) -> Result<(), WorkerError> {
        let mut state = self.state.lock();
        if *state == WorkerState::Running {
            return Ok(());
        }

        // This state remains if the process cannot be started.
        *state = WorkerState::Failed;
        let facts = self.node.facts.current();
        let process = Process::start(Session::default(), self.command(&wanted, &facts)).map_err(WorkerError::Start)?;
        fs_err::write(self.folder.join(PID), process.id().to_string())?;
        *state = WorkerState::Running;
        let worker = Arc::clone(self);
        self.node.supervisor.spawn(
            "task worker",
            OnError::Log,
            async move { worker.watch(process, wanted, facts).await },
        );
        Ok(())
    }

    /// The worker may use the resources of the node. Labels let tasks select the group or node on which they run.
    fn command(&self, wanted: &Wanted, facts: &NodeFacts) -> Command {
        let name = &self.node.name;
        let mut command = Command::new(PROGRAM);
        command.env_clear().envs(Account::own().environment()).stdin(Stdio::null());
        command.arg("worker").arg("--socket").arg(self.folder.join(SOCKET)).arg("--name").arg(name.as_str());
        command.arg(format!("--cpus={}", facts.cpus.max(1)));
        command.arg(format!("--memory={}", facts.memory_bytes / 10 * 9));
        command.arg(format!("--label=group={}", wanted.group)).arg(format!("--label=node={name}"));
        let queues = wanted.queues.split(',').filter(|queue| !queue.is_empty());
        command.args(queues.map(|queue| format!("--queue={queue}")));
        command
    }

    /// Waits until the worker has ended. Stops it if it is no longer needed, or if a different one is needed.
    async fn watch(&self, process: Process, running: Wanted, facts: NodeFacts) -> io::Result<()> {
        let mut wanted = self.wanted.subscribe();
        let mut is_ending = false;
        let end = loop {
            tokio::select! {
                end = process.ended() => break end,
                // Cancelling this branch loses nothing: the value is read below, and each request renews it.
                change = timeout(STOP_WITHOUT_CONTROLLER_AFTER, wanted.changed()), if !is_ending => {
                    let is_resized = self.node.facts.current() != facts;
                    if change.is_err() || is_resized || wanted.borrow().as_ref() != Some(&running) {
                        is_ending = true;
                        process.signal(libc::SIGUSR1);
                    }
                }
            }
        };
        remove(&self.folder.join(PID))?;
        let code = end.map(exit_code);
        *self.state.lock() = if is_ending || matches!(code, Ok(0)) { WorkerState::Off } else { WorkerState::Failed };
        match code? {
            0 => tracing::info!("the task worker has ended"),
            code => tracing::warn!(code, "the task worker has failed; it is restarted at the next request"),
        }
        Ok(())
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs_err::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
