//! Finds the X server that the node's screen shows, and runs x11vnc for one viewer.

use std::io::{self, Read as _, Seek as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{RelayError, relay};

const SERVERS: [&str; 6] = ["X", "Xorg", "Xorg.bin", "Xvfb", "Xvnc", "Xtigervnc"];
const SOCKETS: &str = "/tmp/.X11-unix/X";
/// No settings of the user, no commands and files through the viewer, and no shared memory, which containers may lack.
const OPTIONS: [&str; 9] =
    ["-norc", "-inetd", "-nopw", "-safer", "-nocmds", "-notightfilexfer", "-noshm", "-xkb", "-quiet"];

/// What to do with which desktop.
#[derive(Debug, Clone, Copy)]
pub struct Desktop {
    /// The number of the display; `None`: the one on the screen.
    pub display: Option<u32>,
    pub is_view_only: bool,
    /// Only finds out whether it can be shown.
    pub is_check: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Server {
    display: u32,
    /// The number of its virtual terminal, if it has one.
    terminal: Option<u32>,
    authority: Option<String>,
    user: u32,
    group: u32,
}

/// Speaks VNC on the standard input and output. Returns the number of the display.
pub fn show_desktop(desktop: Desktop) -> Result<u32, RelayError> {
    let active = fs_err::read_to_string("/sys/class/tty/tty0/active").ok();
    let active = active.and_then(|name| name.trim().strip_prefix("tty")?.parse().ok());
    let server = choose(servers(), desktop.display, active, has_wayland())?;
    let Some(program) =
        std::env::split_paths(muster_sys::SEARCH_PATH).map(|folder| folder.join("x11vnc")).find(|path| path.exists())
    else {
        let hint = "add `x11vnc` to `packages` under `cloud_init` of its group, and run `muster up`";
        return Err(RelayError::new("x11vnc is not installed", hint));
    };
    if !desktop.is_check {
        serve(&program, &server, desktop.is_view_only)?;
    }
    Ok(server.display)
}

fn serve(program: &Path, server: &Server, is_view_only: bool) -> Result<(), RelayError> {
    let ((ours, theirs), mut log) = (UnixStream::pair()?, tempfile::tempfile()?);
    let mut command = Command::new(program);
    // As the owner of the server, who could otherwise attack a client that runs as root.
    command.uid(server.user).gid(server.group).env_clear().env("PATH", muster_sys::SEARCH_PATH).current_dir("/");
    command.args(OPTIONS).args(["-o", "/dev/stderr", "-display", &format!(":{}", server.display)]);
    command.args(server.authority.iter().flat_map(|path| ["-auth", path])).args(is_view_only.then_some("-viewonly"));
    nix::unistd::fchown(&log, Some(server.user.into()), None).map_err(io::Error::from)?;
    command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs)).stderr(log.try_clone()?);
    let mut child = command.spawn()?;
    // It holds the other end of the socket.
    drop(command);
    relay(ours.try_clone()?, ours, |stream| stream.shutdown(Shutdown::Both))?;
    let (status, mut messages) = (child.wait()?, Vec::new());
    log.rewind()?;
    log.take(64 << 10).read_to_end(&mut messages)?;
    if !status.success() && String::from_utf8_lossy(&messages).contains("XOpenDisplay") {
        let hint = "start the X server with `-auth FILE`, or allow its own user with `xhost +si:localuser:USER`";
        return Err(RelayError::new(format!("the X server of display :{} refuses x11vnc", server.display), hint));
    }
    Ok(())
}

fn choose(
    servers: Vec<Server>,
    wanted: Option<u32>,
    active: Option<u32>,
    has_wayland: bool,
) -> Result<Server, RelayError> {
    let list = |servers: &[Server]| servers.iter().map(|it| format!(":{}", it.display)).collect::<Vec<_>>().join(", ");
    let all = list(&servers);
    let is_shown = |server: &Server| match wanted {
        Some(display) => server.display == display,
        None => server.terminal.is_none() || server.terminal == active,
    };
    let mut shown: Vec<Server> = servers.into_iter().filter(is_shown).collect();
    if shown.iter().any(|server| server.terminal.is_some()) {
        shown.retain(|server| server.terminal.is_some());
    }
    let choose_one = format!("choose one with `--display`: {all}");
    match shown.as_slice() {
        [one] => Ok(one.clone()),
        [_, _, ..] => Err(RelayError::new("it runs several X11 sessions", choose_one)),
        [] if has_wayland && wanted.is_none() => Err(RelayError::new(
            "its desktop uses Wayland, and only X11 sessions can be shown",
            "log in with an Xorg session, or turn on the desktop's own screen sharing and reach it with `muster forward`",
        )),
        [] if all.is_empty() => Err(RelayError::new("it runs no X11 session", "start its display manager")),
        [] => Err(RelayError::new("its screen shows no such X11 session", choose_one)),
    }
}

fn entries(folder: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    fs_err::read_dir(folder.as_ref()).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn has_wayland() -> bool {
    let is_socket = |path: PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("wayland-"));
    entries("/run/user").flat_map(entries).any(is_socket)
}

fn servers() -> Vec<Server> {
    let sockets = fs_err::read_to_string("/proc/net/unix").unwrap_or_default();
    let displays = sockets.lines().filter_map(|line| {
        let mut fields = line.split_whitespace().skip(6);
        let (inode, path) = (fields.next()?, fields.next()?);
        Some((
            PathBuf::from(format!("socket:[{inode}]")),
            path.trim_start_matches('@').strip_prefix(SOCKETS)?.parse().ok()?,
        ))
    });
    let displays: std::collections::HashMap<PathBuf, u32> = displays.collect();
    let server = |process: PathBuf| {
        let name = fs_err::read_to_string(process.join("comm")).ok()?;
        SERVERS.contains(&name.trim()).then_some(())?;
        // The arguments lack the number if the server has chosen it.
        let display = entries(process.join("fd")).find_map(|file| displays.get(&fs_err::read_link(file).ok()?))?;
        let line = fs_err::read_to_string(process.join("cmdline")).ok()?;
        let owner = fs_err::metadata(&process).ok()?;
        Some(Server {
            display: *display,
            terminal: line.split('\0').find_map(|word| word.strip_prefix("vt")?.parse().ok()),
            authority: line.split('\0').skip_while(|word| *word != "-auth").nth(1).map(str::to_owned),
            user: owner.uid(),
            group: owner.gid(),
        })
    };
    let mut servers: Vec<Server> = entries("/proc").filter_map(server).collect();
    servers.sort_by_key(|server| server.display);
    servers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_session_on_the_screen_is_chosen() {
        let chosen = |servers: &[(u32, Option<u32>)], wanted, has_wayland| {
            let servers = servers.iter().map(|&(display, terminal)| Server {
                display,
                terminal,
                authority: None,
                user: 0,
                group: 0,
            });
            choose(servers.collect(), wanted, Some(2), has_wayland)
                .map(|server| server.display)
                .map_err(|error| error.message)
        };
        assert_eq!(chosen(&[(0, Some(1)), (1, Some(2)), (9, None)], None, true), Ok(1));
        assert_eq!(chosen(&[(0, Some(1)), (1, Some(2))], Some(0), false), Ok(0));
        assert!(chosen(&[(0, Some(1))], None, true).unwrap_err().contains("Wayland"));
        assert!(chosen(&[(8, None), (9, None)], None, false).unwrap_err().contains("several"));
        assert_eq!(chosen(&[], None, false).unwrap_err(), "it runs no X11 session");
    }
}
