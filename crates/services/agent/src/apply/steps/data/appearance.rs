//! Tells without a process whether data that was present can have changed. A controller asks for the status all the time.

use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, Instant, SystemTime};

use super::place::Place;
use crate::resources::mounts::has_stopped;

/// After this time, the scripts examine the places in any case.
const VALIDITY: Duration = Duration::from_mins(5);

/// What the kernel has in memory about the places of data.
#[derive(Debug, Clone)]
pub(super) struct Appearance {
    at: Instant,
    mounts: String,
    devices_changed_at: SystemTime,
    /// The path, device and inode of each place; the numbers are missing if it does not exist.
    folders: Vec<(String, Option<(u64, u64)>)>,
}

impl Appearance {
    /// `None` unless all places are on local file systems that work: only processes may wait for a server.
    pub(super) fn of(places: &[Place]) -> Option<Self> {
        let (at, mounts) = (Instant::now(), fs_err::read_to_string("/proc/self/mounts").ok()?);
        let mut folders = Vec::new();
        for place in places {
            let mount = place.recorded.as_ref().map(|recorded| recorded.mount.as_str())?;
            if !is_local(&mounts, mount) || has_stopped(mount) {
                return None;
            }
            let numbers = fs_err::metadata(&place.path).ok().map(|found| (found.dev(), found.ino()));
            folders.push((place.path.clone(), numbers));
        }
        let devices_changed_at = fs_err::metadata("/dev").ok()?.modified().ok()?;
        Some(Self { at, mounts, devices_changed_at, folders })
    }

    pub(super) fn is_still(&self, now: &Self) -> bool {
        now.at.duration_since(self.at) < VALIDITY
            && (&self.mounts, self.devices_changed_at, &self.folders)
                == (&now.mounts, now.devices_changed_at, &now.folders)
    }
}

/// The last mount at a point hides the others.
fn is_local(mounts: &str, point: &str) -> bool {
    let last =
        mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>()).rfind(|fields| fields.get(1) == Some(&point));
    match last.as_deref() {
        Some([source, _, kind, ..]) => {
            (source.starts_with("/dev/") && !kind.starts_with("fuse")) || ["overlay", "zfs"].contains(kind)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_disks_of_this_machine_are_local() {
        let mounts = "/dev/sda / ext4 rw\n/dev/sdb /data ext4 rw\nnas:/x /data nfs4 rw\n/dev/sdc /usb fuseblk rw\ntank /tank zfs rw\n";
        let local = ["/", "/data", "/usb", "/tank", "/other"].map(|point| is_local(mounts, point));
        assert_eq!(local, [true, false, false, true, false]);
    }
}
