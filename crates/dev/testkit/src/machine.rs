//! Checks what the machine that runs the tests supports.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::sync::atomic::{AtomicU16, Ordering};

use crate::{skipped, user};

/// Ports for servers of tests.
const PORTS: Range<u16> = 15_000..32_000;
/// The number of `CAP_SYS_ADMIN`, see capabilities(7).
const CAP_SYS_ADMIN: u32 = 21;

/// Whether sandbox nodes can be created here. Reports the reason if not, so that a test can simply return:
/// `if !can_make_nodes() { return; }`
pub fn can_make_nodes() -> bool {
    unless(why_no_nodes(user::asked()))
}

/// The same for sandboxes of plain users.
pub fn can_make_nodes_as_plain_user() -> bool {
    unless(why_no_nodes(user::plain()))
}

/// As `can_make_nodes`, but only for networks, created by the test itself.
pub fn can_make_networks() -> bool {
    unless(why_no_namespaces())
}

fn unless(reason: Option<String>) -> bool {
    match reason {
        Some(reason) => {
            skipped(&reason);
            false
        }
        None => true,
    }
}

fn why_no_namespaces() -> Option<String> {
    let status = fs_err::read_to_string("/proc/self/status").expect("Linux has /proc");
    let may = nix::unistd::geteuid().is_root() && has_capability(&status, CAP_SYS_ADMIN);
    (!may).then(|| "namespaces need root with CAP_SYS_ADMIN".to_owned())
}

fn why_no_nodes(user: Option<u32>) -> Option<String> {
    let is_plain = !nix::unistd::geteuid().is_root() || user.is_some();
    if is_plain && !can_make_namespaces(user) {
        return Some("plain users may not make namespaces here: `muster doctor` says why".to_owned());
    }
    if let Some(reason) = why_no_namespaces().filter(|_| !is_plain) {
        return Some(reason);
    }
    let systems = fs_err::read_to_string("/proc/filesystems").expect("Linux has /proc");
    let overlay = systems.split_whitespace().any(|word| word == "overlay");
    // It may be a module that has not been loaded yet.
    let module = || fs_err::read_dir("/sys/module/overlay").is_ok() || modprobe_overlay();
    (!overlay && !module()).then(|| "the kernel has no overlay file system".to_owned())
}

fn can_make_namespaces(user: Option<u32>) -> bool {
    let folder = tempfile::tempdir().expect("there is a place for temporary files");
    user::give(user, folder.path());
    let lent = user.map(|user| user::Lent { user, accounts: false });
    let mut command = user::command(lent, "unshare".as_ref(), &folder.path().join("lent"), folder.path());
    command.args(["--user", "--map-root-user", "--net", "--mount", "true"]);
    command.output().is_ok_and(|output| output.status.success())
}

fn modprobe_overlay() -> bool {
    std::process::Command::new("modprobe").arg("overlay").output().is_ok_and(|output| output.status.success())
}

fn has_capability(status: &str, number: u32) -> bool {
    let line = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let set = line.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok()).unwrap_or_default();
    set >> number & 1 == 1
}

/// An unused loopback port, for programs that need a fixed one. If possible, a test should pass a listener instead:
/// only this avoids a race with the next caller.
///
/// The port is below those that the kernel assigns to connections, which could take it while a server restarts.
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    // Tests run in several processes at once.
    let first = u16::try_from(std::process::id().wrapping_mul(97) % u32::from(PORTS.end - PORTS.start))
        .expect("it is less than a port");
    let offsets = std::iter::repeat_with(|| NEXT.fetch_add(1, Ordering::Relaxed)).take(PORTS.len());
    let ports = offsets.map(|offset| PORTS.start + first.wrapping_add(offset) % (PORTS.end - PORTS.start));
    let free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    ports.into_iter().find(free).expect("loopback has a free port")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_are_read_from_the_status() {
        let status = "Name:\tx\nCapEff:\t0000000000200000\n";
        assert!(has_capability(status, CAP_SYS_ADMIN));
        assert!(!has_capability(status, CAP_SYS_ADMIN + 1));
        assert!(!has_capability("Name:\tx\n", CAP_SYS_ADMIN));
    }

    #[test]
    fn a_free_port_can_be_bound() {
        assert!(TcpListener::bind((Ipv4Addr::LOCALHOST, free_port())).is_ok());
    }
}
