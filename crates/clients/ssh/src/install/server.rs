//! Serves the program over HTTP from a host that has it, for the duration of one transfer.

use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use tokio::process::Child;

use super::PROGRAM;
use crate::Session;
use crate::connection::{READY, first_answer};
use crate::session::ProgramCopy;

const START_TIMEOUT: Duration = Duration::from_secs(20);
/// A client that is silent for so long is disconnected.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_BYTES_MAX: u64 = 8 << 10;
const NOBODY: nix::unistd::Uid = nix::unistd::Uid::from_raw(65534);

/// A server on a host. It ends when this is dropped, and when this process is killed.
pub(super) struct Server {
    pub(super) address: SocketAddr,
    _process: Child,
}

impl Server {
    /// `None` if the host is lost, or no longer has the program. Without a `copy`, it serves the installed program.
    pub(super) async fn start(session: &Session, copy: Option<&ProgramCopy>, sha256: &str) -> Option<Self> {
        let ip = session.address()?;
        let (open, program) = copy.map_or((String::new(), PROGRAM), |copy| (copy.open(), ProgramCopy::OPENED));
        let mut process = session.spawn(&format!("{open}exec {program} serve-program {ip} {sha256}")).await.ok()?;
        let port = tokio::time::timeout(START_TIMEOUT, first_answer(&mut process)).await.ok()?.ok()?;
        Some(Self { address: SocketAddr::new(ip, port.trim().parse().ok()?), _process: process })
    }
}

/// The command `serve-program`: prints a free port, and serves the running program there as `/SHA256` until standard input ends.
pub fn serve_program(address: IpAddr, sha256: &str) -> io::Result<()> {
    let mut program = fs_err::File::open("/proc/self/exe")?;
    // It needs no rights from here on. A user namespace may lack that account.
    nix::unistd::setuid(NOBODY).ok();
    let listener = TcpListener::bind((address, 0))?;
    writeln!(io::stdout(), "{READY}{}", listener.local_addr()?.port())?;
    let expected = format!("GET /{sha256} ");
    std::thread::Builder::new().spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            // The client notices a failure, and gets the program by ssh.
            respond(&stream, &expected, &mut program).ok();
        }
    })?;
    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}

fn respond(mut stream: &TcpStream, expected: &str, program: &mut fs_err::File) -> io::Result<()> {
    stream.set_read_timeout(Some(CLIENT_TIMEOUT))?;
    stream.set_write_timeout(Some(CLIENT_TIMEOUT))?;
    // Reads all headers, because closing a socket with unread data discards the end of the response.
    let lines = BufReader::new(stream.take(REQUEST_BYTES_MAX)).lines();
    let request: Vec<String> = lines.map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    if !request.first().is_some_and(|line| line.starts_with(expected)) {
        return stream.write_all(b"HTTP/1.0 404 Not Found\r\nContent-Length: 0\r\n\r\n");
    }
    program.rewind()?;
    stream.write_all(format!("HTTP/1.0 200 OK\r\nContent-Length: {}\r\n\r\n", program.metadata()?.len()).as_bytes())?;
    io::copy(&mut BufReader::with_capacity(256 << 10, program), &mut stream).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_without_the_hash_gets_nothing() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.write_all(b"GET /abcd HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
        respond(&listener.accept().unwrap().0, "GET /abc ", &mut fs_err::File::open("/proc/self/exe").unwrap())
            .unwrap();
        assert_eq!(io::read_to_string(client).unwrap(), "HTTP/1.0 404 Not Found\r\nContent-Length: 0\r\n\r\n");
    }
}
