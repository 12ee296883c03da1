//! Asks systemd for a scope unit: a cgroup that is delegated to this process, apart from the log-in, terminal or service that
//! has started it. See systemd.scope(5) and org.freedesktop.systemd1(5).

use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::user::is_root_of_machine;

/// The beginning of the names of our scopes.
const PREFIX: &str = "muster-";
/// Where systemd mounts the hierarchy of version 2: alone, or beside those of version 1.
const UNIFIED: &str = "/sys/fs/cgroup";
const HYBRID: &str = "/sys/fs/cgroup/unified";
/// systemd answers the request before it has moved the process.
const MOVE_TIMEOUT: Duration = Duration::from_secs(25);
/// How long systemd may take to notice that a scope is empty.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// A service manager that can give this process a scope: the user's own, or for root that of the system.
#[derive(Debug, Clone)]
pub struct Manager {
    /// The socket of the user's bus.
    bus: Option<PathBuf>,
    /// The top of its cgroups.
    cgroup: PathBuf,
    /// The unit that this process is in.
    unit: String,
}

/// The settings of a new scope.
#[derive(Debug, Clone, Copy)]
pub struct Scope<'a> {
    /// A part of its name: letters, digits and `-`.
    pub name: &'a str,
    pub description: &'a str,
    /// What all its processes receive when it is stopped, as at a shutdown.
    pub stop_signal: i32,
    /// After this time they are killed.
    pub stop_timeout: Duration,
}

impl Manager {
    /// `None` without systemd, and for a process that should stay where it is: in a unit that is delegated already, or in a
    /// cgroup outside the user's slice, such as that of a batch job.
    pub fn find() -> Option<Self> {
        let own = own_cgroup()?;
        let unit = unit_of(&own)?.to_owned();
        let manager = if is_root_of_machine() {
            Self { bus: None, cgroup: UNIFIED.into(), unit }
        } else {
            let uid = nix::unistd::geteuid();
            let slice = format!("user.slice/user-{uid}.slice");
            let mount = [UNIFIED, HYBRID].map(Path::new).into_iter().find(|mount| mount.join(&slice).is_dir())?;
            let bus = PathBuf::from(format!("/run/user/{uid}/bus"));
            if !Path::new(&own).starts_with(&slice) || is_delegated(&mount.join(&own)) || !bus.exists() {
                return None;
            }
            Self { bus: Some(bus), cgroup: mount.join(slice).join(format!("user@{uid}.service")), unit }
        };
        // A manager outside this PID namespace is listed as 0, and would take our process id for that of another process.
        let processes = fs_err::read_to_string(manager.cgroup.join("init.scope/cgroup.procs")).ok()?;
        processes.lines().any(|pid| pid != "0").then_some(manager)
    }

    /// The cgroup whose controllers a scope gets.
    pub(crate) fn cgroup(&self) -> &Path {
        &self.cgroup
    }

    /// Whether this process is a part of a service, whose settings somebody has chosen for it.
    pub fn is_in_service(&self) -> bool {
        self.unit.rsplit('.').next() == Some("service")
    }

    /// Moves this process into a new scope, which ends with its last process.
    pub fn enter(&self, scope: &Scope<'_>) -> io::Result<()> {
        let pid = std::process::id().to_string();
        let name = format!("{PREFIX}{}-{pid}.scope", scope.name);
        let (signal, timeout) = (scope.stop_signal.to_string(), scope.stop_timeout.as_micros().to_string());
        let properties: [&[&str]; 8] = [
            &["PIDs", "au", "1", &pid],
            &["Description", "s", scope.description],
            // Also keeps systemd from stopping the unit when the kernel kills one of its processes for lack of memory.
            &["Delegate", "b", "true"],
            &["KillSignal", "i", &signal],
            &["TimeoutStopUSec", "t", &timeout],
            &["CollectMode", "s", "inactive-or-failed"],
            &["After", "as", "3", "local-fs.target", "remote-fs.target", "network.target"],
            // At a shutdown the controller stops first, so that it repairs nothing.
            &["Before", "as", "1", "muster.service"],
        ];
        let mut call = busctl(self.bus.as_deref());
        call.args(["call", "--", "org.freedesktop.systemd1", "/org/freedesktop/systemd1"]);
        call.args(["org.freedesktop.systemd1.Manager", "StartTransientUnit", "ssa(sv)a(sa(sv))", &name, "fail"]);
        let output = call.arg(properties.len().to_string()).args(properties.concat()).arg("0").output()?;
        if !output.status.success() {
            let reason = String::from_utf8_lossy(&output.stderr);
            return Err(io::Error::other(format!("systemd refuses the scope {name}: {}", reason.trim())));
        }
        let until = Instant::now() + MOVE_TIMEOUT;
        while !own_cgroup().is_some_and(|own| own.ends_with(&name)) {
            if Instant::now() > until {
                return Err(io::Error::new(io::ErrorKind::TimedOut, format!("systemd has not started {name}")));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    }
}

/// Whether this process belongs to a log-in that logind knows.
pub fn is_in_session() -> bool {
    own_cgroup().is_some_and(|own| is_session(&own))
}

/// Whether systemd ends the processes that this one leaves behind when its user logs out. It does not while the user
/// lingers, or while a process remains in a log-in, unless logind is set to kill those.
pub fn ends_at_logout(user: &str) -> bool {
    let is_in_slice = own_cgroup().is_some_and(|own| own.starts_with("user.slice/"));
    if is_root_of_machine() || !is_in_slice || Path::new("/var/lib/systemd/linger").join(user).exists() {
        return false;
    }
    let mut ask = busctl(None);
    ask.args(["get-property", "org.freedesktop.login1", "/org/freedesktop/login1"]);
    ask.args(["org.freedesktop.login1.Manager", "KillUserProcesses"]);
    !is_in_session() || !ask.output().is_ok_and(|output| output.stdout.starts_with(b"b false"))
}

/// The path of our scope, if a cgroup's path leads into one.
pub(crate) fn ours_above(cgroup: &str) -> Option<&str> {
    let unit = unit_of(cgroup).filter(|unit| unit.starts_with(PREFIX) && unit.rsplit('.').next() == Some("scope"))?;
    Some(&cgroup[..cgroup.rfind(unit)? + unit.len()])
}

/// Waits until systemd has removed the cgroup of a scope without processes, and removes it if systemd does not.
///
/// systemd tries only once, and gives up if another process removes a cgroup below it at that moment. Removing it first is
/// not safe either, since systemd reads there that the unit has ended.
pub(crate) fn remove_if_empty(folder: &Path) {
    let events = folder.join("cgroup.events");
    let until = Instant::now() + REMOVAL_TIMEOUT;
    while fs_err::read_to_string(&events).is_ok_and(|text| text.lines().any(|line| line == "populated 0")) {
        if Instant::now() > until {
            // Cgroups that the users of a node have created may be beyond the rights of this process.
            super::remove_tree(folder).ok();
            return;
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn busctl(user_bus: Option<&Path>) -> Command {
    let mut command = Command::new("busctl");
    command.env("PATH", crate::SEARCH_PATH).stdin(Stdio::null());
    command.args(user_bus.map(|socket| format!("--address=unix:path={}", socket.display())));
    command
}

/// The path of this process in the hierarchy of version 2, without the first slash.
fn own_cgroup() -> Option<String> {
    let text = fs_err::read_to_string("/proc/self/cgroup").ok()?;
    text.lines().find_map(|line| line.strip_prefix("0::/")).map(str::to_owned)
}

/// The innermost unit with processes in the path of a cgroup.
fn unit_of(cgroup: &str) -> Option<&str> {
    cgroup.rsplit('/').find(|part| matches!(part.rsplit_once('.'), Some((_, "scope" | "service"))))
}

fn is_session(cgroup: &str) -> bool {
    unit_of(cgroup).is_some_and(|unit| unit.starts_with("session-"))
}

/// systemd marks the cgroups of units with `Delegate=yes`, from version 251 on.
fn is_delegated(cgroup: &Path) -> bool {
    let Ok(path) = CString::new(cgroup.as_os_str().as_bytes()) else { return false };
    // SAFETY: both are C strings that outlive the call, and a size of 0 writes nothing.
    unsafe { libc::getxattr(path.as_ptr(), c"user.delegate".as_ptr(), std::ptr::null_mut(), 0) > 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_found_in_paths_of_cgroups() {
        let manager = "user.slice/user-7.slice/user@7.service";
        let ours = format!("{manager}/app.slice/muster-demo-1f-42.scope");
        assert_eq!(ours_above(&format!("{ours}/muster/demo-1f/shepherd")), Some(ours.as_str()));
        assert_eq!(ours_above(&ours), Some(ours.as_str()));
        for other in [&format!("{manager}/tmux-spawn-1.scope"), "system.slice/muster-agent.service", "muster/a/b", ""] {
            assert_eq!(ours_above(other), None, "{other}");
        }
        assert!(is_session("user.slice/user-7.slice/session-3.scope"));
        assert!(!is_session(&format!("{manager}/session.slice/dbus.service")));
    }
}
