//! Connects the standard input and output of a command to a port or to the desktop of the node. Operators start these programs
//! by `exec`, so they need no route and no open port.

mod desktop;

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, TcpStream};
use std::os::fd::AsFd as _;
use std::time::Duration;

pub use desktop::{Desktop, show_desktop};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why there is no connection, and what to do about it.
#[derive(Debug, PartialEq, Eq)]
pub struct RelayError {
    pub message: String,
    pub hint: String,
}

impl RelayError {
    fn new(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { message: message.into(), hint: hint.into() }
    }
}

impl From<io::Error> for RelayError {
    fn from(error: io::Error) -> Self {
        Self::new(error.to_string(), "try it again")
    }
}

/// Tries the loopback addresses, and then the node's own.
pub fn connect_port(port: u16, own: IpAddr) -> Result<(), RelayError> {
    let addresses = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into(), own];
    let connect = |address: IpAddr| TcpStream::connect_timeout(&(address, port).into(), CONNECT_TIMEOUT).ok();
    let Some(stream) = addresses.into_iter().find_map(connect) else {
        return Err(RelayError::new(
            format!("nothing listens on port {port}"),
            "`ss -ltn` on the node lists its ports",
        ));
    };
    stream.set_nodelay(true)?;
    Ok(relay(stream.try_clone()?, stream, |stream| stream.shutdown(Shutdown::Write))?)
}

/// Returns when the other side has ended. `close` tells it about the end of the input.
fn relay<S: Read + Write + Send + 'static>(from: S, mut to: S, close: fn(&S) -> io::Result<()>) -> io::Result<()> {
    // Without the buffers of the standard streams.
    let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    std::thread::Builder::new().spawn(move || {
        copy(input, &mut to);
        close(&to).ok();
    })?;
    copy(from, output);
    Ok(())
}

/// Either side may end at any time. `io::copy` would splice, which blocks the reader of a pipe while it waits for a socket.
fn copy(mut from: impl Read, mut to: impl Write) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        if to.write_all(&buffer[..length]).is_err() {
            return;
        }
    }
}
