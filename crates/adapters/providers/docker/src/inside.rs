//! Runs inside a container: as its first process, as its agent, and as the end of connections from its owner.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{TryRecvError, sync_channel};
use std::time::Duration;

use muster_provider::{AgentStart, Size};
use muster_stdx::AgentUnit;
use muster_sys::mount;
use muster_sys::ping::ping;
use muster_types::{ByteSize, Redacted};
use nix::mount::{MntFlags, MsFlags, umount2};
use serde::{Deserialize, Serialize};

use crate::images::command::ImageCommand;
use crate::program::PROGRAM;
use crate::settings::Init;

pub(crate) const DIAL: &str = "dial";
pub(crate) const PING: &str = "ping";
/// The byte that both send on success; the connection's own data follows.
pub(crate) const CONNECTED: u8 = b'+';
/// Starts the line on stderr with the number of bytes that have followed it.
pub(crate) const LENGTH: &str = "length ";
/// Both report a failure on stderr as one of these marks, followed by its message.
pub(crate) const FAILURES: [(&str, io::ErrorKind); 5] = [
    ("error=refused ", io::ErrorKind::ConnectionRefused),
    ("error=unreachable ", io::ErrorKind::HostUnreachable),
    ("error=unreachable ", io::ErrorKind::NetworkUnreachable),
    ("error=timeout ", io::ErrorKind::TimedOut),
    (OTHER_FAILURE, io::ErrorKind::Other),
];
const OTHER_FAILURE: &str = "error=other ";
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
const PING_LIMIT: Duration = Duration::from_secs(5);
/// How long to wait for more data after one side has closed the connection.
const LINGER: Duration = Duration::from_mins(1);

/// `/run` is empty at each start of a container.
const FOLDER: &str = "/run/muster";
const START: &str = "/run/muster/start.json";
/// The paths of systemd with and without a merged `/usr`.
pub(crate) const SYSTEMD: [&str; 2] = ["/usr/lib/systemd/systemd", "/lib/systemd/systemd"];
const UNITS: &str = "/run/systemd/system";
/// The value of the variable `container`, by which programs recognise a container of Docker.
const CONTAINER: &str = "docker";

/// Folders that every machine needs but some images lack, with their modes.
const FOLDERS: [(&str, u32); 3] = [("/tmp", 0o1777), ("/var/lib", 0o755), ("/var/log", 0o755)];

/// The parameters of a container; the first argument of its first process.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) user_data: String,
    pub(crate) init: Init,
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) cpus: Option<f64>,
    #[serde(default)]
    pub(crate) command: ImageCommand,
    /// What the engine has given the first process.
    #[serde(default)]
    pub(crate) environment: BTreeMap<String, String>,
    /// Changes with every start.
    #[serde(default)]
    pub(crate) boot_id: String,
    #[serde(default)]
    pub(crate) rebooted_from_inside: bool,
}

/// Runs `muster container …`; returns the exit code. The calling process must have one thread. `agent` runs in a child process of
/// the first one, and is restarted each time it exits.
pub fn run(words: &[String], mut agent: impl FnMut(AgentStart) -> i32) -> io::Result<i32> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        // Starts itself again without the parameters, so that process lists do not show them.
        ["init", start] => begin(start).and_then(|()| become_init()).map(|never| match never {}),
        ["init"] => first_process(&mut agent),
        ["agent"] => Ok(agent(read()?.into())),
        ["run", words @ ..] => {
            let Start { command, environment, .. } = read()?;
            command.exec(&environment, words).map(|never| match never {})
        }
        [DIAL, address] => {
            dial(address.parse().map_err(io::Error::other)?).map_or_else(|error| report(&error), |()| Ok(0))
        }
        [PING, address] => {
            answer(address.parse().map_err(io::Error::other)?).map_or_else(|error| report(&error), |()| Ok(0))
        }
        _ => Err(io::Error::other("this command only works in containers that muster has created")),
    }
}

impl From<Start> for AgentStart {
    fn from(start: Start) -> Self {
        let Start { user_data, memory_bytes, cpus, boot_id, rebooted_from_inside, .. } = start;
        let limits = Size { name: None, memory: memory_bytes.map(ByteSize), cpus };
        Self {
            boot_id: Some(boot_id),
            rebooted_from_inside,
            limits: Box::new(move || limits.clone()),
            ..Self::new(Redacted::new(user_data))
        }
    }
}

fn begin(start: &str) -> io::Result<()> {
    for (folder, mode) in FOLDERS {
        if !Path::new(folder).exists() {
            fs_err::create_dir_all(folder)?;
            fs_err::set_permissions(folder, std::fs::Permissions::from_mode(mode))?;
        }
    }
    let variables = std::env::vars_os();
    let variables = variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    write(&Start { environment: variables.collect(), ..serde_json::from_str(start).map_err(io::Error::other)? })
}

fn write(start: &Start) -> io::Result<()> {
    let boot_id = fs_err::read_to_string("/proc/sys/kernel/random/uuid")?.trim().to_owned();
    let text = serde_json::to_vec(&Start { boot_id, ..start.clone() }).map_err(io::Error::other)?;
    fs_err::create_dir_all(FOLDER)?;
    // All users may run programs below it; its other files are readable by root only.
    fs_err::set_permissions(FOLDER, std::fs::Permissions::from_mode(0o711))?;
    muster_stdx::write_whole(Path::new(START), &text, 0o600)
}

fn read() -> io::Result<Start> {
    serde_json::from_slice(&fs_err::read(START)?).map_err(io::Error::other)
}

fn become_init() -> io::Result<Infallible> {
    Err(Command::new("/proc/self/exe").arg0("muster").args(["container", "init"]).exec())
}

fn first_process(agent: &mut impl FnMut(AgentStart) -> i32) -> io::Result<i32> {
    let start = read()?;
    if start.init == Init::Systemd {
        return become_systemd().map(|never| match never {});
    }
    match muster_sys::init::run(|| agent(start.clone().into())) {
        // A process inside requested a reboot, which containers may not do. All processes have ended, so start again.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            clear_run()?;
            write(&Start { rebooted_from_inside: true, ..start })?;
            become_init().map(|never| match never {})
        }
        ended => ended,
    }
}

/// Removes everything below `/run` except mounts.
fn clear_run() -> io::Result<()> {
    for entry in fs_err::read_dir("/run")? {
        let path = entry?.path();
        if path == Path::new(FOLDER) {
            continue;
        }
        let removed = if path.is_dir() && !path.is_symlink() {
            fs_err::remove_dir_all(&path)
        } else {
            fs_err::remove_file(&path)
        };
        if let Err(error) = removed {
            tracing::debug!(%error, "cannot remove a file below /run");
        }
    }
    Ok(())
}

/// Mounts a writable cgroup tree for systemd, which contains only the container's own cgroups.
fn become_systemd() -> io::Result<Infallible> {
    let cgroups = Path::new("/sys/fs/cgroup");
    umount2(cgroups, MntFlags::MNT_DETACH)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount::pseudo("cgroup2", cgroups, flags, "").map_err(io::Error::other)?;
    let command = format!("{PROGRAM} container agent");
    AgentUnit::in_container(&command, CONTAINER).write(Path::new(UNITS))?;
    let systemd = SYSTEMD.iter().find(|path| Path::new(path).is_file()).ok_or(io::ErrorKind::NotFound)?;
    Err(muster_stdx::systemd(Path::new(systemd), CONTAINER).exec())
}

/// Returns the exit code.
fn report(error: &io::Error) -> io::Result<i32> {
    let mark = FAILURES.iter().find(|(_, kind)| *kind == error.kind()).map_or(OTHER_FAILURE, |(mark, _)| mark);
    pass(io::stderr(), format!("{mark}{error}\n").as_bytes()).map(|()| 1)
}

fn answer(address: IpAddr) -> io::Result<()> {
    ping(address, PING_LIMIT)?;
    io::stdout().write_all(&[CONNECTED])
}

/// Connects its own input and output to an address.
fn dial(address: SocketAddr) -> io::Result<()> {
    let stream = TcpStream::connect_timeout(&address, CONNECT_LIMIT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(LINGER))?;
    pass(io::stdout(), &[CONNECTED])?;
    let up = stream.try_clone()?;
    // Nothing is sent: the channel is closed when the owner has closed its side.
    let (is_open, owner) = sync_channel::<()>(0);
    std::thread::spawn(move || {
        // If the other end takes no more data, the rest is discarded.
        copy(io::stdin(), &up, &mut 0).and_then(|()| up.shutdown(Shutdown::Write)).ok();
        io::copy(&mut io::stdin(), &mut io::sink()).ok();
        drop(is_open);
    });
    let mut length = 0;
    let is_idle = |error: io::Error| error.kind() == io::ErrorKind::WouldBlock;
    while copy(&stream, io::stdout(), &mut length).is_err_and(is_idle) && owner.try_recv() == Err(TryRecvError::Empty) {
    }
    // See `relay` for why it does not exit yet.
    pass(io::stderr(), format!("{LENGTH}{length}\n").as_bytes())?;
    owner.recv_timeout(LINGER).ok();
    Ok(())
}

/// Copies and counts all data, and flushes after each read.
fn copy(mut from: impl Read, mut to: impl Write, total: &mut usize) -> io::Result<()> {
    let mut buffer = vec![0; 32 * 1024];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(()),
            length => {
                pass(&mut to, &buffer[..length])?;
                *total += length;
            }
        }
    }
}

fn pass(mut to: impl Write, data: &[u8]) -> io::Result<()> {
    to.write_all(data)?;
    to.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_commands_are_refused() {
        let refused = run(&["x".to_owned()], |_| 0).unwrap_err().to_string();
        assert!(refused.contains("containers that muster has created"), "{refused}");
    }

    #[test]
    fn a_connection_is_carried_until_its_end() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (far, _) = listener.accept().unwrap();
        near.write_all(b"all of it").unwrap();
        near.shutdown(Shutdown::Write).unwrap();
        let mut received = Vec::new();
        copy(&far, &mut received, &mut 0).unwrap();
        assert_eq!(received, b"all of it");
    }
}
