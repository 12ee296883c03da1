//! Connects to the standard input and output of a program on a host.
//!
//! Tunnels that are opened at about the same time share one log-in, also between processes.

use std::io::{self, IsTerminal as _, Read as _, Seek as _};
use std::os::fd::OwnedFd;
use std::process::Stdio;

use aws_lc_rs::digest;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;

use crate::client::FOLDER_LENGTH_MAX;
use crate::{Problem, Settings, SshError, Target};

/// The program prints this when it is ready, because log-in shells may print greetings.
pub const TUNNEL_READY: &str = "muster:tunnel\n";
const GREETING_MAX: usize = 1 << 20;
/// How long a log-in outlasts its last tunnel.
const PERSISTENCE: &str = "ControlPersist=3";
/// The exit code of `ssh` itself; others are those of the program.
const SSH_FAILED: i32 = 255;

impl Settings {
    /// `line` is for the account's shell. The program must end when its input does. In a terminal, `ssh` may ask for a password, a
    /// passphrase or the confirmation of a host key.
    pub async fn tunnel(&self, target: &Target, line: &str) -> Result<UnixStream, SshError> {
        target.check().map_err(|error| SshError::new(target, Problem::UnknownName, error.to_string()))?;
        let can_ask = io::stdin().is_terminal() && io::stdout().is_terminal();
        let no_program = |error: io::Error| SshError::new(target, Problem::NoProgram, error.to_string());
        match self.try_tunnel(target, line).await.map_err(no_program)? {
            Err(error) if can_ask && matches!(error.problem, Problem::Denied | Problem::HostKeyUnknown) => {
                let mut asking = self.shared(target, &["BatchMode=no"]).map_err(no_program)?;
                asking.arg("true").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
                if !asking.status().await.map_err(no_program)?.success() {
                    return Err(error);
                }
                self.try_tunnel(target, line).await.map_err(no_program)?
            }
            result => result,
        }
    }

    async fn try_tunnel(&self, target: &Target, line: &str) -> io::Result<Result<UnixStream, SshError>> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        let mut messages = tempfile::tempfile()?;
        let mut command = self.shared(target, &[])?;
        // It ends with the stream. In a process group of its own, it outlives Ctrl-C, which the caller may want to pass on.
        command.arg(line).kill_on_drop(false).process_group(0).stderr(messages.try_clone()?);
        let mut child = command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs)).spawn()?;
        drop(command);
        ours.set_nonblocking(true)?;
        let mut stream = UnixStream::from_std(ours)?;

        let Ok(is_ready) = tokio::time::timeout(self.login_timeout, skip_greeting(&mut stream)).await else {
            child.kill().await?;
            let detail = format!("no log-in within {} s", self.login_timeout.as_secs());
            return Ok(Err(SshError::new(target, Problem::Unreachable, detail)));
        };
        if is_ready {
            return Ok(Ok(stream));
        }

        drop(stream);
        let code = child.wait().await?.code();
        let mut text = Vec::new();
        messages.rewind()?;
        messages.read_to_end(&mut text)?;
        let text = String::from_utf8_lossy(&text);
        let (problem, detail) =
            if code == Some(SSH_FAILED) { Problem::of_connection(&text) } else { Problem::of_command(&text) };
        Ok(Err(SshError::new(target, problem, detail)))
    }

    /// `ssh` with its host. It logs in by itself if the shared connection has no free session.
    fn shared(&self, target: &Target, first: &[&str]) -> io::Result<tokio::process::Command> {
        let mut command = self.command();
        command.args(first.iter().flat_map(|option| ["-o", option])).args(["-o", "ClearAllForwardings=yes"]);
        if self.runtime_dir.as_os_str().len() <= FOLDER_LENGTH_MAX {
            muster_stdx::create_private_dir(&self.runtime_dir)?;
            let hash = digest::digest(&digest::SHA256, format!("{target:?}{:?}", self.config).as_bytes());
            let socket = self.runtime_dir.join(format!("tunnel-{}", hex::encode(&hash.as_ref()[..6])));
            command.args(["-o", "ControlMaster=auto", "-o", PERSISTENCE, "-S"]).arg(socket);
        }
        command.args(self.options(target)).arg(&target.host);
        Ok(command)
    }
}

/// Reads single bytes, so that nothing after the mark is lost.
async fn skip_greeting(stream: &mut UnixStream) -> bool {
    let mut greeting = Vec::new();
    while !greeting.ends_with(TUNNEL_READY.as_bytes()) {
        match stream.read_u8().await {
            Ok(byte) if greeting.len() < GREETING_MAX => greeting.push(byte),
            _ => return false,
        }
    }
    true
}
