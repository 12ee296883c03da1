//! The first code that runs in a node: builds its root, configures its network, and stays as PID 1 or executes systemd.

use std::io::{self, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use muster_provider::{AgentStart, HostFolder, Size};
use muster_stdx::{Supervisor, chain};
use muster_supervisor::network;
use muster_supervisor::protocol::Init;
use muster_sys::{mount, process};
use muster_types::Redacted;
use nix::sched::CloneFlags;
use serde::{Deserialize, Serialize};

use crate::node::shared_folders::SharedFolder;
use crate::node::{resize, root, systemd};

/// The file descriptor for the report to the supervisor: one line, see `Report`.
pub(crate) const REPORT_FILE: i32 = 3;

/// The configuration of a node's start; read as JSON from standard input.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeStart {
    pub(crate) hostname: String,
    /// Where the root is assembled, in this node's own mount namespace.
    pub(crate) root: PathBuf,
    pub(crate) init: Init,
    /// The top layer first.
    pub(crate) lower: Vec<PathBuf>,
    pub(crate) upper: PathBuf,
    pub(crate) work: PathBuf,
    /// Bind-mounted read-only at the same path.
    pub(crate) binds: Vec<PathBuf>,
    pub(crate) shared: Vec<SharedFolder>,
    pub(crate) host_folders: Vec<HostFolder>,
    pub(crate) hosts: PathBuf,
    /// The FIFO through which a node with systemd reports that it is ready.
    pub(crate) ready: PathBuf,
    pub(crate) address: Ipv4Addr,
    pub(crate) prefix: u8,
    /// The gateway to other nodes, if the switch routes.
    #[serde(default)]
    pub(crate) router: Option<Ipv4Addr>,
    /// The gateway to other networks.
    pub(crate) gateway: Option<Ipv4Addr>,
    pub(crate) size: Size,
    /// The soft limit of open files for its processes.
    #[serde(default)]
    pub(crate) open_files: Option<u64>,
    pub(crate) user_data: Redacted<String>,
    pub(crate) rebooted_from_inside: bool,
}

/// What a starting node reports to the supervisor.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Report {
    Ready,
    Failed(String),
}

/// The agent's start in a node of this size. `ready` receives the report that it listens; without a file, that was already
/// reported since the node started.
pub(crate) fn sandbox_start(user_data: Redacted<String>, size: Size, ready: io::Result<Option<OwnedFd>>) -> AgentStart {
    AgentStart {
        limits: Box::new(move || resize::changed_size().unwrap_or_else(|| size.clone())),
        // The supervisor does.
        reports_memory_kills: false,
        ready: Some(Box::new(|| ready?.map_or(Ok(()), |file| report(file, &Report::Ready)))),
        ..AgentStart::new(user_data)
    }
}

fn report(file: OwnedFd, report: &Report) -> io::Result<()> {
    let mut line = serde_json::to_vec(report).map_err(io::Error::other)?;
    line.push(b'\n');
    std::fs::File::from(file).write_all(&line)
}

/// Runs as PID 1 of new namespaces until the node stops; returns the exit code. `agent` runs in a child process, and is
/// restarted whenever it exits. The calling process must have only one thread.
pub fn run(mut agent: impl FnMut(AgentStart) -> i32) -> io::Result<i32> {
    let report_file = muster_sys::spawn::inherited(REPORT_FILE)?;
    let prepared = prepare();
    // On success systemd replaces this process, and the report is closed without a line.
    let prepared = match prepared {
        Ok(start) if start.init == Init::Systemd => systemd::execute().map(|never| match never {}),
        prepared => prepared,
    };
    let start = match prepared {
        Ok(start) => start,
        Err(error) => {
            report(report_file, &Report::Failed(chain(&error)))?;
            return Err(io::Error::other(error));
        }
    };
    let boot_id = new_boot_id()?;
    muster_sys::init::run(|| {
        agent(AgentStart {
            boot_id: Some(boot_id.clone()),
            rebooted_from_inside: start.rebooted_from_inside,
            ..sandbox_start(start.user_data.clone(), start.size.clone(), report_file.try_clone().map(Some))
        })
    })
}

pub(crate) fn new_boot_id() -> io::Result<String> {
    Ok(fs_err::read_to_string("/proc/sys/kernel/random/uuid")?.trim().to_owned())
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeError {
    #[error("cannot read the node's start-up configuration")]
    Read(#[source] io::Error),
    #[error("cannot {operation}")]
    System {
        operation: &'static str,
        #[source]
        source: io::Error,
    },
    #[error("its image has no systemd; give the group `local: {{ init: agent }}`, or use an image that has it")]
    NoSystemd,
    #[error("cannot build the node's root")]
    Mount(#[source] mount::MountError),
    #[error("cannot configure the node's network")]
    Network(#[source] network::NetworkError),
}

impl From<mount::MountError> for NodeError {
    fn from(error: mount::MountError) -> Self {
        Self::Mount(error)
    }
}

pub(crate) fn system<E: Into<io::Error>>(operation: &'static str) -> impl FnOnce(E) -> NodeError {
    move |source| NodeError::System { operation, source: source.into() }
}

fn prepare() -> Result<NodeStart, NodeError> {
    let mut text = Vec::new();
    // The supervisor writes once this process is in its cgroup and connected to the network; end of file without a line means
    // that the supervisor is gone.
    io::stdin().read_to_end(&mut text).map_err(NodeError::Read)?;
    let start: NodeStart = serde_json::from_slice(&text).map_err(|error| NodeError::Read(error.into()))?;
    if start.open_files.is_some() {
        process::limit_open_files(start.open_files).map_err(system("limit open files"))?;
    }
    nix::sched::unshare(CloneFlags::CLONE_NEWCGROUP).map_err(system("enter a cgroup namespace"))?;
    nix::unistd::sethostname(&start.hostname).map_err(system("set the host name"))?;
    root::build(&start)?;
    systemd::mount_program(&start.root)?;
    if start.init == Init::Systemd {
        systemd::prepare_root(&start)?;
    }
    mount::pivot(&start.root)?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    // Only after the root was entered: a link in the node's own tree must not lead out of it.
    fs_err::write("/etc/hostname", format!("{}\n", start.hostname)).map_err(system("write the host name"))?;
    configure_network(&start)?;
    muster_sys::capability::drop_dangerous().map_err(system("drop capabilities"))?;
    Ok(start)
}

fn configure_network(start: &NodeStart) -> Result<(), NodeError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(system("start a runtime for the network"))?;
    let supervisor = Supervisor::new();
    let interface = network::Interface { address: start.address, prefix: start.prefix, gateway: start.gateway };
    let result = runtime.block_on(network::configure_node(interface, start.router, &supervisor));
    supervisor.token().cancel();
    result.map_err(NodeError::Network)
}
