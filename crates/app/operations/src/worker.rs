//! Sets up a worker on this machine, and runs it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::report::Reporter;
use muster_app::units::duration;
use muster_cluster::context::Context;
use muster_executor::{Engine, Settings};
use muster_queue_port::WorkSource;
use muster_stdx::{OnError, Supervisor};
use muster_sys::accounts::Database;
use muster_sys::cgroup::Cgroups;
use muster_sys::session::UserIds;
use muster_sys::watchdog::Guarded;
use muster_task::{Attach, QueueName, Resources};
use muster_types::ByteSize;
use muster_worker::{Config, Notice, Stops, Worker};
use tokio::io::AsyncReadExt as _;
use tokio::signal::unix::{SignalKind, signal};

const GPUS_MAX: u32 = 1024;

/// Variables of the worker's environment that tasks must not see.
pub fn secret_variables() -> Vec<&'static str> {
    [vec!["BROKER", "RESULT_BACKEND", "MUSTER_TOKEN"], muster_cluster::store::backend::credential_variables()].concat()
}

/// What is not given is taken from this machine.
pub struct WorkerRequest {
    pub name: Option<String>,
    /// In thousandths of a CPU.
    pub cpus: Option<u64>,
    pub memory: Option<ByteSize>,
    pub gpus: Option<u32>,
    pub resources: Vec<(String, u64)>,
    pub labels: Vec<(String, String)>,
    /// Empty: all.
    pub queues: Vec<QueueName>,
    pub timeout: Option<Duration>,
    /// The account of the tasks that run outside of containers.
    pub user: Option<String>,
    /// The connection to the watchdog that has started this process.
    pub guarded: Guarded,
}

/// The account as which a worker of root starts the programs of tasks.
struct TaskAccount {
    ids: UserIds,
    variables: [(String, String); 3],
}

impl TaskAccount {
    fn find(name: &str) -> Result<Self, Failure> {
        if !nix::unistd::geteuid().is_root() {
            return Err(Failure::usage("only root can run tasks as another account", "leave out `--user`"));
        }
        let database = Database::system();
        let Some(user) = database.user(name)? else {
            return Err(Failure::usage(format!("there is no account `{name}`"), "`getent passwd` lists the accounts"));
        };
        let ids = UserIds { uid: user.uid, gid: user.gid, groups: database.groups_of(&user)? };
        let variables = [("HOME", user.home), ("USER", user.name.clone()), ("LOGNAME", user.name)];
        Ok(Self { ids, variables: variables.map(|(name, value)| (name.to_owned(), value)) })
    }
}

/// Runs tasks until a signal or the timeout stops it.
pub async fn run(
    request: WorkerRequest,
    source: Arc<dyn WorkSource>,
    context: &Context,
) -> Result<ExitStatus, Failure> {
    let account = request.user.as_deref().map(TaskAccount::find).transpose()?;
    let containers = containers(&*context.reporter).await?;
    let total = total(&request)?;
    let hello = Attach {
        name: request.name.map_or_else(host_name, Ok)?,
        total,
        labels: request.labels.into_iter().collect(),
        queues: request.queues,
        containers: containers.is_some(),
        ..Attach::default()
    };
    announce(&hello, &*context.reporter);
    let stops = Stops::default();
    let supervisor = Supervisor::new();
    supervisor.spawn("signals", OnError::Log, stop_at_signals(stops.clone(), Arc::clone(&context.reporter)));
    let Guarded { guard, deadline } = request.guarded;
    supervisor.spawn("the guard", OnError::Log, quit_without_guard(guard, stops.clone()));
    if let Some(timeout) = request.timeout {
        let drain = stops.drain.clone();
        supervisor.spawn("the worker's time", OnError::Log, async move {
            tokio::time::sleep(timeout).await;
            drain.cancel();
            Ok::<(), std::convert::Infallible>(())
        });
    }
    let reporter = Arc::clone(&context.reporter);
    let secret = secret_variables();
    let inherited = std::env::vars().filter(|(name, _)| !secret.contains(&name.as_str()));
    let environment = inherited.chain(account.iter().flat_map(|account| account.variables.clone())).collect();
    let config = Config {
        hello,
        environment,
        containers,
        user: account.map(|account| account.ids),
        lease: Arc::new(move |since_boot| deadline.set(since_boot)),
        tell: Arc::new(move |notice| report(&*reporter, &notice)),
    };
    let result = Worker::new(config, source).run(stops).await;
    supervisor.shutdown(Duration::ZERO).await;
    result.map_err(|error| {
        let hint = "check the error of the queue, and whether it runs the same version of muster";
        let error = anyhow::Error::from(error);
        let is_forbidden = error.chain().any(|cause| {
            matches!(cause.downcast_ref(), Some(muster_transport::TransportError::Refused { status: 403, .. }))
        });
        Failure::of(error, hint, if is_forbidden { ExitStatus::NO_PERMISSION } else { ExitStatus::FAILED })
    })?;
    Ok(ExitStatus::DONE)
}

/// Returns the container engine, if there is one, after removing containers that killed workers have left.
pub async fn containers(reporter: &dyn Reporter) -> Result<Option<Engine>, Failure> {
    let found = Engine::find(Settings::of_this_process()).await.map_err(anyhow::Error::from)?;
    let Some(engine) = found else { return Ok(None) };
    match muster_executor::sweep(&engine).await {
        Ok(0) => {}
        Ok(count) => reporter.notice(&format!("Removed {count} containers left by a killed worker")),
        Err(error) => {
            reporter
                .notice(&format!("Cannot remove containers left by killed workers: {}", muster_stdx::chain(&error)));
        }
    }
    Ok(Some(engine))
}

fn announce(hello: &Attach, reporter: &dyn Reporter) {
    let Resources { cpu_milli, memory_bytes, gpus, custom } = &hello.total;
    let mut has = vec![format!("{} CPUs", cpu_milli / 1000), ByteSize(*memory_bytes).to_string()];
    has.extend((*gpus > 0).then(|| format!("{gpus} GPUs")));
    has.extend(custom.iter().map(|(name, amount)| format!("{amount} {name}")));
    let containers =
        if hello.containers { "with containers" } else { "without containers: neither Docker nor Podman is running" };
    reporter.notice(&format!("Worker {}: {}, {containers}", hello.name, has.join(", ")));
    if Cgroups::detect("worker").is_ok_and(|cgroups| cgroups.can_limit() && !cgroups.can_limit_swap()) {
        reporter.warning("tasks can exceed their `--memory` by swapping; boot with swapaccount=1");
    }
}

fn report(reporter: &dyn Reporter, notice: &Notice) {
    reporter.notice(&match notice {
        Notice::NoMemoryLimit => {
            return reporter.warning(
                "`--memory` of tasks is not enforced outside containers, since this worker has no cgroup for it; start it \
                 in a log-in of systemd, in a unit with Delegate=yes, or as root",
            );
        }
        Notice::NoQueue { error } => format!("Waiting for the queue: {error}"),
        Notice::Attached { worker, .. } => format!("Ready for tasks, as worker {worker} of the queue"),
        Notice::NotHeard { error } => format!("The queue does not answer; running tasks continue for now: {error}"),
        Notice::HeardAgain => "The queue answers again".to_owned(),
        Notice::LeaseLost => {
            "Connection to the queue lost for too long: stopping all tasks, because other workers may start them"
                .to_owned()
        }
        Notice::Draining { running: 0, .. } => "Stopping".to_owned(),
        Notice::Draining { running, longest } => {
            let tasks = if *running == 1 { "the running task has" } else { "the running tasks have" };
            let longest = duration(longest.as_millis());
            format!(
                "Stopping when {tasks} finished ({running}, started up to {longest} ago); press Ctrl-C or send SIGTERM again to kill them now"
            )
        }
    });
}

/// Stops if the watchdog has died, because nothing would clean up after this process.
async fn quit_without_guard(guard: std::os::fd::OwnedFd, stops: Stops) -> std::io::Result<()> {
    let mut guard = tokio::net::unix::pipe::Receiver::from_owned_fd(guard)?;
    // The watchdog never writes to the pipe: reading ends when it dies.
    guard.read_to_end(&mut Vec::new()).await?;
    stops.quit.cancel();
    Ok(())
}

fn total(request: &WorkerRequest) -> Result<Resources, Failure> {
    let cpus = std::thread::available_parallelism().map_or(1, |count| count.get() as u64);
    let memory_bytes = match request.memory {
        Some(ByteSize(bytes)) => bytes,
        None => memory()? / 10 * 9,
    };
    Ok(Resources {
        cpu_milli: request.cpus.unwrap_or(cpus * 1000),
        memory_bytes,
        gpus: request.gpus.unwrap_or_else(gpus),
        custom: request.resources.iter().cloned().collect::<BTreeMap<_, _>>(),
    })
}

fn memory() -> Result<u64, Failure> {
    let text = fs_err::read_to_string("/proc/meminfo")?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kibibytes = line.and_then(|line| line.trim().strip_suffix(" kB")).and_then(|number| number.parse::<u64>().ok());
    kibibytes.map(|number| number * 1024).ok_or_else(|| {
        Failure::new(
            "/proc/meminfo does not contain the amount of memory",
            "give it as an option: `--memory 16G`",
            ExitStatus::FAILED,
        )
    })
}

/// Counts the devices `/dev/nvidia0`, `/dev/nvidia1` and so on.
fn gpus() -> u32 {
    (0..GPUS_MAX)
        .take_while(|number| std::path::Path::new(&format!("/dev/nvidia{number}")).exists())
        .count()
        .try_into()
        .unwrap_or(0)
}

fn host_name() -> Result<String, Failure> {
    let name = nix::unistd::gethostname().map_err(std::io::Error::from)?;
    Ok(name.to_string_lossy().into_owned())
}

async fn stop_at_signals(stops: Stops, reporter: Arc<dyn Reporter>) -> std::io::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut drain = signal(SignalKind::user_defined1())?;
    while !stops.quit.is_cancelled() {
        tokio::select! {
            // Signals that arrive at the same time count as one.
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = drain.recv() => {
                stops.drain.cancel();
                continue;
            }
        }
        // `--timeout` may have started the draining before the first signal.
        if stops.drain.is_cancelled() {
            reporter.notice("Killing the running tasks");
            stops.quit.cancel();
        }
        stops.drain.cancel();
    }
    Ok(())
}
