//! Runs the supervisor of a local cluster, called `supervisor` in `ps`: a daemon in its own network namespace that answers
//! requests on its socket.

use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use muster_stdx::{FileLock, LockMode, OnError, Supervisor, chain};
use muster_sys::cgroup::Cgroups;
use muster_sys::process;
use nix::sched::CloneFlags;
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};

use crate::driver::MachineType;
use crate::host::cgroups::{Placement, STOP_SIGNAL, enter_scope};
use crate::layout::Layout;
use crate::network::Switch;
use crate::network::dialer::make;
use crate::network::uplink::{Connected, Uplink};
use crate::protocol::{Identity, Kind, Reply, Request};
use crate::record;
use crate::settings::Subnet;
use crate::supervisor::{NodeEnvironment, NodeSupervisor, OWN_GROUP, remove_traces};
use crate::wire::{bind, receive, send};

/// The line on the supervisor's standard output that tells the starter that it is listening.
pub(crate) const READY_LINE: &str = "ready";
/// An unprivileged user's supervisor first prints this line: its ids must be mapped from outside. A line on its input
/// confirms that.
pub(crate) const UNMAPPED_LINE: &str = "unmapped";

/// The arguments of the hidden command `supervisor`, and the kinds of machines that it runs.
#[derive(Debug, Clone)]
pub struct SupervisorOptions {
    pub scope: String,
    pub data_dir: PathBuf,
    pub runtime_dir: PathBuf,
    pub subnet: String,
    /// Whether nodes have outbound network access.
    pub uplink: bool,
    pub types: &'static [MachineType],
}

/// Runs until the last machine is removed and a client requests the shutdown, or a signal has stopped all machines. Must be
/// called on the main thread of a process with one thread, because nodes are killed when the thread that started them
/// exits.
pub fn run(options: &SupervisorOptions) -> io::Result<()> {
    // Detaches from the terminal, so that a Ctrl-C there does not reach nodes. Fails only for a group leader, which the
    // provider does not start.
    nix::unistd::setsid().ok();
    nix::unistd::chdir("/")?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    muster_sys::capability::close_on_exec_from(3)?;
    let layout = Layout::new(&options.scope, &options.data_dir, &options.runtime_dir);
    let placement = enter_scope(&layout)?;
    if !nix::unistd::geteuid().is_root() {
        // The process that connects the network must be outside of the new namespaces.
        let uplink = options.uplink.then(|| Uplink::prepare(&layout)).transpose()?;
        enter_user_namespace()?;
        return run_as_root(options, layout, uplink, &placement);
    }
    run_as_root(options, layout, None, &placement)
}

/// Runs with the rights to create everything that belongs to a cluster.
fn run_as_root(
    options: &SupervisorOptions,
    layout: Layout,
    uplink: Option<Uplink>,
    placement: &Placement,
) -> io::Result<()> {
    let Some(_lock) = take_lock(&layout)? else {
        // Another supervisor was started first, and serves this starter, too.
        return announce(READY_LINE);
    };
    let subnet = Subnet::parse(&options.subnet)
        .ok_or_else(|| io::Error::other(format!("`{}` is not a private network", options.subnet)))?;
    remove_traces(&layout)?;
    record::remove_left_overs(&layout)?;
    fs_err::create_dir_all(layout.machines())?;
    let cgroups = if placement.has_cgroups { Cgroups::detect_all(&layout.name)? } else { Cgroups::none(&layout.name) };
    if let Some(kept) = cgroups.kept() {
        fs_err::write(layout.cgroups(), kept)?;
    }
    cgroups.create(OWN_GROUP)?;
    // Otherwise hundreds of busy nodes could delay their own shutdown.
    cgroups.prefer(OWN_GROUP)?;
    cgroups.add(OWN_GROUP, std::process::id())?;
    let uplink = match uplink {
        None => options.uplink.then(|| Uplink::prepare(&layout)).transpose()?,
        uplink => uplink,
    };
    nix::sched::unshare(CloneFlags::CLONE_NEWNET)?;
    let uplink = uplink.map(|uplink| uplink.connect(subnet)).transpose()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(4).build()?;
    runtime.block_on(serve(options, layout, subnet, uplink, cgroups))
}

/// `None` if another supervisor has the lock. Clients share it for a moment, to see whether one runs.
fn take_lock(layout: &Layout) -> io::Result<Option<FileLock>> {
    let attempt = |mode| {
        let file =
            fs_err::OpenOptions::new().create(true).truncate(false).read(true).write(true).open(layout.lock())?;
        io::Result::Ok(FileLock::try_acquire(file, mode).ok().flatten())
    };
    loop {
        let lock = attempt(LockMode::Exclusive)?;
        if lock.is_some() || attempt(LockMode::Shared)?.is_none() {
            return Ok(lock);
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// An unprivileged user's supervisor becomes root of a user namespace, in which all other namespaces are created, also those of
/// its nodes.
fn enter_user_namespace() -> io::Result<()> {
    nix::sched::unshare(CloneFlags::CLONE_NEWUSER)?;
    announce(UNMAPPED_LINE)?;
    if io::stdin().read_line(&mut String::new())? == 0 {
        return Err(io::Error::other("cannot map the ids of nodes"));
    }
    Ok(())
}

fn announce(line: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    writeln!(stdout, "{line}")?;
    stdout.flush()
}

async fn serve(
    options: &SupervisorOptions,
    layout: Layout,
    subnet: Subnet,
    uplink: Option<Connected>,
    cgroups: Cgroups,
) -> io::Result<()> {
    let tasks = Supervisor::new();
    options.types.iter().try_for_each(|known| (known.prepare)(&layout))?;
    let switch = Switch::build(subnet, &tasks).await.map_err(|error| io::Error::other(chain(&error)))?;
    let environment = NodeEnvironment {
        program: std::env::current_exe()?,
        prefix: subnet.prefix(),
        gateway: uplink.is_some().then(|| subnet.address(1)),
        resolvers: uplink.as_ref().map(|uplink| uplink.resolvers.clone()).unwrap_or_default(),
        // Each node uses a few files of this process.
        open_files: process::limit_open_files(None)?,
        cgroups,
        switch,
    };
    let routes = environment.switch.router.is_some();
    let supervisor =
        NodeSupervisor::new(options.scope.clone(), layout.clone(), subnet, environment, options.types, &tasks)?;
    let listener = muster_stdx::create_in_private_dir(&layout.runtime, || listen(&layout.socket()))?;
    let (mut terminate, mut stop) = (signal(SignalKind::terminate())?, signal(SignalKind::from_raw(STOP_SIGNAL))?);
    write_identity(&layout, routes)?;
    announce(READY_LINE)?;
    // The reader is gone; later output must not fail.
    let nowhere = fs_err::OpenOptions::new().write(true).open("/dev/null")?;
    nix::unistd::dup2_stdout(nowhere.file())?;
    let token = tasks.token();
    loop {
        tokio::select! {
            // Cancelling accept loses nothing: the client stays in the backlog.
            accepted = listener.accept() => {
                let (stream, _) = accepted?;
                let supervisor = Arc::clone(&supervisor);
                let tasks_of_connection = tasks.clone();
                tasks.spawn("connection", OnError::Log, async move {
                    answer(stream, supervisor, tasks_of_connection).await
                });
            }
            // All replies have been sent; the process exits.
            () = token.cancelled() => break,
            // Signals are kept until they are received.
            _ = terminate.recv() => break,
            _ = stop.recv() => break,
        }
    }
    // No client may start a machine again.
    drop(listener);
    if !token.is_cancelled() {
        supervisor.stop_all().await;
    }
    tasks.shutdown(Duration::from_secs(2)).await;
    Ok(())
}

fn listen(path: &Path) -> io::Result<UnixListener> {
    match fs_err::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        result => result?,
    }
    let listener = bind(path)
        .map_err(|error| io::Error::new(error.kind(), format!("cannot listen at {}: {error}", path.display())))?;
    fs_err::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

fn write_identity(layout: &Layout, routes: bool) -> io::Result<()> {
    let pid = std::process::id();
    let identity = Identity {
        pid,
        start_ticks: process::start_ticks(pid)?,
        boot_id: process::boot_id()?,
        routes,
        program: crate::protocol::Program::this(),
    };
    record::write_json(&layout.identity(), &identity)
}

/// Handles one request with one reply.
async fn answer(stream: UnixStream, supervisor: Arc<NodeSupervisor>, tasks: Supervisor) -> io::Result<()> {
    if stream.peer_cred()?.uid() != nix::unistd::geteuid().as_raw() {
        return Err(io::Error::other("a client of another user was rejected"));
    }
    let Some((request, files)) = receive::<Request>(&stream).await? else { return Ok(()) };
    let (kind, request) = match request {
        Request::Vms(request) => (Kind::Vm, *request),
        request => (Kind::Sandbox, request),
    };
    let shutdown = matches!(request, Request::Shutdown);
    let result = match request {
        Request::Socket(wanted) => match make(wanted) {
            Ok(socket) => return send(&stream, &Reply::Done, &[socket.as_fd()]).await,
            Err(error) => Err(error),
        },
        Request::List => Ok(supervisor.list(kind).await),
        Request::Create(request) => supervisor.create(&request),
        Request::Published => Ok(supervisor.published(kind)),
        Request::Publish(wanted) => supervisor.publish(kind, wanted, files),
        Request::Machine { verb, id } => supervisor.execute(verb, &id).await,
        Request::PowerOff(ids) => supervisor.power_off(&ids),
        Request::Resize { id, size, tags } => supervisor.resize(&id, size, tags).await,
        Request::Snapshot { id, action, name } => supervisor.snapshot(&id, action, &name).await,
        Request::Disk { id, name, size } => supervisor.disk(&id, &name, size).await,
        Request::Vms(_) => Err(io::ErrorKind::InvalidData.into()),
        Request::Changed { seen } => Ok(Reply::Changed(supervisor.changed(seen).await)),
        Request::Shutdown => Ok(if supervisor.is_empty() { Reply::Done } else { Reply::Busy }),
    };
    let reply = result.unwrap_or_else(|error| Reply::Failed { message: error.to_string(), hint: String::new() });
    let ends = shutdown && matches!(reply, Reply::Done);
    if ends {
        // Removed before the reply, so that a client that reads it finds no leftovers.
        for file in [supervisor.layout.socket(), supervisor.layout.identity()] {
            match fs_err::remove_file(file) {
                // The user has deleted the cluster's folder.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => result?,
            }
        }
    }
    send(&stream, &reply, &[]).await?;
    if ends {
        tasks.token().cancel();
    }
    Ok(())
}
