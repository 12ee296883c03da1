//! Reads the files, links and folders in which a node has its configuration, within limits. It follows no link, and blocks.

use std::fs::Metadata;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use fs_err::os::unix::fs::OpenOptionsExt as _;
use muster_unmanaged::accounts::Names;
use muster_unmanaged::paths::{PLACES, is_left_out};
use muster_unmanaged::{FoundContent, FoundPath, Kind, Recorder, Snapshot};

use crate::apply::steps::Machine;
use crate::resources::sshd_settings;

pub(super) const LIMITS: Limits = Limits {
    file_bytes: 1 << 20,
    branch: Size { entries: 10_000, bytes: 64 << 20 },
    total: Size { entries: 40_000, bytes: 256 << 20 },
};

/// The links in this folder say which units are enabled.
const UNIT_LINKS: &str = "/etc/systemd/system";

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// Of a larger file, only the size and the time of its last change are compared.
    pub(super) file_bytes: u64,
    /// For each folder directly in a place, so that a huge one does not hide the others.
    pub(super) branch: Size,
    pub(super) total: Size,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Size {
    pub(super) entries: usize,
    /// Of the files that are read.
    pub(super) bytes: u64,
}

pub(super) struct Walk<'a> {
    pub(super) machine: &'a Machine,
    pub(super) recorder: Recorder<'a>,
    pub(super) names: Names,
    /// For a baseline: files that have changed since then are not as the run has left them.
    pub(super) run_ended: Option<SystemTime>,
    pub(super) limits: Limits,
}

struct Listed {
    location: PathBuf,
    /// As the node names it.
    path: String,
    metadata: Metadata,
    /// Those of a folder.
    children: usize,
}

/// Reads at most this much of a regular file, which somebody may have replaced by a link or a pipe.
pub(super) fn read_file(location: &Path, bytes: u64) -> io::Result<Vec<u8>> {
    let file =
        fs_err::OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(location)?;
    let mut content = Vec::with_capacity(usize::try_from(bytes).unwrap_or_default());
    file.take(bytes).read_to_end(&mut content)?;
    Ok(content)
}

impl Walk<'_> {
    pub(super) fn add_places(&self, snapshot: &mut Snapshot) {
        let mut total = Size::default();
        for place in PLACES.iter().flat_map(|pattern| sshd_settings::expand(self.machine.root(), pattern)) {
            let path = self.machine.path_on_node(&place);
            let Some((top, mut branches)) = self.look_at(snapshot, place, path) else { continue };
            self.record(snapshot, &top);

            branches.sort();
            for name in branches {
                let path = format!("{}/{}", top.path, name.to_string_lossy());
                match self.list(snapshot, top.location.join(name), path.clone(), &mut total) {
                    Some(branch) => branch.iter().for_each(|listed| self.record(snapshot, listed)),
                    None => add_gap(snapshot, &path, "it has too many files, or too large ones"),
                }
            }
        }
    }

    /// A path with all below it; `None` if that is too much.
    fn list(&self, snapshot: &mut Snapshot, location: PathBuf, path: String, total: &mut Size) -> Option<Vec<Listed>> {
        let mut branch = Vec::new();
        let mut size = Size::default();
        let mut waiting = vec![(location, path)];
        while let Some((location, path)) = waiting.pop() {
            let Some((listed, names)) = self.look_at(snapshot, location, path) else { continue };
            let child =
                |name: &PathBuf| (listed.location.join(name), format!("{}/{}", listed.path, name.to_string_lossy()));
            waiting.extend(names.iter().map(child));

            size.entries += 1;
            size.bytes += Some(listed.metadata.len()).filter(|bytes| *bytes <= self.limits.file_bytes).unwrap_or(0);
            if size.exceeds(self.limits.branch) || size.plus(*total).exceeds(self.limits.total) {
                return None;
            }
            branch.push(listed);
        }
        *total = size.plus(*total);
        Some(branch)
    }

    /// A path with the names in it; `None` if it is left out, missing or unreadable.
    fn look_at(&self, snapshot: &mut Snapshot, location: PathBuf, path: String) -> Option<(Listed, Vec<PathBuf>)> {
        if is_left_out(&path) {
            return None;
        }
        let found = location.symlink_metadata().and_then(|metadata| {
            let names = if metadata.is_dir() { self.names_in(&location)? } else { Vec::new() };
            Ok((metadata, names))
        });
        let (metadata, names) = found.map_err(|error| add_error(snapshot, &path, &error)).ok()?;
        Some((Listed { location, path, metadata, children: names.len() }, names))
    }

    fn names_in(&self, folder: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = folder.read_dir()?.take(self.limits.branch.entries + 1);
        let names = entries.map(|entry| Ok(PathBuf::from(entry?.file_name()))).collect::<io::Result<Vec<_>>>()?;
        if names.len() > self.limits.branch.entries {
            Err(io::Error::other("it has too many files"))
        } else {
            Ok(names)
        }
    }

    fn record(&self, snapshot: &mut Snapshot, listed: &Listed) {
        if let Err(error) = self.try_record(snapshot, listed) {
            add_error(snapshot, &listed.path, &error);
        }
    }

    fn try_record(&self, snapshot: &mut Snapshot, listed: &Listed) -> io::Result<()> {
        let Listed { location, path, metadata, children } = listed;
        let bytes;
        let target;
        let content = if metadata.is_dir() {
            FoundContent::Folder { is_empty: *children == 0 }
        } else if metadata.is_symlink() {
            target = location.read_link()?.to_string_lossy().into_owned();
            FoundContent::Link(&target)
        } else if !metadata.is_file() {
            FoundContent::Special
        } else if metadata.len() > self.limits.file_bytes {
            FoundContent::Large { bytes: metadata.len(), modified_s: metadata.mtime() }
        } else {
            bytes = read_file(location, metadata.len())?;
            FoundContent::File(&bytes)
        };

        let owner = self.names.owner(metadata.uid(), metadata.gid());
        let is_late = !metadata.is_dir() && self.is_late(metadata);
        self.recorder
            .record(snapshot, &FoundPath { path, mode: metadata.mode() & 0o7777, owner: &owner, content, is_late });
        Ok(())
    }

    /// A time in the future comes from a clock that was set back.
    fn is_late(&self, metadata: &Metadata) -> bool {
        let seconds = u64::try_from(metadata.ctime()).unwrap_or_default();
        let nanoseconds = u32::try_from(metadata.ctime_nsec()).unwrap_or_default();
        let changed = SystemTime::UNIX_EPOCH + Duration::new(seconds, nanoseconds);
        self.run_ended.is_some_and(|ended| ended < changed && changed <= SystemTime::now())
    }
}

impl Size {
    fn plus(self, other: Self) -> Self {
        Self { entries: self.entries + other.entries, bytes: self.bytes + other.bytes }
    }

    fn exceeds(self, limit: Self) -> bool {
        self.entries > limit.entries || self.bytes > limit.bytes
    }
}

fn add_error(snapshot: &mut Snapshot, path: &str, error: &io::Error) {
    if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) {
        add_gap(snapshot, path, &error.to_string());
    }
}

fn add_gap(snapshot: &mut Snapshot, path: &str, reason: &str) {
    snapshot.add_gap(&Kind::OF_PATHS, path, format!("{path} was not read: {reason}"));
    if Path::new(UNIT_LINKS).starts_with(path) || Path::new(path).starts_with(UNIT_LINKS) {
        snapshot.add_gap(&[Kind::Unit], "", "its enabled units are unknown".to_owned());
    }
}
