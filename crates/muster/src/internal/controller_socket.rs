//! Connects standard input and output to the controller of this host, for a client that has logged in with SSH.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::Shutdown;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;

use muster_cluster::controller::installation::ACCOUNTS_SOCKET;
use muster_ssh::TUNNEL_READY;

/// Returns when the controller has closed the connection.
pub(super) fn relay() -> io::Result<()> {
    let mut socket = UnixStream::connect(ACCOUNTS_SOCKET)?;
    // Without the buffers of the standard library, which would hold data back.
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    output.write_all(TUNNEL_READY.as_bytes())?;

    let mut sender = socket.try_clone()?;
    std::thread::spawn(move || {
        // The controller learns of any error by the end of its input.
        pass_on(&mut input, &mut sender).ok();
        sender.shutdown(Shutdown::Write).ok();
    });
    pass_on(&mut socket, &mut output)
}

/// `io::copy` would splice, which keeps a pipe locked while it waits for a socket.
fn pass_on(from: &mut impl io::Read, to: &mut impl io::Write) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(()),
            length => to.write_all(&buffer[..length])?,
        }
    }
}
