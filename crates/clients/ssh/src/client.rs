//! Opens connections to hosts, one for each, and through their jump hosts.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_stdx::create_in_private_dir;
use muster_types::Redacted;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::sync::{Mutex, Semaphore};

use crate::connection::{Connection, Purpose, Sockets};
use crate::install::first_contact::{Passwords, with_password};
use crate::resolve::{Resolved, resolve};
use crate::session::{Session, WeakSession};
use crate::{Problem, SshError, Target};

/// The maximum number of parallel log-ins. More would only wait for this machine's processors.
const LOGINS_MAX: usize = 32;
/// How long a host that has refused all keys is not offered them again.
const REFUSAL_KEPT: Duration = Duration::from_secs(30);
/// The maximum length of a chain of jump hosts.
const JUMPS_MAX: usize = 8;
/// Paths of Unix sockets have at most 107 bytes; `ssh` needs 17 of them for a temporary name, and the file names need some.
pub(crate) const FOLDER_LENGTH_MAX: usize = 62;

/// Options for all calls of `ssh`.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The folder for sockets.
    pub runtime_dir: PathBuf,
    /// Replaces `~/.ssh/config`.
    pub config: Option<PathBuf>,
    /// Whether the key and the jump hosts of a target are ignored, because they are those of another machine.
    pub uses_only_config: bool,
    /// A folder that gets a file with the name of each host that refuses all keys.
    pub refusals: Option<PathBuf>,
    pub host_keys: HostKeys,
    /// The timeout for connecting and receiving the host key.
    pub connect_timeout: Duration,
    /// The timeout for the complete log-in.
    pub login_timeout: Duration,
}

/// Which host keys are trusted.
#[derive(Debug, Clone)]
pub enum HostKeys {
    /// Those in the user's settings: for existing hosts.
    Configured,
    /// The first key that a host presents, stored in this file: for machines that were just created.
    FirstSeen(PathBuf),
}

impl Settings {
    pub fn new(runtime_dir: impl Into<PathBuf>) -> Self {
        Self {
            runtime_dir: runtime_dir.into(),
            config: None,
            uses_only_config: false,
            refusals: None,
            host_keys: HostKeys::Configured,
            connect_timeout: Duration::from_secs(10),
            login_timeout: Duration::from_mins(1),
        }
    }

    /// Runs `ssh` with English messages, which are parsed.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new("ssh");
        command.env("LC_ALL", "C").kill_on_drop(true);
        if let Some(config) = &self.config {
            // `ssh` expands `~` in other paths, but not in this one.
            let below_home = config.strip_prefix("~").ok().and_then(|rest| Some(std::env::home_dir()?.join(rest)));
            command.arg("-F").arg(below_home.as_ref().unwrap_or(config));
        }
        command
    }

    /// The command that speaks SFTP with a host on its standard input and output. `options` override all others.
    pub fn sftp(&self, target: &Target, options: &[String]) -> Command {
        let mut command = self.command();
        command.args(options.iter().flat_map(|option| ["-o", option])).args(self.options(target));
        command.args(["-o", "ClearAllForwardings=yes", "-s", "--", &target.host, "sftp"]);
        command
    }

    /// The arguments before the host. They have precedence over configuration files.
    pub(crate) fn options(&self, target: &Target) -> Vec<OsString> {
        let connect_timeout = format!("ConnectTimeout={}", self.connect_timeout.as_secs().max(1));
        let mut options = vec![
            "BatchMode=yes",
            &connect_timeout,
            "LogLevel=ERROR",
            "ServerAliveInterval=15",
            "ServerAliveCountMax=4",
            "ForwardAgent=no",
            "ForwardX11=no",
            "PermitLocalCommand=no",
            "RemoteCommand=none",
            "RequestTTY=no",
        ];
        let known;
        if let HostKeys::FirstSeen(file) = &self.host_keys {
            known = format!("UserKnownHostsFile=\"{}\"", file.display());
            options.extend(["StrictHostKeyChecking=accept-new", "GlobalKnownHostsFile=/dev/null", &known]);
        }
        let key = target.key.clone().filter(|_| !self.uses_only_config);
        let jump = target.jump.clone().filter(|_| !self.uses_only_config);
        if key.is_some() {
            options.push("IdentitiesOnly=yes");
        }
        let mut words: Vec<OsString> = options.iter().flat_map(|option| ["-o".into(), option.into()]).collect();
        let mut add = |flag: &str, value: Option<OsString>| {
            words.extend(value.into_iter().flat_map(|value| [flag.into(), value]));
        };
        add("-i", key.map(PathBuf::into_os_string));
        add("-l", target.user.clone().map(OsString::from));
        add("-p", target.port.map(|port| port.to_string().into()));
        add("-J", jump.map(OsString::from));
        words
    }
}

/// Logs in to hosts. Cheap to clone; all clones share their connections.
#[derive(Clone)]
pub struct Client(Arc<Shared>);

struct Shared {
    settings: Settings,
    folder: TempDir,
    sessions: parking_lot::Mutex<HashMap<(Target, Purpose), Slot>>,
    logins: Semaphore,
    passwords: parking_lot::Mutex<Passwords>,
}

/// The lock allows one log-in to a host at a time.
type Slot = Arc<Mutex<LastLogin>>;

#[derive(Default)]
struct LastLogin {
    session: WeakSession,
    failure: Option<(Instant, SshError)>,
}

impl Client {
    pub fn new(settings: Settings) -> std::io::Result<Self> {
        // Each process of `ssh` takes up to four, so the usual limit would be reached with 200 hosts.
        muster_sys::limits::raise_open_files()?;
        let folder = make_folder(&settings.runtime_dir)?;
        let (sessions, logins) = (parking_lot::Mutex::default(), Semaphore::new(LOGINS_MAX));
        Ok(Self(Arc::new(Shared { settings, folder, sessions, logins, passwords: parking_lot::Mutex::default() })))
    }

    /// Sets the password for hosts that accept no key. Jump hosts never get it.
    pub fn set_password(&self, password: Redacted<String>) {
        self.0.passwords.lock().password = Some(password);
    }

    pub fn password(&self) -> Option<Redacted<String>> {
        self.0.passwords.lock().password.clone()
    }

    /// Returns the existing session with a host, or logs in. Commands run with the rights of the account.
    pub async fn connect(&self, target: &Target) -> Result<Session, SshError> {
        self.connect_within(target, Purpose::Commands, &[]).await
    }

    /// The same for a jump host, which need not allow commands.
    pub async fn connect_jump(&self, target: &Target) -> Result<Session, SshError> {
        self.connect_within(target, Purpose::Forwarding, &[]).await
    }

    /// Reads the settings of `ssh` for a host. Opens no connection.
    pub async fn resolve(&self, target: &Target) -> Result<Resolved, SshError> {
        target.check().map_err(|error| SshError::new(target, Problem::UnknownName, error.to_string()))?;
        resolve(&self.0.settings, target).await
    }

    pub fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// `jumps` are the jump hosts whose log-ins are under way.
    async fn connect_within(&self, target: &Target, purpose: Purpose, jumps: &[Target]) -> Result<Session, SshError> {
        let asked = Instant::now();
        let slot = Arc::clone(self.0.sessions.lock().entry((target.clone(), purpose)).or_default());
        let mut last = slot.lock().await;
        if let Some(session) = last.session.alive() {
            return Ok(session);
        }
        // All who have waited for a log-in get its error. Otherwise each host behind a jump host would try it again in turn.
        if let Some((_, error)) = last.failure.as_ref().filter(|(failed, _)| *failed > asked) {
            return Err(error.clone());
        }
        let result = self.log_in(target, purpose, jumps).await;
        match &result {
            Ok(session) => last.session = session.downgrade(),
            Err(error) => last.failure = Some((Instant::now(), error.clone())),
        }
        result
    }

    async fn log_in(&self, target: &Target, purpose: Purpose, jumps: &[Target]) -> Result<Session, SshError> {
        let resolved = self.resolve(target).await?;
        let mut jumps = jumps.to_vec();
        jumps.extend((purpose == Purpose::Forwarding).then(|| target.clone()));
        let jump = self.connect_last_jump(target, &resolved, jumps).await?;
        let error = match self.open_with_keys(target, purpose, jump.as_ref()).await {
            Ok(connection) => return Ok(Session::new(target, resolved, connection, jump)),
            Err(error) => error,
        };
        self.note_refusal(target, &error);
        let Some((method, password)) =
            error.password_method().zip(self.password()).filter(|_| purpose == Purpose::Commands)
        else {
            return Err(error);
        };
        if !self.0.passwords.lock().refused_by.contains(target) {
            let command = with_password(self.0.settings.command(), method, &password);
            match self.open(command, target, purpose, jump.as_ref()).await {
                Ok(mut connection) => {
                    // It may get a key now.
                    self.0.passwords.lock().wanted_by.remove(target);
                    connection.by_password = true;
                    return Ok(Session::new(target, resolved, connection, jump));
                }
                Err(error) if error.problem != Problem::Denied => return Err(error),
                Err(_) => self.0.passwords.lock().refused_by.push(target.clone()),
            }
        }
        Err(SshError::new(target, Problem::PasswordWrong, ""))
    }

    /// The session with the jump host that connects to the target, if there is one.
    pub(crate) async fn connect_last_jump(
        &self,
        target: &Target,
        resolved: &Resolved,
        jumps: Vec<Target>,
    ) -> Result<Option<Session>, SshError> {
        let Some(jump) = &resolved.jump else { return Ok(None) };
        let jump = last_jump(jump, target)?;
        // In a loop, a log-in would wait for itself.
        if jumps.len() >= JUMPS_MAX || jumps.contains(&jump) {
            return Err(SshError::new(target, Problem::Settings, "too many jump hosts, or a loop"));
        }
        Box::pin(self.connect_within(&jump, Purpose::Forwarding, &jumps)).await.map(Some)
    }

    pub(crate) fn note_refusal(&self, target: &Target, error: &SshError) {
        if let Some(folder) = self.0.settings.refusals.as_ref().filter(|_| error.problem == Problem::Denied) {
            // The refusal is the error to report.
            muster_stdx::create_private_dir(folder).and_then(|()| fs_err::write(folder.join(&target.host), "")).ok();
        }
    }

    /// Does not repeat a recent refusal by an existing host: sshd and fail2ban block an address after a few.
    async fn open_with_keys(
        &self,
        target: &Target,
        purpose: Purpose,
        jump: Option<&Session>,
    ) -> Result<Connection, SshError> {
        let known = self.0.passwords.lock().wanted_by.get(target).cloned();
        if let Some((_, error)) = known.filter(|(at, _)| at.elapsed() < REFUSAL_KEPT) {
            return Err(error);
        }
        self.open(self.0.settings.command(), target, purpose, jump).await.inspect_err(|error| {
            if error.password_method().is_some() && matches!(self.0.settings.host_keys, HostKeys::Configured) {
                self.0.passwords.lock().wanted_by.insert(target.clone(), (Instant::now(), error.clone()));
            }
        })
    }

    /// Opens a new connection.
    pub(crate) async fn open(
        &self,
        mut command: Command,
        target: &Target,
        purpose: Purpose,
        jump: Option<&Session>,
    ) -> Result<Connection, SshError> {
        let _one = self.0.logins.acquire().await;
        let sockets = Sockets::new(self.0.folder.path());
        command.args(purpose.options());
        self.add_route(&mut command, target, jump);
        let limit = self.0.settings.login_timeout;
        Box::pin(Connection::open(command, sockets, target, limit)).await
    }

    /// Adds the options of a target, which is reached through this session if it has a jump host.
    pub(crate) fn add_route(&self, command: &mut Command, target: &Target, jump: Option<&Session>) {
        if let Some(jump) = jump {
            // Must precede the options of the target, because `ssh` uses the first value.
            command.arg("-o").arg(format!("ProxyCommand={}", jump.proxy_command()));
        }
        let direct = Target { jump: None, ..target.clone() };
        command.args(self.0.settings.options(&direct));
    }
}

/// Returns the last jump host before the target, which itself is reached through the others.
fn last_jump(jump: &str, target: &Target) -> Result<Target, SshError> {
    let (before, last) = jump.rsplit_once(',').map_or((None, jump), |(before, last)| (Some(before), last));
    let parsed = last.trim().parse::<Target>();
    let parsed = parsed.map_err(|error| SshError::new(target, Problem::Settings, error.to_string()))?;
    Ok(Target { jump: before.map(str::to_owned), ..parsed })
}

/// Creates a folder for sockets: in the runtime folder, or in `/tmp` if that path is too long.
fn make_folder(runtime_dir: &Path) -> std::io::Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    let prefix = format!("ssh-{}-", std::process::id());
    builder.prefix(&prefix).permissions(Permissions::from_mode(0o700));
    if runtime_dir.as_os_str().len() > FOLDER_LENGTH_MAX {
        return builder.tempdir_in("/tmp");
    }
    remove_stale_folders(runtime_dir);
    create_in_private_dir(runtime_dir, || builder.tempdir_in(runtime_dir))
}

/// Removes the folders of processes that were killed.
fn remove_stale_folders(runtime_dir: &Path) {
    for entry in fs_err::read_dir(runtime_dir).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let owner = name.to_str().and_then(|name| name.strip_prefix("ssh-")?.split_once('-')?.0.parse::<u32>().ok());
        if owner.is_some_and(|process| !Path::new(&format!("/proc/{process}")).exists()) {
            // Another process may be removing it, too.
            fs_err::remove_dir_all(entry.path()).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jump_hosts_are_taken_from_the_end() {
        let target = Target::new("x");
        let last = last_jump("one,me@two:2222", &target).unwrap();
        let expected = Target { user: Some("me".to_owned()), port: Some(2222), ..Target::new("two") };
        assert_eq!(last, Target { jump: Some("one".to_owned()), ..expected });
        assert_eq!(last_jump("one", &target).unwrap(), Target::new("one"));
        assert!(last_jump("-oProxyCommand=x", &target).is_err());
    }
}
