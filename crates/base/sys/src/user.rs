//! User namespaces, in which a plain user's process is root over its own resources only.

use std::ffi::OsStr;
use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::wait::{WaitStatus, waitpid};

use crate::folder_flags::make_tree_mutable;
use crate::spawn::NamespaceCommand;
use crate::{for_apt_or_dnf, is_installed};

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

/// `newuidmap` or `newgidmap` has refused a map. It is the inner error of an `io::Error`.
#[derive(Debug, thiserror::Error)]
#[error("{program} failed: {stderr}")]
pub struct IdMapError {
    pub program: &'static str,
    pub stderr: String,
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

fn map_ids(program: &'static str, pid: u32, ids: IdRanges) -> io::Result<()> {
    let numbers = [pid, 0, ids.own, 1, 1, ids.first, ids.count].map(|number| number.to_string());
    let output = Command::new(program).args(numbers).output()?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(io::Error::new(io::ErrorKind::PermissionDenied, IdMapError { program, stderr }))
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

/// Ids besides root's that Debian's own accounts need: `nobody` is the last.
const IDS_AT_LEAST: u32 = 65_535;

/// The id mapping for the namespaces of this user; `None` for the machine's root, who uses the machine's ids.
pub fn id_map() -> Option<IdMap> {
    if is_root_of_machine() {
        return None;
    }
    let (uid, gid) = (nix::unistd::geteuid().as_raw(), nix::unistd::getegid().as_raw());
    let tools = ["newuidmap", "newgidmap"].into_iter().all(is_installed);
    let others = tools.then(|| others(uid)).flatten();
    Some(IdMap { uid, gid, others })
}

/// Whether new namespaces of this user can have accounts other than root.
pub fn can_map_accounts() -> bool {
    id_map().is_none_or(|map| map.others.is_some())
}

/// The command that gives this user subordinate ids.
pub fn remedy_for_accounts() -> String {
    let (ranges, user) = ("100000-165535", name_of(nix::unistd::geteuid().as_raw()));
    let install = for_apt_or_dnf("sudo apt-get install uidmap; ", "");
    format!("{install}sudo usermod --add-subuids {ranges} --add-subgids {ranges} {user}; or run muster with sudo")
}

fn others(uid: u32) -> Option<Others> {
    let user = name_of(uid);
    let read = |path: &str| largest_range(&fs_err::read_to_string(path).unwrap_or_default(), &user, uid);
    let ((first_uid, uids), (first_gid, gids)) = (read("/etc/subuid")?, read("/etc/subgid")?);
    let count = uids.min(gids);
    (count >= IDS_AT_LEAST).then_some(Others { first_uid, first_gid, count: count.min(IDS_AT_LEAST) })
}

pub fn name_of(uid: u32) -> String {
    crate::accounts::Database::system().user_name(uid)
}

/// The largest range of a user in the format of subuid(5), `name:100000:65536`; the user by name or number.
fn largest_range(file: &str, user: &str, uid: u32) -> Option<(u32, u32)> {
    let uid = uid.to_string();
    let of_user = |line: &str| {
        let mut fields = line.trim().split(':');
        fields.next().filter(|owner| *owner == user || *owner == uid)?;
        Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
    };
    file.lines().filter_map(of_user).max_by_key(|(_, count)| *count)
}

/// Removes a folder and its content; succeeds if it does not exist. Its files may belong to the subordinate ids of
/// this user, and its mount points may be immutable.
pub fn remove_tree(folder: &Path) -> io::Result<()> {
    match fs_err::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && make_tree_mutable(folder) => {
            fs_err::remove_dir_all(folder)
        }
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => match id_map() {
            Some(map) => run_as_root("rm", &["-rf".as_ref(), "--".as_ref(), folder.as_os_str()], &map),
            None => Err(error),
        },
        result => result,
    }
}

/// Runs a program as root of its own namespaces and waits for it to exit.
pub fn run_as_root(program: &str, arguments: &[&OsStr], map: &IdMap) -> io::Result<()> {
    let paths = ["/usr/bin", "/bin"].map(|folder| PathBuf::from(folder).join(program));
    let path = paths.iter().find(|path| path.exists()).unwrap_or(&paths[0]);
    let nothing = fs_err::OpenOptions::new().read(true).write(true).open("/dev/null")?;
    let nothing = nothing.file().as_fd();
    let files = [nothing, nothing, nothing];
    let command = NamespaceCommand { program: path, arguments, files: &files, own_network: true, user: Some(map) };
    let child = command.spawn()?;
    match waitpid(child.pid, None)? {
        WaitStatus::Exited(_, 0) => Ok(()),
        status => Err(io::Error::other(format!("{} failed in its own namespaces: {status:?}", path.display()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_range_of_a_user_is_used() {
        let file = "student:100000:65536\n1000:165536:10\ntutor:1:5\nbroken\nstudent:x:9\n";
        assert_eq!(largest_range(file, "student", 1000), Some((100_000, 65_536)));
        assert_eq!(largest_range(file, "somebody", 1000), Some((165_536, 10)));
        assert_eq!(largest_range(file, "somebody", 7), None);
    }

    #[test]
    fn the_host_namespace_is_distinguished_from_others() {
        assert!(is_of_machine("         0          0 4294967295\n"));
        assert!(!is_of_machine("         0       1000          1\n"));
        assert!(!is_of_machine("0 1000 1\n1 100000 65536\n"));
    }
}
