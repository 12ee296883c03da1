//! Lets a program on a host find out whether its user can still log in there from another computer.
//!
//! The user's client keeps a tunnel to `relay`. Each line from the relay is a question, which the client answers with one line: the
//! reason why a new log-in has failed, or nothing.

use std::io::{self, Write as _};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::sync::mpsc;

use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerCredentials;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

use crate::{Client, TUNNEL_READY, Target};

const ANSWER_BYTES_MAX: u64 = 4096;

fn address(name: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("muster-witness-{name}"))
}

/// On the host, in the user's account. Passes on the questions of root, and returns at the end of its input.
pub fn relay(name: &str) -> io::Result<()> {
    let listener = UnixListener::bind_addr(&address(name)?)?;
    io::stdout().write_all(TUNNEL_READY.as_bytes())?;
    let (sender, waiting) = mpsc::channel();
    std::thread::spawn(move || {
        let is_root = |stream: &_| getsockopt(stream, PeerCredentials).is_ok_and(|peer| peer.uid() == 0);
        for stream in listener.incoming().map_while(Result::ok).filter(is_root) {
            if sender.send(stream).is_err() || io::stdout().write_all(b"\n").is_err() {
                break;
            }
        }
    });
    for answer in io::stdin().lines() {
        let answer = answer? + "\n";
        // The program may have stopped waiting.
        waiting.try_recv().map(|mut stream| stream.write_all(answer.as_bytes()).ok()).ok();
    }
    Ok(())
}

/// On the user's computer. Returns when the tunnel to the relay ends.
pub async fn answer(tunnel: UnixStream, client: &Client, target: &Target) -> io::Result<()> {
    let (questions, mut answers) = tunnel.into_split();
    let mut questions = BufReader::new(questions).lines();
    while questions.next_line().await?.is_some() {
        // A host that asks for the password is reachable.
        let error = client.log_in_anew(target).await.err().filter(|error| error.password_method().is_none());
        let line = error.map(|error| error.to_string().replace('\n', " ")).unwrap_or_default() + "\n";
        answers.write_all(line.as_bytes()).await?;
    }
    Ok(())
}

/// On the host, as root. Succeeds without a relay, since a client may be unable to start one.
pub async fn ask(name: &str) -> io::Result<()> {
    let Ok(stream) = std::os::unix::net::UnixStream::connect_addr(&address(name)?) else { return Ok(()) };
    stream.set_nonblocking(true)?;
    let mut answer = String::new();
    UnixStream::from_std(stream)?.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).await?;
    match answer.as_str() {
        "\n" => Ok(()),
        "" => Err(io::Error::other("the connection to your computer was lost")),
        reason => Err(io::Error::other(format!("your computer cannot log in to {}", reason.trim()))),
    }
}
