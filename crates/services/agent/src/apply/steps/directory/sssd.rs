//! Asks SSSD whether it reaches its servers. While it does not, it answers "no such user" for all that it has not cached.

use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_program::Program;

use crate::apply::steps::context::Machine;
use crate::apply::subprocess;

/// `sssctl` would need the optional responder `ifp`, so the buses in this folder are asked directly.
const SOCKETS: &str = "/var/lib/sss/pipes/private";
const TIMEOUT: Duration = Duration::from_secs(10);

/// Whether SSSD says that one of its domains is offline. It finds that out with a lookup, so call this after one.
pub(super) async fn is_offline(machine: &Machine) -> bool {
    let Some(program) = machine.find("dbus-send").filter(|_| is_used(machine)) else { return false };
    for socket in sockets(machine) {
        let list = ["--dest=org.freedesktop.DBus", "/org/freedesktop/DBus", "org.freedesktop.DBus.ListNames"];
        let names = ask(&program, &socket, &list).await;
        for name in names.split_whitespace().filter(|name| name.starts_with("sssd.domain_")) {
            let destination = format!("--dest={name}");
            // The empty name stands for the domain of that process.
            let question = [destination.as_str(), "/sssd", "sssd.DataProvider.Backend.IsOnline", "string:"];
            if ask(&program, &socket, &question).await.trim() == "boolean false" {
                return true;
            }
        }
    }
    false
}

fn is_used(machine: &Machine) -> bool {
    let text = fs_err::read_to_string(machine.inside("/etc/nsswitch.conf")).unwrap_or_default();
    let lines = text.lines().filter_map(|line| line.split('#').next()?.trim().strip_prefix("passwd:"));
    lines.flat_map(str::split_whitespace).any(|service| service == "sss")
}

/// Depending on its version, SSSD has one bus, or a link to a bus for each domain.
fn sockets(machine: &Machine) -> Vec<PathBuf> {
    let paths = fs_err::read_dir(machine.inside(SOCKETS)).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.ends_with("sbus-master") || path.is_symlink()).collect()
}

/// Empty without an answer.
async fn ask(program: &Path, socket: &Path, question: &[&str]) -> String {
    let bus = format!("--bus=unix:path={}", socket.display());
    let command = subprocess::command(program, &[&[&bus, "--print-reply=literal"], question].concat());
    Program::new(command, TIMEOUT).run().await.map(|finished| finished.text()).unwrap_or_default()
}
