//! Finds the mount that a path is on, and whether other hosts may see it.

use std::path::{Path, PathBuf};

use super::fstab::{fields, unescape};
use super::ledger::HOME;
use crate::apply::steps::context::Machine;

/// Any other type may be a network or cluster file system.
const LOCAL: [&str; 16] = [
    "bcachefs", "btrfs", "devtmpfs", "exfat", "ext2", "ext3", "ext4", "f2fs", "jfs", "ntfs3", "overlay", "ramfs",
    "tmpfs", "vfat", "xfs", "zfs",
];

/// A line of mountinfo.
pub(super) struct Mounted {
    device: String,
    /// Whether it shows only a folder of its file system.
    is_bind: bool,
    point: PathBuf,
    pub(super) kind: String,
    pub(super) source: String,
}

pub(super) struct FileSystems {
    mounts: Vec<Mounted>,
    /// The folders that this host serves by NFS.
    exports: Vec<PathBuf>,
    /// The folder of the claim, which no two hosts share.
    home: PathBuf,
}

impl FileSystems {
    pub(super) fn read(machine: &Machine) -> Self {
        let read = |path| String::from_utf8_lossy(&fs_err::read(machine.inside(path)).unwrap_or_default()).into_owned();
        let mounted = |line: &str| {
            let (mount, system) = line.split_once(" - ")?;
            let (mount, system) = (fields(mount.as_bytes()), fields(system.as_bytes()));
            let ([_, _, device, root, point, ..], [kind, source, ..]) = (&mount[..], &system[..]) else { return None };
            let (point, is_bind) = (machine.inside(point), root != "/" && kind != "btrfs");
            Some(Mounted { device: device.clone(), is_bind, point, kind: kind.clone(), source: source.clone() })
        };
        let exports = ["/var/lib/nfs/etab", "/etc/exports"].map(read).join("\n");
        let exports =
            exports.lines().filter_map(|line| Some(unescape(line.split_whitespace().next()?.trim_matches('"'))));
        let exports = exports.filter(|path| path.starts_with('/') && path != "/");
        Self {
            mounts: read("/proc/self/mountinfo").lines().filter_map(mounted).collect(),
            exports: exports.map(|path| without_links(&machine.inside(&path))).collect(),
            home: machine.inside(HOME),
        }
    }

    /// What is mounted exactly there.
    pub(super) fn at(&self, point: &Path) -> Option<&Mounted> {
        let point = without_links(point);
        self.mounts.iter().rfind(|mount| mount.point == point)
    }

    /// The mount of a file's folder.
    fn of(&self, path: &Path) -> Option<&Mounted> {
        let folder = without_links(path.parent()?);
        let above = self.mounts.iter().filter(|mount| folder.starts_with(&mount.point));
        above.max_by_key(|mount| mount.point.components().count())
    }

    pub(super) fn mount_point(&self, path: &Path) -> PathBuf {
        self.of(path).map(|mount| mount.point.clone()).unwrap_or_default()
    }

    pub(super) fn is_shared(&self, path: &Path) -> bool {
        // Containers share folders of a file system that they do not see as a whole.
        let is_from_outside =
            |mount: &Mounted| self.mounts.iter().all(|other| other.device != mount.device || other.is_bind);
        let mount = self.of(path).filter(|mount| self.of(&self.home).is_none_or(|own| own.device != mount.device));
        let mount = mount.filter(|mount| mount.point.parent().is_some());
        mount.is_some_and(|mount| !LOCAL.contains(&mount.kind.as_str()) || is_from_outside(mount))
            || self.is_exported(path)
    }

    /// Whether other hosts may see any part of this folder.
    pub(super) fn has_shared_part(&self, folder: &Path) -> bool {
        let points =
            self.mounts.iter().map(|mount| mount.point.as_path()).chain(self.exports.iter().map(PathBuf::as_path));
        points.filter(|point| point.starts_with(folder)).chain([folder]).any(|part| self.is_shared(&part.join("file")))
    }

    /// Compares inodes, because NFS servers often export bind mounts of their folders.
    fn is_exported(&self, path: &Path) -> bool {
        let path = without_links(path);
        self.exports.iter().any(|export| path.ancestors().any(|folder| is_same_file(folder, export)))
    }
}

pub(super) fn is_same_file(one: &Path, other: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    let inode = |path| fs_err::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    inode(one).is_some_and(|one| Some(one) == inode(other))
}

/// Resolves the links in that part of a path which exists.
pub(super) fn without_links(path: &Path) -> PathBuf {
    let resolved = |above: &Path| Some(fs_err::canonicalize(above).ok()?.join(path.strip_prefix(above).ok()?));
    path.ancestors().find_map(resolved).unwrap_or_else(|| path.to_owned())
}
