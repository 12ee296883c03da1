//! Holds the shared connection to a host: a process of `ssh` in master mode.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdin, Command};

use crate::{Problem, SshError, Target};

pub(crate) const READY: &str = "muster:ready ";
/// `cat` exits when its standard input is closed, also because this process was killed. That ends the connection.
const HOLD: &str = "exec /bin/sh -c 'echo muster:ready $$ $SSH_CONNECTION; exec cat >/dev/null'";

/// Runs on this machine after the log-in, and ends the connection in the same way.
const HOLD_LOCALLY: &str = "LocalCommand=exec /bin/sh -c 'exec 3<&0; \
    (cat <&3; ssh -F /dev/null -S \"$MUSTER_SOCKET\" -O exit muster) >/dev/null 2>&1 & echo \"muster:ready \"'";

/// What a connection is opened for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    Commands,
    /// Starts nothing on the host, because accounts on jump hosts often have no shell.
    Forwarding,
}

/// The files of a connection, in a folder that only this user can read.
pub(crate) struct Sockets {
    /// The control socket, for further commands.
    pub(crate) control: PathBuf,
    /// The socket of a SOCKS proxy, which connects from the host.
    pub(crate) socks: PathBuf,
    words: PathBuf,
}

impl Sockets {
    pub(crate) fn new(folder: &Path) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = |kind: char| folder.join(format!("{kind}{number}"));
        Self { control: path('c'), socks: path('s'), words: path('w') }
    }
}

pub(crate) struct Connection {
    pub(crate) sockets: Sockets,
    /// The address that the host itself has in this connection.
    pub(crate) address: Option<IpAddr>,
    /// The process on the host that ends with this connection.
    pub(crate) process: Option<u32>,
    pub(crate) by_password: bool,
    child: parking_lot::Mutex<Child>,
    _input: Option<ChildStdin>,
}

impl Purpose {
    /// Arguments of `ssh` that must precede all other options.
    pub(crate) fn options(self) -> &'static [&'static str] {
        match self {
            Self::Commands => &[],
            Self::Forwarding => &["-N", "-o", "PermitLocalCommand=yes", "-o", HOLD_LOCALLY],
        }
    }
}

impl Connection {
    /// Logs in; returns when the connection can be used. With `-N`, `ssh` ignores the command that holds it.
    pub(crate) async fn open(
        mut command: Command,
        sockets: Sockets,
        target: &Target,
        limit: Duration,
    ) -> Result<Self, SshError> {
        let no_program = |error: std::io::Error| SshError::new(target, Problem::NoProgram, error.to_string());
        let words = fs_err::File::create(&sockets.words).map_err(no_program)?.into_parts().0;
        command.args(["-o", "ControlMaster=yes", "-o", "ControlPersist=no", "-o", "StreamLocalBindMask=0177", "-S"]);
        command.arg(&sockets.control).arg("-D").arg(&sockets.socks).arg(&target.host).arg(HOLD);
        command.env("MUSTER_SOCKET", &sockets.control);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(words).spawn().map_err(no_program)?;
        let answer = tokio::time::timeout(limit, first_answer(&mut child)).await;
        let input = child.stdin.take();
        let child = parking_lot::Mutex::new(child);
        let mut connection = Self { address: None, process: None, by_password: false, child, _input: input, sockets };
        let last_output = match answer {
            Ok(Ok(line)) => {
                connection.address = server_address(&line);
                connection.process = line.split_whitespace().next().and_then(|number| number.parse().ok());
                return Ok(connection);
            }
            Ok(Err(last_output)) => Some(last_output),
            Err(_) => None,
        };
        let error = connection.error(target);
        Err(login_error(connection.child.get_mut(), error, last_output, limit))
    }

    pub(crate) fn is_alive(&self) -> bool {
        let mut child = self.child.lock();
        matches!(child.try_wait(), Ok(None))
    }

    /// The reason why the connection ended.
    pub(crate) fn error(&self, target: &Target) -> SshError {
        let words = fs_err::read(&self.sockets.words).unwrap_or_default();
        let (problem, detail) = Problem::of_connection(&String::from_utf8_lossy(&words));
        SshError::new(target, problem, detail)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // Errors can be ignored, because the folder is removed with the client.
        for path in [&self.sockets.control, &self.sockets.socks, &self.sockets.words] {
            drop(fs_err::remove_file(path));
        }
    }
}

/// Waits for the line that starts with `READY`, and returns its rest. Greetings in any encoding may precede it. If `ssh` exits
/// before, the error is the last line of the output.
pub(crate) async fn first_answer(child: &mut Child) -> Result<String, String> {
    let mut lines = BufReader::new(child.stdout.take().ok_or_else(String::new)?).split(b'\n');
    let mut last = String::new();
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        if let Some((_, rest)) = line.split_once(READY) {
            return Ok(rest.to_owned());
        }
        line.trim().clone_into(&mut last);
    }
    // Its error messages are complete when it has exited.
    child.wait().await.ok();
    Err(last)
}

/// Why `ssh` has not answered. `error` is what its messages say. Without a `last_output`, it has reached the time limit.
pub(crate) fn login_error(
    child: &mut Child,
    error: SshError,
    last_output: Option<String>,
    limit: Duration,
) -> SshError {
    let Some(last_output) = last_output else {
        return SshError::new(error.host, Problem::Unreachable, format!("no log-in within {} s", limit.as_secs()));
    };
    // 255 is the exit code of `ssh` itself; others are those of the account's shell.
    let code = child.try_wait().ok().flatten().and_then(|status| status.code());
    if code.is_none_or(|code| code == 255) {
        return error;
    }
    let detail = if error.detail.is_empty() { last_output } else { error.detail };
    SshError::new(error.host, Problem::NoShell, detail)
}

/// Parses `PROCESS CLIENT PORT SERVER PORT`.
fn server_address(line: &str) -> Option<IpAddr> {
    line.split_whitespace().nth(3)?.parse().ok().map(|address: IpAddr| address.to_canonical())
}
