//! Connects to an SFTP server, a host or a node, and again when the connection is lost.

use std::collections::HashMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use muster_ssh::{HostKeys, Problem, Settings, SshError, Target};
use muster_types::shell::quote;
use tokio::process::Command;
use tokio::sync::Mutex;

use super::connection::{Connection, Peer};
use super::packet::{self as p, Packet};
use super::shell::MISSING_TOOL;
use crate::location::Route;
use crate::name::{self, within};
use crate::{Access, Connector, ErrorKind, NodeReader, Result, StorageError};

/// If this variable is set, `ssh` has started the program to get a password, and it must print the value.
pub const PASSWORD_VARIABLE: &str = muster_ssh::install::PASSWORD_VARIABLE;

/// The device and number of files, by their paths.
type Inodes = HashMap<String, (u64, u64)>;

/// A second connection to a host, for what SFTP cannot do.
#[derive(Default)]
enum Shell {
    #[default]
    Untried,
    Open(Arc<Connection>),
    /// The account may only use SFTP, or the host lacks basic tools.
    Unavailable,
}

pub(super) struct Login {
    target: Target,
    route: Route,
    access: Access,
    folder: PathBuf,
    /// With the path that was named.
    node: Option<(Arc<dyn NodeReader>, String)>,
    connection: Mutex<Option<Arc<Connection>>>,
    shell: Mutex<Shell>,
    /// The folders that were searched for hard links, and what was found.
    searched: Mutex<(Vec<String>, Inodes)>,
}

impl Login {
    pub(super) fn new(
        (host, route): (&str, Route),
        path: &str,
        access: &Access,
        connector: &Connector,
    ) -> Result<Self> {
        let invalid = |error: muster_ssh::TargetError| StorageError::new(ErrorKind::Invalid, error.to_string());
        let (mut target, mut node) = (Target::new(host), None);
        if route == Route::Node {
            let unreachable = || StorageError::new(ErrorKind::Invalid, "only `muster copy NODES:/PATH` reads nodes");
            node = Some((connector.nodes.clone().ok_or_else(unreachable)?, path.to_owned()));
        } else {
            target = host.parse().map_err(invalid)?;
            target.user = access.login.as_ref().map(|login| login.user.clone()).or(target.user);
            target.check().map_err(invalid)?;
        }
        let (access, folder) = (access.clone(), connector.folder.clone());
        let (connection, shell, searched) = Default::default();
        Ok(Self { target, route, access, folder, node, connection, shell, searched })
    }

    fn settings(&self) -> Settings {
        Settings { config: self.access.get("MUSTER_SSH_CONFIG").map(PathBuf::from), ..Settings::new("") }
    }

    fn command(&self) -> Result<Command> {
        let (mut settings, mut options) = (self.settings(), Vec::new());
        let login = if self.route == Route::Subsystem { self.access.login_for(&self.target.host)? } else { None };
        let mut target = self.target.clone();
        if let Some(login) = &login {
            target.user.get_or_insert_with(|| login.user.clone());
            options.extend(["BatchMode=no", "NumberOfPasswordPrompts=1"]);
        }
        if self.access.login.is_some() {
            muster_stdx::create_private_dir(&self.folder)?;
            settings.config = Some("/dev/null".into());
            settings.host_keys = HostKeys::FirstSeen(self.folder.join("known_hosts"));
            options.push("PreferredAuthentications=password,keyboard-interactive");
        } else if login.is_some() {
            // Otherwise the password would be the answer to the question about an unknown key.
            options.push("StrictHostKeyChecking=yes");
        }
        let mut ssh = settings.sftp(&target, &options.into_iter().map(str::to_owned).collect::<Vec<_>>());
        ssh.envs(self.access.exposed());
        if let Some(login) = login {
            let program = format!("/proc/{}/exe", std::process::id());
            ssh.env("SSH_ASKPASS", program)
                .env("SSH_ASKPASS_REQUIRE", "force")
                .env(PASSWORD_VARIABLE, login.password.expose());
        }
        Ok(ssh)
    }

    pub(super) async fn connect(&self) -> Result<Arc<Connection>> {
        let mut current = self.connection.lock().await;
        if let Some(connection) = current.clone().filter(|connection| connection.is_alive()) {
            return Ok(connection);
        }
        let connection = match &self.node {
            Some((reader, path)) => {
                Connection::open(reader.file_server(&self.target.host, path), Peer::Server).await?.map_err(
                    |messages| {
                        // A node that has answered before may come back.
                        let kind = if current.is_some() { ErrorKind::Temporary } else { ErrorKind::Failed };
                        StorageError::new(
                            kind,
                            reader.failure(&messages).as_deref().unwrap_or("the connection was lost"),
                        )
                    },
                )?
            }
            None => Box::pin(self.log_in()).await?,
        };
        Ok(Arc::clone(current.insert(Arc::new(connection))))
    }

    async fn log_in(&self) -> Result<Connection> {
        let mut opened = Connection::open(self.command()?, Peer::Server).await?;
        let lacks_server = |messages: &String| {
            messages.contains("subsystem request") || SshError::of_login("", messages).problem == Problem::Lost
        };
        if self.route == Route::Host && opened.as_ref().is_err_and(lacks_server) {
            opened = self.open_shell().await?;
        }
        opened.map_err(|messages| {
            if let Some(tool) = messages.lines().find_map(|line| line.strip_prefix(MISSING_TOOL)) {
                let message = format!("it has no SFTP server, and the program `{tool}` is missing");
                return StorageError::new(ErrorKind::Failed, message).hint("install one of them there");
            }
            let error = SshError::of_login(&self.target, &messages);
            let (kind, hint) = match (error.problem, error.problem.hint().replace("HOST", &error.host)) {
                (Problem::Denied | Problem::TooManyKeys, hint) => (ErrorKind::Denied, hint),
                (Problem::Busy, _) if self.route == Route::Host => {
                    return StorageError::new(ErrorKind::Temporary, error.to_string()).busy();
                }
                (problem, hint) if problem.is_temporary() => (ErrorKind::Temporary, hint),
                (_, hint) => (ErrorKind::Failed, hint),
            };
            StorageError::new(kind, error.to_string()).hint(hint)
        })
    }

    async fn open_shell(&self) -> Result<std::result::Result<Connection, String>> {
        Connection::open(self.settings().script(&self.target, "exec /bin/sh"), Peer::Shell).await
    }

    async fn shell(&self) -> Result<Option<Arc<Connection>>> {
        let first = self.connect().await?;
        if first.peer == Peer::Shell {
            return Ok(Some(first));
        }
        let mut shell = self.shell.lock().await;
        match &*shell {
            Shell::Open(connection) if connection.is_alive() => return Ok(Some(Arc::clone(connection))),
            Shell::Unavailable => return Ok(None),
            _ => {}
        }
        let opened = match self.open_shell().await?.map_err(|messages| SshError::of_login(&self.target, &messages)) {
            Ok(connection) => Some(Arc::new(connection)),
            Err(error) if error.problem == Problem::Lost && matches!(*shell, Shell::Untried) && first.is_alive() => {
                None
            }
            Err(error) => {
                let kind = if error.problem.is_temporary() { ErrorKind::Temporary } else { ErrorKind::Failed };
                return Err(StorageError::new(kind, error.to_string()));
            }
        };
        *shell = opened.clone().map_or(Shell::Unavailable, Shell::Open);
        Ok(opened)
    }

    /// On a host, gives a file the access control list of another one, or none if that has none.
    pub(super) async fn copy_acl(&self, from: &str, to: &str) -> Result<()> {
        if self.route != Route::Host {
            return Ok(());
        }
        let Some(shell) = Box::pin(self.shell()).await? else { return Ok(()) };
        match shell.ask(Packet::extended(p::COPY_ACL).path(from).path(to)).await {
            Err(error) if !error.ends_copy() => Err(StorageError::new(ErrorKind::Failed, "its ACL cannot be kept")
                .hint("install `setfacl` on the host, or remove the file first")),
            result => result.map(drop),
        }
    }

    pub(super) async fn close(&self) {
        let shell = std::mem::take(&mut *self.shell.lock().await);
        if let Shell::Open(connection) = shell
            && let Some(connection) = Arc::into_inner(connection)
        {
            connection.close().await;
        }
        if let Some(connection) = self.connection.lock().await.take().and_then(Arc::into_inner) {
            connection.close().await;
        }
    }

    /// Asks a host for what SFTP does not tell. `None` for other servers.
    async fn run(&self, script: &str) -> Option<std::process::Output> {
        let command = (self.route == Route::Host).then(|| self.settings().script(&self.target, script));
        command?.stdin(Stdio::null()).output().await.ok()
    }

    /// The inode of a file with several names. Its host is searched once for all such files in `folder`.
    pub(super) async fn inode(&self, path: &str, folder: &str) -> Option<(u64, u64)> {
        let (folders, inodes) = &mut *self.searched.lock().await;
        if !folders.iter().any(|searched| within(path, searched).is_some()) {
            folders.push(folder.to_owned());
            let script = format!(
                "cd -P {} && echo // && find . -type f -links +1 -exec stat -c '%d %i %n//' {{}} +",
                quote(folder)
            );
            let printed = name::encode(&self.run(&script).await?.stdout);
            inodes.extend(printed.split("//\n").filter_map(|line| {
                let (numbers, name) = line.split_once(" ./")?;
                let (device, inode) = numbers.split_once(' ')?;
                Some((crate::location::join(folder, name), (device.parse().ok()?, inode.parse().ok()?)))
            }));
        }
        inodes.get(path).copied()
    }

    pub(super) async fn is_mount_point(&self, path: &str) -> bool {
        let script = format!(
            "test -f {0} && cut -d ' ' -f 5 /proc/self/mountinfo | grep -qxF \"$(readlink -f {0})\"",
            quote(path)
        );
        self.run(&script).await.is_some_and(|output| output.status.success())
    }
}
