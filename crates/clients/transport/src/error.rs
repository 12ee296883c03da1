//! Errors of the connection between owner and agent.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use muster_api::ApiError;
use muster_types::NodeName;

/// PEM texts that do not give a valid TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{what} cannot be used")]
    Pem { what: &'static str, source: rustls_pki_types::pem::Error },
    #[error("{what} cannot be used")]
    Tls { what: &'static str, source: rustls::Error },
    #[error("the CA cannot be used to verify certificates")]
    Verifier { source: rustls::server::VerifierBuilderError },
    #[error("{what} contains no certificate")]
    Empty { what: &'static str },
}

/// Why the TLS handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeFailure {
    #[error("it ended early")]
    Io(#[source] io::Error),
    #[error("the node's certificate is not valid")]
    Certificate(#[source] rustls::Error),
    #[error("the node rejected this operator's certificate")]
    Rejected(#[source] rustls::Error),
    /// TLS has one alert for both.
    #[error("by the node's clock, this operator's certificate is not valid yet or has expired")]
    Clock,
    #[error("the node uses another protocol")]
    Protocol(#[source] rustls::Error),
}

#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    #[error("the credentials cannot be used")]
    Credentials { source: TlsError },
    #[error("{node} cannot be reached at {address}")]
    Dial { node: NodeName, address: SocketAddr, source: io::Error },
    #[error("no controller responds at {place}")]
    NoController { place: String, source: io::Error },
    /// The way to a controller, such as SSH, has failed.
    #[error("{message}")]
    Tunnel { message: String, hint: String, is_temporary: bool },
    #[error("the TLS handshake with {node} failed")]
    Handshake { node: NodeName, source: HandshakeFailure },
    /// Its certificate is self-signed: `enrol` must be called first.
    #[error("{node} is not enrolled yet")]
    NotEnrolled { node: NodeName },
    /// Only `renew` accepts it.
    #[error("the certificate of {node} has expired, or is not valid yet")]
    Expired { node: NodeName },
    /// Another machine responds in place of the node, or the node was started with another bootstrap document. The token was not
    /// sent.
    #[error("the server at {address} did not prove that it is {node}: {detail}")]
    Impostor { node: NodeName, address: SocketAddr, detail: &'static str },
    #[error("the certificate of {node} was not signed: {message}")]
    Sign { node: NodeName, message: String },
    #[error("{node} refused {operation}: {}", error.message)]
    Refused { node: NodeName, operation: &'static str, status: u16, error: ApiError },
    #[error("{node} closed the connection during {operation}")]
    Closed { node: NodeName, operation: &'static str, source: Option<BoxedError> },
    #[error("{node} did not respond to {operation} within {} s", limit.as_secs_f32())]
    Timeout { node: NodeName, operation: &'static str, limit: Duration },
    /// The agent has another version, or the server is not an agent.
    #[error("invalid response of {node} to {operation}: {detail}")]
    Protocol { node: NodeName, operation: &'static str, detail: String },
    #[error("{operation} for {node} is too large: {bytes} bytes, the limit is {bytes_max}")]
    TooLarge { node: NodeName, operation: &'static str, bytes: usize, bytes_max: usize },
}

type BoxedError = Box<dyn std::error::Error + Send + Sync>;

impl TransportError {
    /// The connection ended. If the other end disappeared without notice, there is nothing else to report: a machine
    /// that was switched off closes no connections, and the messages of libraries for this vary.
    pub(crate) fn closed(node: &NodeName, operation: &'static str, error: impl Into<BoxedError>) -> Self {
        let error = error.into();
        let source = if is_end_of_connection(&*error) { None } else { Some(error) };
        Self::Closed { node: node.clone(), operation, source }
    }

    /// Whether a retry can help.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Dial { .. } | Self::NoController { .. } | Self::Closed { .. } | Self::Timeout { .. } => true,
            Self::Handshake { source, .. } => matches!(source, HandshakeFailure::Io(_)),
            Self::Tunnel { is_temporary, .. } => *is_temporary,
            Self::Refused { status, .. } => matches!(status, 429 | 503),
            Self::Credentials { .. }
            | Self::NotEnrolled { .. }
            | Self::Expired { .. }
            | Self::Impostor { .. }
            | Self::Sign { .. }
            | Self::Protocol { .. }
            | Self::TooLarge { .. } => false,
        }
    }

    /// The stable code of a rejection, such as `token_used`.
    pub fn refusal(&self) -> Option<&str> {
        match self {
            Self::Refused { error, .. } => Some(&error.code),
            _ => None,
        }
    }

    /// What the user can do; may be empty.
    pub fn hint(&self) -> &str {
        match self {
            Self::Credentials { .. } => "the files of the cluster's CA are damaged: restore them from a backup",
            Self::Dial { .. } => "check that the machine is running and that TCP port 7374 is open",
            Self::NoController { .. } => "check that `muster serve` is running there and listens on that address",
            Self::Handshake { source, .. } => match source {
                HandshakeFailure::Io(_) => "the agent may still be starting: try again",
                HandshakeFailure::Certificate(_) => {
                    "another machine may have this address now, the node belongs to another cluster, or `muster access rotate` has not reached it or this state"
                }
                HandshakeFailure::Rejected(_) => "the node belongs to a cluster with another CA",
                HandshakeFailure::Clock => {
                    "compare `date -u` on this machine and on the node, correct the clock that is wrong, and try again"
                }
                HandshakeFailure::Protocol(_) => "another program than a muster agent listens on this port",
            },
            Self::NotEnrolled { .. } => "run `muster up` to enrol it",
            Self::Expired { .. } => "`muster status` shows why it was not renewed",
            Self::Impostor { .. } => "do not trust this address; if the machine is yours, replace the node",
            Self::Tunnel { hint, .. } => hint,
            Self::Refused { error, .. } => &error.hint,
            Self::Closed { .. } | Self::Timeout { .. } => "check the console of the node, then try again",
            Self::Protocol { .. } => "check that the node's agent has the same version as this program",
            Self::Sign { .. } => "",
            Self::TooLarge { .. } => "send less data at once",
        }
    }
}

fn is_end_of_connection(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(found) = cause {
        if let Some(error) = found.downcast_ref::<io::Error>() {
            return matches!(
                error.kind(),
                io::ErrorKind::UnexpectedEof
                    | io::ErrorKind::ConnectionReset
                    | io::ErrorKind::ConnectionAborted
                    | io::ErrorKind::BrokenPipe
            );
        }
        if found.downcast_ref::<hyper::Error>().is_some_and(|error| error.is_incomplete_message() || error.is_closed())
        {
            return true;
        }
        cause = found.source();
    }
    false
}
