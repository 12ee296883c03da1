//! How a node reaches package servers through the machine that configures it.
//!
//! That machine offers a connection, and leaves it open. When the node needs a server, it writes `HOST:PORT` as one line. The answer
//! is the line [`CONNECTED`], after which the connection leads to that server. Otherwise the connection is closed.

pub const PATH: &str = "/config/package-route";
pub const PROTOCOL: &str = "muster-package-route";
pub const CONNECTED: &str = "connected\n";

/// The longest name of a host, with a port and a line break.
pub const LINE_BYTES_MAX: u64 = 260;

/// How many servers a node may ask for.
pub const SERVERS_MAX: usize = 64;
