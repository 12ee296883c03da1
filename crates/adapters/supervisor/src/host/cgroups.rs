//! Chooses the cgroups of a cluster, and says what its nodes lack there.

use std::io::{self, PipeWriter};
use std::process::{Command, Stdio};
use std::time::Duration;

use muster_provider::{Finding, MachineBatch};
use muster_sys::cgroup::Cgroups;
use muster_sys::cgroup::scope::{self, Manager, Scope};
use muster_sys::user::is_root_of_machine;
use muster_sys::user::name_of;

use crate::layout::Layout;
use crate::running;

/// systemd sends it to all processes of a scope that it stops. Programs ignore it, so the supervisor can stop them in order.
pub(crate) const STOP_SIGNAL: i32 = libc::SIGURG;
/// Longer than the supervisor waits for any machine.
const STOP_TIMEOUT: Duration = Duration::from_secs(150);

/// The cgroups of the last supervisor, which may be gone.
pub(crate) fn recorded(layout: &Layout) -> io::Result<Cgroups> {
    match fs_err::read_to_string(layout.cgroups()) {
        Ok(text) => Ok(Cgroups::from_kept(&layout.name, &text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Cgroups::detect_all(&layout.name),
        Err(error) => Err(error),
    }
}

/// Shows what nodes get: the cgroups of the running supervisor, or what a new one would have.
pub(crate) fn available(layout: &Layout) -> io::Result<Cgroups> {
    match running::find(layout) {
        Some(_) if is_root_of_machine() || layout.cgroups().exists() => recorded(layout),
        Some(_) => Ok(Cgroups::none(&layout.name)),
        None => Cgroups::of_new_scope(&layout.name),
    }
}

/// The place of a supervisor among the units of systemd.
pub(crate) struct Placement {
    /// False if the cgroup that it is in belongs to a terminal or a service, which a node could end by exceeding its memory.
    pub(crate) has_cgroups: bool,
    /// The process that keeps the log-in open ends when this is closed.
    _session: Option<PipeWriter>,
}

/// Moves this process, the supervisor, into a scope of its own if systemd offers one.
pub(crate) fn enter_scope(layout: &Layout) -> io::Result<Placement> {
    let Some(manager) = Manager::find() else { return Ok(Placement { has_cgroups: true, _session: None }) };
    let session = (!is_root_of_machine() && scope::is_in_session()).then(keep_session).transpose()?;
    let description = format!("Nodes of Muster's cluster {}", layout.name);
    let wanted =
        Scope { name: &layout.name, description: &description, stop_signal: STOP_SIGNAL, stop_timeout: STOP_TIMEOUT };
    let entered =
        manager.enter(&wanted).inspect_err(|error| tracing::warn!(%error, "nodes have no scope of their own"));
    Ok(Placement { has_cgroups: entered.is_ok() || is_root_of_machine(), _session: session })
}

/// logind stops a user's service manager, and its scopes with it, when the last process of the last log-in has ended.
fn keep_session() -> io::Result<PipeWriter> {
    let (reader, writer) = io::pipe()?;
    let mut waits = Command::new("/bin/sh");
    waits.args(["-c", "read -r line", "muster-keeps-this-session"]);
    waits.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    Ok(writer)
}

/// How an ordinary user gets cgroups.
pub fn remedy_for_users() -> String {
    format!(
        "log in through systemd, which needs `{}`, or run muster in a unit with Delegate=yes, or with sudo; a running \
         cluster gets cgroups when its supervisor starts again",
        muster_sys::for_apt_or_dnf("apt-get install libpam-systemd dbus-user-session", "dnf install systemd-pam")
    )
}

pub fn logout() -> Option<Finding> {
    let user = name_of(nix::unistd::geteuid().as_raw());
    scope::ends_at_logout(&user).then(|| {
        Finding::gap("log-out", "systemd ends your programs when you log out", "nodes stop then, and keep their data")
            .remedy(format!("to keep them running: loginctl enable-linger {user}"))
    })
}

pub fn no_cpu_limit() -> Finding {
    Finding::gap("CPU limits", "the cgroup controller `cpu` is not available", "`cpus` of a `size` is not enforced")
        .remedy(
            "for ordinary users, set `Delegate=cpu memory pids` with `sudo systemctl edit user@.service`, and reboot",
        )
}

pub fn no_swap_limit() -> Finding {
    Finding::gap("swap limits", "the kernel does not account swap", "a node can exceed its `memory` by swapping")
        .remedy("boot with swapaccount=1")
}

/// The limits of these machines that will not be enforced.
pub fn unenforced(wanted: &[MachineBatch], cgroups: &Cgroups) -> impl Iterator<Item = Finding> + use<> {
    let cpus = wanted.iter().any(|batch| batch.size.cpus.is_some()) && !cgroups.can_limit_cpus();
    let swap = wanted.iter().any(|batch| batch.size.memory.is_some()) && !cgroups.can_limit_swap();
    cpus.then(no_cpu_limit).into_iter().chain(swap.then(no_swap_limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_that_systemd_has_left_is_removed_unless_other_processes_are_in_it() {
        let around = Cgroups::detect(&format!("scopes-{}", std::process::id())).unwrap();
        let place = around.places("slice").into_iter().find(|(controller, _)| controller.is_none());
        let Some((_, slice)) = place.filter(|_| around.create("slice").is_ok()) else {
            muster_testkit::skipped("this user has no cgroups of version 2");
        };
        let in_scope = |name: &str| {
            let folder = slice.join(format!("muster-{name}-1.scope"));
            let cgroups = Cgroups::from_kept(name, &format!("v2 {}", folder.display()));
            cgroups.create("node").unwrap();
            (cgroups, folder)
        };
        let sleeper = || Command::new("sleep").arg("600").spawn().unwrap();

        let (cgroups, folder) = in_scope("killed");
        let mut node = sleeper();
        cgroups.add("node", node.id()).unwrap();
        cgroups.remove_all().unwrap();
        let is_left = folder.exists();

        let (cgroups, folder) = in_scope("used");
        let mut other = sleeper();
        fs_err::create_dir(folder.join("other")).unwrap();
        fs_err::write(folder.join("other/cgroup.procs"), other.id().to_string()).unwrap();
        cgroups.remove_all().unwrap();
        let other_has_ended = other.try_wait().unwrap().is_some();

        around.remove_all().unwrap();
        assert!(!node.wait().unwrap().success() && !other.wait().unwrap().success());
        assert!(!is_left);
        assert!(!other_has_ended);
    }
}
