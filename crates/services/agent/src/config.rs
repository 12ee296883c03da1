//! Defines the configuration of the agent.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use muster_api::Bootstrap;

/// Called once, when the agent starts listening.
pub type Ready = Box<dyn FnOnce() + Send>;

/// Returns the limits that the provider has set, which may change while the node runs.
pub type CurrentLimits = Box<dyn Fn() -> NodeLimits + Send + Sync>;

pub struct AgentConfig {
    pub bootstrap: Bootstrap,
    /// Created if missing, with mode 0700.
    pub state_dir: PathBuf,
    /// Normally `/`; tests use another folder as the root of the node, see `ApplierConfig`.
    pub root: PathBuf,
    pub listen: SocketAddr,
    /// Changes at every boot of the machine; `None` derives it from the kernel's boot id and the start time of PID 1.
    pub boot_id: Option<String>,
    /// Whether this boot was requested from within the machine.
    pub rebooted_from_inside: bool,
    pub ready: Option<Ready>,
    pub limits: AgentLimits,
    pub node_limits: CurrentLimits,
    /// Whether to report processes that the kernel has killed for lack of memory; false if the provider does.
    pub reports_memory_kills: bool,
    /// False for simulated nodes, of which thousands share one machine.
    pub has_gossip: bool,
}

/// Limits that the node may not be able to see itself; `None` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct NodeLimits {
    pub memory_bytes: Option<u64>,
    /// Number of processors; may be a fraction.
    pub cpus: Option<f64>,
}

impl AgentConfig {
    /// The default folder, all IPv4 addresses, and the port from the bootstrap document.
    pub fn new(bootstrap: Bootstrap) -> Self {
        Self {
            listen: SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), bootstrap.port),
            bootstrap,
            state_dir: PathBuf::from("/var/lib/muster"),
            root: PathBuf::from("/"),
            boot_id: None,
            rebooted_from_inside: false,
            ready: None,
            limits: AgentLimits::default(),
            node_limits: Box::new(NodeLimits::default),
            reports_memory_kills: true,
            has_gossip: true,
        }
    }
}

impl fmt::Debug for AgentConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AgentConfig")
            .field("node", &self.bootstrap.node)
            .field("state_dir", &self.state_dir)
            .field("listen", &self.listen)
            .finish_non_exhaustive()
    }
}

/// Limits on connections, commands and waiting times.
#[derive(Debug, Clone)]
pub struct AgentLimits {
    /// Connections that are still in the TLS handshake; if there are too many, the oldest is closed.
    pub handshakes: usize,
    pub handshake: Duration,
    /// Connections of operators.
    pub connections: usize,
    /// Connections of other holders of a certificate. They only get an error response.
    pub strangers: usize,
    /// Commands that run at the same time.
    pub execs: usize,
    /// A connection is closed after this long without a request.
    pub idle: Duration,
    /// From the headers of a request to the end of its body.
    pub body: Duration,
    /// A blank line is sent on a stream that had no event for this long.
    pub heartbeat: Duration,
    /// Time that tasks have to stop.
    pub shutdown: Duration,
}

impl Default for AgentLimits {
    fn default() -> Self {
        Self {
            handshakes: 32,
            handshake: Duration::from_secs(5),
            connections: 64,
            strangers: 8,
            execs: 32,
            idle: Duration::from_secs(30),
            body: Duration::from_secs(30),
            heartbeat: Duration::from_secs(10),
            shutdown: Duration::from_secs(5),
        }
    }
}
