//! Writes the files that make a new root the system of one node: its name, its address, the program and its units.

use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use muster_api::BOOTSTRAP_FILE;
use muster_stdx::{AgentUnit, create_private_dir, write_whole};
use muster_types::Redacted;

use super::server::Server;
use crate::messages::{BootDocument, PROGRAM};

const UNITS: &str = "/etc/systemd/system";
/// The initramfs has left the address, the router and the name servers of its lease here, one line each.
const LEASE: &str = "/lease";

pub(super) fn below(root: &Path, path: &str) -> PathBuf {
    root.join(path.trim_start_matches('/'))
}

fn write(root: &Path, path: &str, text: &str) -> io::Result<()> {
    let path = below(root, path);
    fs_err::create_dir_all(path.parent().unwrap_or(root))?;
    write_whole(&path, text.as_bytes(), 0o644)
}

/// All files but the user data.
pub(super) fn write_system(root: &Path, boot: &BootDocument) -> io::Result<()> {
    let lease = fs_err::read_to_string(LEASE)?;
    let mut lease = lease.lines();
    let (address, servers) = (lease.next().and_then(|line| line.split('/').next()), lease.nth(1).unwrap_or_default());
    let servers = servers.split_whitespace().fold(String::new(), |text, server| text + "nameserver " + server + "\n");
    let hosts = fs_err::read_to_string(below(root, "/etc/hosts"))?;
    write(root, "/etc/hostname", &format!("{}\n", boot.name))?;
    write(root, "/etc/hosts", &format!("{hosts}{} {}\n", address.unwrap_or("127.0.1.1"), boot.name))?;
    write(root, "/etc/resolv.conf", &servers)?;
    boot.network.iter().try_for_each(|(path, text)| write(root, path, text))?;
    if let Some(text) = boot.network.get(crate::node_network::ROUTER_UNIT) {
        enable(root, "muster-router.service", text)?;
    }
    // If the hardware clock is behind at a later boot, systemd-timesyncd starts from the time of this file.
    write(root, "/var/lib/systemd/timesync/clock", "")?;
    let program = below(root, PROGRAM);
    fs_err::create_dir_all(program.parent().unwrap_or(root))?;
    fs_err::copy("/proc/self/exe", program)?;
    write_agent_unit(root)
}

pub(super) fn write_user_data(root: &Path, user_data: &Redacted<String>) -> io::Result<()> {
    let path = below(root, BOOTSTRAP_FILE);
    create_private_dir(path.parent().unwrap_or(root))?;
    write_whole(&path, user_data.expose().as_bytes(), 0o600)
}

pub(super) fn write_agent_unit(root: &Path) -> io::Result<()> {
    enable(root, "muster-agent.service", &AgentUnit::on_host(&format!("{PROGRAM} machine-agent")).text())
}

/// It is stopped after the agent and before the network, so that it can save the last state.
pub(super) fn write_state_unit(root: &Path, server: &Server) -> io::Result<()> {
    let text = format!(
        "[Unit]\nDescription=Saves the identity of a diskless Muster node\nAfter=network.target\nBefore=muster-agent.service\n\n\
         [Service]\nExecStart={PROGRAM} provider-helper metal keep-state {} {}\nEnvironment=HOME=/root\n\
         Restart=always\nRestartSec=5\nTimeoutStopSec=10\n",
        server.address, server.mac
    );
    enable(root, "muster-state.service", &text)
}

fn enable(root: &Path, name: &str, text: &str) -> io::Result<()> {
    write(root, &format!("{UNITS}/{name}"), text)?;
    let wanted = below(root, UNITS).join("multi-user.target.wants");
    fs_err::create_dir_all(&wanted)?;
    match symlink(format!("{UNITS}/{name}"), wanted.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        linked => linked,
    }
}
