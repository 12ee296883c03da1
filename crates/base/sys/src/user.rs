//! User namespaces, in which a plain user's process is root over its own resources only.

use std::io;
use std::process::Command;

/// Maps the ids of a user namespace to those of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdMap {
    /// The machine's user and group that are root inside.
    pub uid: u32,
    pub gid: u32,
    /// Further users and groups, mapped by `newuidmap` and `newgidmap`; without them there is only root.
    pub others: Option<Others>,
}

/// A range of subordinate ids, from subuid(5) and subgid(5). Inside the namespace they start at 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Others {
    pub first_uid: u32,
    pub first_gid: u32,
    pub count: u32,
}

impl IdMap {
    /// Writes the map of a process in a new user namespace. The caller must be the same user, outside the namespace.
    pub fn write(&self, pid: u32) -> io::Result<()> {
        let Some(others) = &self.others else {
            let write = |name: &str, text: &str| fs_err::write(format!("/proc/{pid}/{name}"), text);
            // The kernel requires this: otherwise the process could leave groups that are used to deny access.
            write("setgroups", "deny")?;
            write("uid_map", &format!("0 {} 1", self.uid))?;
            return write("gid_map", &format!("0 {} 1", self.gid));
        };
        map_ids("newuidmap", pid, IdRanges { own: self.uid, first: others.first_uid, count: others.count })?;
        map_ids("newgidmap", pid, IdRanges { own: self.gid, first: others.first_gid, count: others.count })
    }
}

/// The id that becomes 0 in the namespace, and the subordinate ids that follow it.
#[derive(Clone, Copy)]
struct IdRanges {
    own: u32,
    first: u32,
    count: u32,
}

fn map_ids(program: &str, pid: u32, ids: IdRanges) -> io::Result<()> {
    let numbers = [pid, 0, ids.own, 1, 1, ids.first, ids.count].map(|number| number.to_string());
    let output = Command::new(program).args(numbers).output()?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("{program} failed: {}", said.trim())))
}

/// Whether this process is in a created user namespace, where its privileges apply only inside.
pub fn is_inside() -> bool {
    // Without the file, the kernel has no user namespaces.
    fs_err::read_to_string("/proc/self/uid_map").is_ok_and(|map| !is_of_machine(&map))
}

/// Whether processes here can switch to other users; they cannot where only root is mapped.
pub fn has_accounts() -> bool {
    // Kernels before 3.19 lack the file and deny nothing.
    !fs_err::read_to_string("/proc/self/setgroups").is_ok_and(|allowed| allowed.trim() == "deny")
}

/// Whether this process is root on the machine, and not only in a namespace.
pub fn is_root_of_machine() -> bool {
    nix::unistd::geteuid().is_root() && !is_inside()
}

/// The initial namespace maps every id to itself.
fn is_of_machine(map: &str) -> bool {
    map.split_whitespace().eq(["0", "0", "4294967295"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_namespace_is_distinguished_from_others() {
        assert!(is_of_machine("         0          0 4294967295\n"));
        assert!(!is_of_machine("         0       1000          1\n"));
        assert!(!is_of_machine("0 1000 1\n1 100000 65536\n"));
    }
}
