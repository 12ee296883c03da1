//! Reads the mount points of the node.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// File systems that have no data of this node. A type also stands for `TYPE.*`.
const FOREIGN: [&str; 15] = [
    "9p", "autofs", "ceph", "cifs", "devtmpfs", "fuse", "lustre", "nfs", "nfs4", "nsfs", "overlay", "proc", "squashfs",
    "sysfs", "tmpfs",
];

/// The type of the uppermost file system at each mount point.
pub(crate) struct Mounts(BTreeMap<PathBuf, String>);

impl Mounts {
    pub(crate) fn read() -> io::Result<Self> {
        let text = fs_err::read("/proc/self/mounts")?;
        let mount = |line: &str| {
            let mut fields = line.split(' ').skip(1);
            let point = fields.next()?.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\");
            Some((PathBuf::from(point), fields.next()?.to_owned()))
        };
        Ok(Self(String::from_utf8_lossy(&text).lines().filter_map(mount).collect()))
    }

    pub(crate) fn is_point(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }

    /// Whether it is or contains a mount point.
    pub(crate) fn is_within(&self, path: &Path) -> bool {
        self.0.keys().any(|point| point.starts_with(path))
    }

    pub(crate) fn is_foreign(&self, point: &Path) -> bool {
        let is_foreign = |kind: &String| FOREIGN.contains(&kind.split('.').next().unwrap_or_default());
        self.0.get(point).is_some_and(|kind| is_foreign(kind) && kind != "fuse.mergerfs")
    }

    /// Also has the disks below these folders that are mounted on demand.
    pub(crate) fn read_with_idle<'a>(folders: impl Iterator<Item = &'a PathBuf>) -> io::Result<Self> {
        let mounts = Self::read()?;
        for point in folders.flat_map(|folder| mounts.below(folder)).filter(|point| mounts.0[*point] == "autofs") {
            // One that fails stays foreign.
            fs_err::metadata(point.join(".")).ok();
        }
        Self::read()
    }

    /// The mount points of the node's other disks below a folder.
    pub(crate) fn disks_below<'a>(&'a self, folder: &'a Path) -> impl Iterator<Item = &'a PathBuf> {
        let device = |path: &Path| fs_err::metadata(path).ok().map(|found| found.dev());
        self.below(folder).filter(move |point| !self.is_foreign(point) && device(point) != device(folder))
    }

    /// The mounts of servers and of memory below a folder.
    pub(crate) fn foreign_below<'a>(&'a self, folder: &'a Path) -> impl Iterator<Item = &'a PathBuf> {
        self.below(folder).filter(|point| self.is_foreign(point))
    }

    fn below<'a>(&'a self, folder: &'a Path) -> impl Iterator<Item = &'a PathBuf> {
        self.0.keys().filter(move |point| point.starts_with(folder) && *point != folder)
    }
}
