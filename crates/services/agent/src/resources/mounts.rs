//! Finds the mounts of logical volumes. It runs no program of LVM, which would take locks and wake disks at every request.

use muster_api::{MountState, VolumeMount};

/// What the steps of `muster-volume` write to fstab.
const OPTIONS: &str = "defaults,nofail,x-systemd.device-timeout=10min";
const SHRINK_MARK: &str = "#muster-shrink-";
const MOUNTS_MAX: usize = 256;

/// `mounted` is the text of /proc/mounts. The sizes are left open.
pub(super) fn parse(fstab: &str, mounted: &str) -> Vec<VolumeMount> {
    let mut mounts: Vec<VolumeMount> = fstab.lines().filter_map(managed).collect();
    for found in mounted.lines().filter_map(active) {
        match mounts.iter_mut().find(|known| (&known.volume, &known.path) == (&found.volume, &found.path)) {
            Some(known) => known.state = found.state,
            None => mounts.push(found),
        }
    }
    mounts.truncate(MOUNTS_MAX);
    mounts
}

fn managed(line: &str) -> Option<VolumeMount> {
    let (volume, path, state) = match line.split_whitespace().collect::<Vec<_>>()[..] {
        [device, path, _, OPTIONS, ..] => {
            (device.strip_prefix("/dev/")?.split_once('/')?.0, path, MountState::Unmounted)
        }
        [mark, _, path, ..] => (mark.strip_prefix(SHRINK_MARK)?, path, MountState::Shrinking),
        _ => return None,
    };
    let (volume, path) = (volume.to_owned(), path.to_owned());
    Some(VolumeMount { volume, path, is_managed: true, state, used_bytes: None, free_bytes: None })
}

/// File systems of clusters are left out: asking for their size can block.
fn active(line: &str) -> Option<VolumeMount> {
    let fields: Vec<&str> = line.strip_prefix("/dev/mapper/")?.split(' ').collect();
    let [device, path, file_system, options, ..] = fields[..] else { return None };
    if matches!(file_system, "gfs2" | "ocfs2") {
        return None;
    }
    // The device is `GROUP-VOLUME`, with the dashes within both names doubled.
    let volume = device.replace("--", "/").split_once('-')?.0.replace('/', "-");
    let is_read_only = options.split(',').any(|option| matches!(option, "ro" | "emergency_ro" | "shutdown"));
    let state = if is_read_only { MountState::ReadOnly } else { MountState::Writable };
    Some(VolumeMount { volume, path: path.to_owned(), is_managed: false, state, used_bytes: None, free_bytes: None })
}

/// XFS, overlays and some versions of ext4 do not show in their options that they have stopped.
pub(crate) fn has_stopped(path: &str) -> bool {
    rustix::fs::getxattr(path, "user.muster", &mut [0_u8; 0][..]) == Err(rustix::io::Errno::IO)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fstab_is_compared_with_what_is_mounted() {
        let fstab = format!(
            "UUID=1 / ext4 defaults 0 1\n/dev/raw-scans/data /scans auto {OPTIONS} 0 2\n/dev/lost/data /lost auto {OPTIONS} 0 2\n\
             #muster-shrink-home /dev/home/data /home auto {OPTIONS} 0 2\n#/dev/old/data /old auto {OPTIONS} 0 2\n"
        );
        let mounted = "/dev/mapper/system-root / ext4 rw,errors=remount-ro 0 0\n\
                       /dev/mapper/raw--scans-data /scans ext4 ro,relatime 0 0\ntmpfs /lost tmpfs rw 0 0\n";
        let mounts = parse(&fstab, mounted);
        let found: Vec<_> = mounts.iter().map(|mount| (mount.volume.as_str(), mount.state, mount.is_managed)).collect();
        let expected = [
            ("raw-scans", MountState::ReadOnly, true),
            ("lost", MountState::Unmounted, true),
            ("home", MountState::Shrinking, true),
            ("system", MountState::Writable, false),
        ];
        assert_eq!(found, expected);
    }
}
