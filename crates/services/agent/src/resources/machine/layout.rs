//! Decides which mounts are observed, which of them are the cluster's, and which are missing.

use std::path::{Component, Path, PathBuf};

use muster_api::machine::{FileSystemFault, FileSystemProblem};

/// Each takes a thread. Those of the cluster come first.
const WATCHED_MAX: usize = 64;
const LINKS_MAX: usize = 16;
/// Other programs add and remove mounts below these folders.
const TRANSIENT: [&str; 10] = [
    "/dev/",
    "/proc/",
    "/run/",
    "/snap/",
    "/sys/",
    "/var/lib/containers/",
    "/var/lib/docker/",
    "/var/lib/kubelet/",
    "/var/lib/snapd/",
    "/var/snap/",
];
const REMOTE: [&str; 12] =
    ["9p", "afs", "beegfs", "ceph", "cifs", "gfs2", "gpfs", "lustre", "nfs", "nfs4", "ocfs2", "smb3"];
const NEVER_WRITABLE: [&str; 5] = ["cramfs", "erofs", "iso9660", "squashfs", "udf"];
const AUTOMOUNT: &str = "autofs";

pub(super) struct Sources<'a> {
    pub(super) mountinfo: &'a str,
    pub(super) fstab: &'a str,
    /// False for a container without systemd, whose fstab may be that of its host.
    pub(super) boots_with_fstab: bool,
    /// The mount points of the node's document and volumes.
    pub(super) declared: &'a [String],
    /// Where the cluster has data.
    pub(super) places: &'a [String],
    pub(super) state_dir: &'a Path,
    pub(super) read_link: fn(&Path) -> Option<PathBuf>,
}

pub(super) struct Layout {
    pub(super) watched: Vec<Watched>,
    pub(super) missing: Vec<FileSystemFault>,
}

pub(super) struct Watched {
    pub(super) path: String,
    source: String,
    /// The number of its file system, which several mounts may share.
    pub(super) device: String,
    is_own: bool,
    places: Vec<String>,
    /// Whether it has the agent's records.
    pub(super) has_state: bool,
    pub(super) access: Access,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// A server or another process answers for it.
    Remote,
    Writable,
    ReadOnlyOnPurpose,
    ReadOnly,
    Aborted,
}

/// A line of mountinfo.
struct Mounted<'a> {
    device: &'a str,
    /// The folder of its file system that it shows.
    folder: &'a str,
    path: String,
    flags: &'a str,
    kind: &'a str,
    source: &'a str,
    /// Those of the whole file system.
    options: &'a str,
}

/// A line of fstab.
struct Listed<'a> {
    source: &'a str,
    path: PathBuf,
    options: &'a str,
}

impl Layout {
    pub(super) fn of(sources: &Sources<'_>) -> Self {
        let mounts: Vec<Mounted<'_>> = sources.mountinfo.lines().filter_map(Mounted::parse).collect();
        let resolve = |path: &Path| resolve(path, &mounts, sources.read_link, LINKS_MAX);
        let declared: Vec<PathBuf> = sources.declared.iter().map(|path| resolve(Path::new(path))).collect();
        let places: Vec<_> = sources.places.iter().map(|place| (place, resolve(Path::new(place)))).collect();
        let state_dir = resolve(sources.state_dir);

        let listed = sources.fstab.lines().filter_map(Listed::parse);
        let listed = listed.map(|line| Listed { path: resolve(&line.path), ..line });
        let listed: Vec<_> = listed.filter(|line| sources.boots_with_fstab || declared.contains(&line.path)).collect();

        let mut watched = Vec::new();
        for mount in mounts.iter().filter(|mount| mount.kind != AUTOMOUNT) {
            let path = Path::new(&mount.path);
            let holds = |inner: &Path| {
                inner.starts_with(path) && holder(inner, &mounts).is_some_and(|found| std::ptr::eq(found, mount))
            };
            let line = listed.iter().rfind(|line| line.path == path);
            let places: Vec<String> =
                places.iter().filter(|(_, real)| holds(real)).map(|(place, _)| (*place).clone()).collect();
            let has_state = holds(&state_dir);
            let is_own = mount.path == "/" || has_state || !places.is_empty() || declared.iter().any(|it| it == path);

            // Looking at an automount would keep it from expiring.
            let is_automatic = || mounts.iter().any(|other| other.kind == AUTOMOUNT && path.starts_with(&other.path));
            if (is_own || (line.is_some() || mount.is_lasting()) && !is_automatic()) && holds(path) {
                let is_for_writing = line.map_or(has_state || !places.is_empty(), |line| !has(line.options, "ro"));
                watched.push(Watched {
                    path: mount.path.clone(),
                    source: unescape(mount.source),
                    device: mount.device.to_owned(),
                    is_own,
                    places,
                    has_state,
                    access: mount.access(is_for_writing),
                });
            }
        }
        watched.sort_by_key(|mount| !mount.is_own);
        watched.truncate(WATCHED_MAX);

        let is_mounted = |line: &Listed<'_>| mounts.iter().any(|mount| line.path == Path::new(&mount.path));
        let missing = listed.iter().filter(|line| !has(line.options, "noauto") && !is_mounted(line)).map(|line| {
            let below = places.iter().filter(|(_, real)| real.starts_with(&line.path));
            let places: Vec<String> = below.map(|(place, _)| (*place).clone()).collect();
            let is_declared = declared.contains(&line.path);
            FileSystemFault {
                path: line.path.to_string_lossy().into_owned(),
                source: unescape(line.source),
                is_own: is_declared || !places.is_empty(),
                places,
                problem: FileSystemProblem::Missing { is_declared },
            }
        });
        Self { watched, missing: missing.take(WATCHED_MAX).collect() }
    }
}

impl Watched {
    pub(super) fn fault(&self, problem: FileSystemProblem) -> FileSystemFault {
        let Self { path, source, is_own, places, .. } = self;
        FileSystemFault { path: path.clone(), source: source.clone(), is_own: *is_own, places: places.clone(), problem }
    }
}

impl<'a> Mounted<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let [_, _, device, folder, path, flags, ..] = mount.split(' ').collect::<Vec<_>>()[..] else { return None };
        let [kind, source, options, ..] = file_system.split(' ').collect::<Vec<_>>()[..] else { return None };
        Some(Self { device, folder, path: unescape(path), flags, kind, source, options })
    }

    /// The root of a container may be FUSE, but the agent cannot run without it anyway.
    fn is_remote(&self) -> bool {
        self.path != "/" && (REMOTE.contains(&self.kind) || self.kind.starts_with("fuse"))
    }

    /// Whether it is worth observing although nothing lists it. FUSE without `allow_other` belongs to one user's session.
    fn is_lasting(&self) -> bool {
        let is_disk = (self.source.starts_with("/dev/") || self.kind == "zfs") && self.folder == "/";
        let is_private =
            self.kind.starts_with("fuse") && !has(self.options, "allow_other") && !has(self.options, "user_id=0");
        (is_disk || self.is_remote() || self.path == "/tmp")
            && !is_private
            && !TRANSIENT.iter().any(|folder| self.path.starts_with(folder))
    }

    /// After an error, the kernel marks the file system and leaves the flags of its mounts alone.
    fn access(&self, is_for_writing: bool) -> Access {
        if self.is_remote() {
            Access::Remote
        } else if NEVER_WRITABLE.contains(&self.kind) || has(self.flags, "ro") && !is_for_writing {
            Access::ReadOnlyOnPurpose
        } else if has(self.flags, "ro") {
            Access::ReadOnly
        } else if ["ro", "emergency_ro", "shutdown"].iter().any(|option| has(self.options, option)) {
            Access::Aborted
        } else {
            Access::Writable
        }
    }
}

impl<'a> Listed<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split_whitespace();
        let source = fields.next().filter(|source| !source.starts_with('#'))?;
        let path = fields.next().filter(|path| path.starts_with('/'))?;
        let is_mount = !matches!(fields.next(), Some("swap" | "ignore"));
        is_mount.then(|| Self { source, path: unescape(path).into(), options: fields.next().unwrap_or_default() })
    }
}

/// The mount that has this path. Of several at one place, the last hides the others.
fn holder<'a, 'b>(path: &Path, mounts: &'a [Mounted<'b>]) -> Option<&'a Mounted<'b>> {
    mounts.iter().filter(|mount| path.starts_with(&mount.path)).max_by_key(|mount| mount.path.len())
}

/// Follows links, as the kernel has done for its list, but asks no server and starts no automount.
fn resolve(path: &Path, mounts: &[Mounted<'_>], read_link: fn(&Path) -> Option<PathBuf>, links_max: usize) -> PathBuf {
    let mut real = PathBuf::new();
    let mut parts = path.components();
    while let Some(part) = parts.next() {
        if part == Component::ParentDir {
            real.pop();
            continue;
        }
        real.push(part);
        let is_local = holder(&real, mounts).is_none_or(|mount| !mount.is_remote() && mount.kind != AUTOMOUNT);
        if is_local
            && links_max > 0
            && let Some(target) = read_link(&real)
        {
            real.pop();
            return resolve(&real.join(target).join(parts), mounts, read_link, links_max - 1);
        }
    }
    real
}

fn has(options: &str, option: &str) -> bool {
    options.split(',').any(|found| found == option)
}

fn unescape(text: &str) -> String {
    text.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\012", "\n").replace(r"\134", "\\")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_are_judged_by_what_they_are_for() {
        let layout = Layout::of(&Sources {
            mountinfo: include_str!("samples/mountinfo"),
            fstab: include_str!("samples/fstab"),
            boots_with_fstab: true,
            declared: &["/srv/lost/".to_owned()],
            places: &["/var/lib/mysql".to_owned(), "/home/anna/db".to_owned(), "/net/other/db".to_owned()],
            state_dir: Path::new("/var/lib/muster"),
            read_link: |path| {
                assert!(!path.starts_with("/home") && !path.starts_with("/net"), "{}", path.display());
                (path == Path::new("/var/lib/mysql")).then(|| "../../my data/mysql".into())
            },
        });
        let watched: Vec<_> = layout.watched.iter().map(|it| (it.path.as_str(), it.is_own, it.access)).collect();
        let expected = [
            ("/", true, Access::Writable),
            ("/my data", true, Access::Aborted),
            ("/home", true, Access::Remote),
            ("/archive", false, Access::ReadOnlyOnPurpose),
            ("/scratch", false, Access::ReadOnly),
            ("/media/cdrom", false, Access::ReadOnlyOnPurpose),
            ("/mnt/rescue", false, Access::ReadOnlyOnPurpose),
            ("/mnt/old", false, Access::Aborted),
        ];
        assert_eq!(watched, expected);
        let missing: Vec<_> = layout.missing.iter().map(|fault| (fault.path.as_str(), fault.is_own)).collect();
        assert_eq!(missing, [("/srv/lost", true), ("/backup", false)]);
    }
}
