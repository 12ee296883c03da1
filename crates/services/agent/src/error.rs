//! Defines the errors that prevent an agent from starting or continuing.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use muster_pki::PkiError;
use muster_transport::TlsError;

use crate::apply::ApplyError;

#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("the bootstrap document has version {found}, this agent reads {known}")]
    Bootstrap { found: u32, known: u32 },
    #[error("the agent cannot listen on {address}")]
    Listen { address: SocketAddr, source: io::Error },
    #[error("cannot use the state folder {}", path.display())]
    StateDir { path: PathBuf, source: io::Error },
    #[error("cannot read the identity of this node in {}", path.display())]
    IdentityRead { path: PathBuf, source: io::Error },
    #[error("the identity of this node in {} is damaged", path.display())]
    IdentityDamaged { path: PathBuf },
    #[error("cannot use the key of this node")]
    Key { source: PkiError },
    #[error("cannot set up TLS")]
    Tls { source: TlsError },
    #[error("cannot create tickets")]
    Tickets { source: io::Error },
    #[error("cannot read which configuration this node has applied")]
    Applier { source: ApplyError },
    #[error("cannot determine when this machine started")]
    Boot { source: io::Error },
    #[error("an essential task of the agent has failed")]
    Task,
}

impl AgentError {
    /// What the user can do; empty if there is no advice.
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Bootstrap { .. } => "start the node with the version of muster that created it",
            Self::Listen { .. } => "another program uses the port, or this machine does not have the address",
            Self::StateDir { .. } | Self::IdentityRead { .. } => {
                "check that the disk of the node is writable and has free space"
            }
            Self::Applier { source: ApplyError::Migration(_) } => {
                "the former agent can go on; correct the cause, such as a full disk, and upgrade again"
            }
            Self::IdentityDamaged { .. } | Self::Key { .. } | Self::Applier { .. } => "replace the node",
            Self::Tls { .. } | Self::Tickets { .. } | Self::Boot { .. } | Self::Task => "",
        }
    }
}
