//! Communication between owner and agent: mutual TLS with the cluster's CA, HTTP/1.1, one JSON document per line, exec frames.
//! Also the client of a controller, over its Unix socket or over TLS with a pinned CA.

mod client;
mod connection;
mod controller;
mod enrol;
mod error;
mod exec;
mod limits;
mod mysql;
mod peer;
mod pinned;
mod proof;
mod renewal;
mod server;
mod stream;
mod ticket;
mod tls;
mod work;

pub use client::{AgentClient, AgentClients, AgentEndpoint, Credentials, WorkerStream};
pub use controller::{ControllerAddress, ControllerClient, OpenTunnel, Proof};
pub use error::{HandshakeFailure, TlsError, TransportError};
pub use exec::{ExecReceiver, ExecSender, ExecStream};
pub use limits::Limits;
pub use mysql::{LoginError, mysql_login};
pub use peer::PeerTls;
pub use pinned::{fingerprint, fingerprint_of_pem};
pub use renewal::{Issuer, Renewals};
pub use server::{ServerCertificate, ServerTls};
pub use stream::EventStream;
pub use ticket::{Opening, Question, TicketIssuer};
pub use work::RemoteQueue;
