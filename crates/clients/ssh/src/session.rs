//! Runs scripts on a host over an existing connection.

use std::net::IpAddr;
use std::process::Stdio;
use std::sync::{Arc, Weak};

use muster_types::Redacted;
use tokio::io::{AsyncBufRead, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::sync::Semaphore;

use crate::connection::Connection;
use crate::output::read_bounded;
use crate::script::{as_argument, unframe};
use crate::shell::Shell;
use crate::{Output, Problem, Resolved, SshError, Target};

/// sshd allows 10 sessions by default (`MaxSessions`); one holds the connection, one may be idle, and one is reserved.
const COMMANDS_MAX: usize = 7;

/// Skips what `sudo` has left before the input: spaces, and also the password if it has not asked for it.
const SUDO_WITH_PASSWORD: &str = r#"exec sudo -k -S -p '' /bin/sh -c 'until [ "$line" = start-of-input ]; do read -r line || exit; done; exec "$@"' sh "#;
/// Some releases of sudo-rs read this much with the password, and drop it.
const SUDO_BUFFER_BYTES: usize = 8192;

/// A log-in to a host. Cheap to clone; the connection ends with the last clone.
#[derive(Clone)]
pub struct Session {
    shared: Arc<Shared>,
    pub(crate) rights: Rights,
}

/// Refers to a session without keeping it open.
#[derive(Default)]
pub(crate) struct WeakSession(Weak<Shared>);

struct Shared {
    target: Target,
    resolved: Resolved,
    connection: Connection,
    commands: Semaphore,
    idle: parking_lot::Mutex<Option<Shell>>,
    /// The copy of this program that the host is known to have.
    program: tokio::sync::Mutex<Option<ProgramCopy>>,
    /// Keeps the connection to the jump host open.
    jump: Option<Session>,
}

/// The rights of commands.
#[derive(Clone)]
pub(crate) enum Rights {
    /// Those of the account.
    Own,
    Sudo(Option<Redacted<String>>),
}

/// A copy of this program on the host, whose hash has been checked.
#[derive(Debug, Clone)]
pub(crate) struct ProgramCopy {
    pub(crate) path: String,
    /// Owner, mode, inode, size and time. Another process may get the number of the one that has held the copy.
    pub(crate) identity: String,
}

/// The path and mode of a file on a host.
#[derive(Debug, Clone)]
pub struct RemoteFile {
    /// Absolute, or relative to the home folder.
    pub path: String,
    pub mode: u32,
}

/// The unparsed result of a program on the host.
pub(crate) struct Raw {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
}

impl Session {
    pub(crate) fn new(target: &Target, resolved: Resolved, connection: Connection, jump: Option<Self>) -> Self {
        let (target, commands) = (target.clone(), Semaphore::new(COMMANDS_MAX));
        let (idle, program) = Default::default();
        let shared = Shared { target, resolved, connection, commands, idle, program, jump };
        Self { shared: Arc::new(shared), rights: Rights::Own }
    }

    pub fn target(&self) -> &Target {
        &self.shared.target
    }

    /// The settings of `ssh` for the host.
    pub fn resolved(&self) -> &Resolved {
        &self.shared.resolved
    }

    /// The address that the host itself has in this connection. With NAT it differs from the address that was connected to.
    pub fn address(&self) -> Option<IpAddr> {
        self.shared.connection.address
    }

    /// Whether the host has accepted no key, but the password.
    pub fn is_by_password(&self) -> bool {
        self.shared.connection.by_password
    }

    /// Whether the connection is open, as far as is known here.
    pub fn is_alive(&self) -> bool {
        self.shared.connection.is_alive()
    }

    /// Whether both use one connection.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// The session with the jump host.
    pub fn jump(&self) -> Option<&Self> {
        self.shared.jump.as_ref()
    }

    /// Runs a POSIX shell script without input; it may contain secrets. Processes that it leaves running must not keep its output
    /// streams open. After an error the script may be incomplete.
    pub async fn run(&self, script: &str) -> Result<Output, SshError> {
        let raw = Box::pin(self.run_in_shell(script)).await.map_err(|error| self.cannot_run(&error))?;
        match unframe(&raw.stdout) {
            Some((stdout, code)) => Ok(Output { host: self.name(), code, stdout: stdout.to_vec(), stderr: raw.stderr }),
            None => Err(self.interrupted(&raw)),
        }
    }

    async fn run_in_shell(&self, script: &str) -> std::io::Result<Raw> {
        let _one = self.shared.commands.acquire().await;
        let has_sudo = matches!(self.rights, Rights::Sudo(_));
        let idle = self.shared.idle.lock().take_if(|shell| shell.has_sudo == has_sudo);
        let reused = match idle {
            // One that was ended on the host meanwhile has not begun the script.
            Some(shell) => {
                Some(shell.run(script).await?).filter(|(raw, shell)| shell.is_some() || !raw.stdout.is_empty())
            }
            None => None,
        };
        let (raw, shell) = match reused {
            Some(result) => result,
            None => Shell { process: self.start("/bin/sh").await?, has_sudo }.run(script).await?,
        };
        let surplus = std::mem::replace(&mut *self.shared.idle.lock(), shell);
        if let Some(shell) = surplus {
            shell.close().await;
        }
        Ok(raw)
    }

    fn cannot_run(&self, error: &std::io::Error) -> SshError {
        SshError::new(self.name(), Problem::NoProgram, error.to_string())
    }

    /// Runs a script that reads its standard input. It is visible in the host's process list, so it must not contain secrets.
    pub(crate) async fn feed(&self, script: &str, input: impl AsyncBufRead + Unpin) -> Result<Output, SshError> {
        let raw = self.execute(&as_argument(script), input).await?;
        match raw.code {
            Some(code) if code != 255 => Ok(Output { host: self.name(), code, stdout: raw.stdout, stderr: raw.stderr }),
            _ => Err(self.interrupted(&raw)),
        }
    }

    /// Starts a script. Its standard input ends when the returned process is dropped.
    pub(crate) async fn spawn(&self, script: &str) -> std::io::Result<Child> {
        self.start(&as_argument(script)).await
    }

    pub(crate) fn program(&self) -> &tokio::sync::Mutex<Option<ProgramCopy>> {
        &self.shared.program
    }

    /// The process on the host that ends with the connection.
    pub(crate) fn holding_process(&self) -> Option<u32> {
        self.shared.connection.process
    }

    /// A `ProxyCommand` that connects another `ssh` through this host.
    pub(crate) fn proxy_command(&self) -> String {
        let control = self.shared.connection.sockets.control.display().to_string().replace('%', "%%");
        format!("ssh -F /dev/null -S '{control}' -o ProxyCommand=false -o LogLevel=ERROR -W '[%h]:%p' muster")
    }

    pub(crate) fn socks(&self) -> &std::path::Path {
        &self.shared.connection.sockets.socks
    }

    pub(crate) fn with_rights(&self, rights: Rights) -> Self {
        Self { shared: Arc::clone(&self.shared), rights }
    }

    pub(crate) fn downgrade(&self) -> WeakSession {
        WeakSession(Arc::downgrade(&self.shared))
    }

    pub(crate) fn name(&self) -> String {
        self.shared.target.to_string()
    }

    /// The reason why a program was interrupted.
    fn interrupted(&self, raw: &Raw) -> SshError {
        if !self.shared.connection.is_alive() {
            return SshError { problem: Problem::Lost, ..self.shared.connection.error(&self.shared.target) };
        }
        let (problem, detail) =
            if raw.code == Some(255) { Problem::of_connection(&raw.stderr) } else { Problem::of_command(&raw.stderr) };
        SshError::new(self.name(), problem, detail)
    }

    /// Runs one line of the log-in shell with the session's rights.
    pub(crate) async fn execute(&self, line: &str, mut input: impl AsyncBufRead + Unpin) -> Result<Raw, SshError> {
        let _one = self.shared.commands.acquire().await;
        let failed = |error| self.cannot_run(&error);
        let mut child = self.start(line).await.map_err(failed)?;
        let stdin = child.stdin.take();
        let write = async {
            let Some(mut stdin) = stdin else { return };
            // Write errors can be ignored: a program that stops reading reports the reason by its exit code and messages.
            tokio::io::copy_buf(&mut input, &mut stdin).await.ok();
            stdin.shutdown().await.ok();
        };
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let ((), stdout, stderr) = tokio::join!(write, read_bounded(stdout), read_bounded(stderr));
        let status = child.wait().await.map_err(failed)?;
        let stderr = String::from_utf8_lossy(&stderr.map_err(failed)?).into_owned();
        Ok(Raw { code: status.code(), stdout: stdout.map_err(failed)?, stderr })
    }

    async fn start(&self, line: &str) -> std::io::Result<Child> {
        // The host may allow only few sessions.
        let idle = self.shared.idle.lock().take();
        if let Some(shell) = idle {
            shell.close().await;
        }
        let (prefix, password) = match &self.rights {
            Rights::Own => ("exec ", None),
            Rights::Sudo(None) => ("exec sudo -k -n ", None),
            Rights::Sudo(Some(password)) => (SUDO_WITH_PASSWORD, Some(password)),
        };
        let mut child = self.multiplexed().arg(format!("{prefix}{line}")).spawn()?;
        if let Some((password, stdin)) = password.zip(child.stdin.as_mut()) {
            let padding = " ".repeat(SUDO_BUFFER_BYTES);
            stdin.write_all(format!("{}\n{padding}start-of-input\n", password.expose()).as_bytes()).await.ok();
        }
        Ok(child)
    }

    /// Creates a command that uses the existing connection. It fails if the connection has ended, and never opens a new one.
    fn multiplexed(&self) -> Command {
        let mut command = Command::new("ssh");
        command.env("LC_ALL", "C").kill_on_drop(true);
        command.args(["-F", "/dev/null", "-o", "ProxyCommand=false", "-o", "LogLevel=ERROR", "-T", "-S"]);
        command.arg(&self.shared.connection.sockets.control).arg("muster");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }
}

impl WeakSession {
    pub(crate) fn alive(&self) -> Option<Session> {
        let shared = self.0.upgrade().filter(|shared| shared.connection.is_alive())?;
        Some(Session { shared, rights: Rights::Own })
    }
}
