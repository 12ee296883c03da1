//! Errors of the boot service and its client, with hints.

use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use ipnet::Ipv4Net;

#[derive(Debug, thiserror::Error)]
pub enum BootError {
    #[error("the configuration of the boot service is not valid: {reason}")]
    Config { reason: String },
    #[error("cannot list the network interfaces")]
    Interfaces { source: io::Error },
    #[error("this machine has no network interface {wanted}")]
    NoInterface { wanted: String, found: Vec<String> },
    #[error("the interface {interface} is down")]
    InterfaceDown { interface: String },
    #[error("the interface {interface} has no IPv4 address{}", subnet.map(|subnet| format!(" in {subnet}")).unwrap_or_default())]
    NoAddress { interface: String, subnet: Option<Ipv4Net> },
    #[error("not permitted to use {port} on {interface}")]
    NotPermitted { interface: String, port: String },
    #[error("another program uses {port} on {interface}")]
    PortInUse { interface: String, port: String },
    #[error("cannot use {port} on {interface}")]
    Socket { interface: String, port: String, source: io::Error },
    #[error("another DHCP server, {address}, gives out addresses on {interface}")]
    OtherServer { interface: String, address: Ipv4Addr },
    #[error("the boot service at {address} already serves these machines on {interface}")]
    OtherMuster { interface: String, address: Ipv4Addr },
    #[error("another boot service runs in {}", folder.display())]
    AlreadyRunning { folder: PathBuf },
    #[error("the boot service has stopped")]
    Stopped,
    #[error("cannot use the folder of the boot service")]
    Folder {
        #[from]
        source: io::Error,
    },
    #[error("{} is damaged, at line {line}", path.display())]
    Damaged { path: PathBuf, line: usize },
    #[error("the request is not valid: {reason}")]
    Request { reason: String },
    #[error("the file {name} has arrived with SHA-256 {found} instead of {expected}")]
    Checksum { name: String, expected: String, found: String },
    #[error("the connection to the boot service has failed")]
    Connection { source: Box<dyn std::error::Error + Send + Sync> },
    /// An error of the service, as its client sees it. `code` is that of the original.
    #[error("{message}")]
    Remote { code: String, message: String, hint: Option<String> },
}

impl BootError {
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::NoInterface { found, .. } => format!("its interfaces are: {}", found.join(", ")),
            Self::InterfaceDown { interface } => format!("set it up: sudo ip link set {interface} up"),
            Self::NoAddress { interface, subnet: Some(subnet) } => {
                let (first, prefix) = (subnet.hosts().next()?, subnet.prefix_len());
                format!("give it one that no other machine has, such as: sudo ip address add {first}/{prefix} dev {interface}")
            }
            Self::NoAddress { .. } => "connect it to the site's network, or give it an address".to_owned(),
            Self::NotPermitted { .. } => {
                "run the command as root, or allow the ports once: sudo setcap cap_net_bind_service,cap_net_raw+ep \"$(command -v muster)\""
                    .to_owned()
            }
            Self::PortInUse { .. } => {
                "`sudo ss -tulpn` names the program; stop it, or limit it to other interfaces (dnsmasq: bind-interfaces)".to_owned()
            }
            Self::OtherServer { .. } => {
                "use proxyDHCP, with reservations on that server, or move the machines to a network of their own".to_owned()
            }
            Self::OtherMuster { .. } => "a machine can belong to only one cluster: remove it from the other one".to_owned(),
            Self::Damaged { .. } => {
                "restore the file; without its record of installations, the service could start an installer again".to_owned()
            }
            Self::Checksum { .. } => "send the file again".to_owned(),
            Self::Remote { hint, .. } => return hint.clone(),
            _ => return None,
        })
    }

    /// A stable name of the kind of error, which is the same in the client.
    pub fn code(&self) -> &str {
        match self {
            Self::Config { .. } | Self::Request { .. } | Self::Checksum { .. } => "bad_request",
            Self::Interfaces { .. }
            | Self::NoInterface { .. }
            | Self::InterfaceDown { .. }
            | Self::NoAddress { .. } => "interface",
            Self::NotPermitted { .. } => "not_permitted",
            Self::PortInUse { .. } => "port_in_use",
            Self::OtherServer { .. } | Self::OtherMuster { .. } => "other_server",
            Self::AlreadyRunning { .. } => "already_running",
            Self::Connection { .. } | Self::Stopped => "connection",
            Self::Socket { .. } | Self::Folder { .. } | Self::Damaged { .. } => "internal",
            Self::Remote { code, .. } => code,
        }
    }

    pub(crate) fn request(reason: impl Into<String>) -> Self {
        Self::Request { reason: reason.into() }
    }
}
