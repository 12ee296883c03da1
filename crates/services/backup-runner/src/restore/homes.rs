//! Keeps a restore of homes from locking people out, and from bringing back keys whose access has ended.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;

use muster_backup::{Fault, key_digests};
use muster_stdx::{create_private_dir, write_whole};
use rustix::fs::{Mode, OFlags};

use super::Restore;
use super::place::Place;
use crate::files::{examine, is_folder, names_in, resolved};

const KEY_FILES: [&str; 2] = ["authorized_keys", "authorized_keys2"];
const KEY_FILE_BYTES_MAX: u64 = 4 << 20;
/// How far below a restored folder the homes of other machines' accounts are looked for.
const HOME_DEPTH_MAX: u32 = 3;

impl Restore<'_> {
    /// Changes only the staged files.
    pub(super) fn keep_access(&self, place: &mut Place, staged: &Path) -> Result<(), Fault> {
        let removed = &self.manifest.ssh_keys - &self.node.source()?.ssh_keys;
        let ended = &removed | &self.order.ended_keys;
        if !ended.is_empty() && is_folder(staged)? {
            remove_keys(staged, &ended, HOME_DEPTH_MAX)?;
        }

        // While the data is the same, the present files know of all keys that were removed by hand.
        let has_survived = self.data.identity.is_none() && self.has_survived();
        for (home, uid) in self.node.homes()? {
            let Ok(home) = resolved(&home) else { continue };
            let Ok(relative) = home.strip_prefix(&place.path) else { continue };
            if !is_folder(&home)? {
                continue;
            }
            let mut parts = relative.ancestors().map(|part| is_folder(&staged.join(part)));
            if !parts.all(|is_folder| is_folder.unwrap_or(false)) {
                place.spared.insert(home);
                continue;
            }
            for name in KEY_FILES {
                let (present, ssh) = (home.join(".ssh").join(name), staged.join(relative).join(".ssh"));
                if let Some(present) = read_keys(&present, uid) {
                    put_keys(&ssh, name, &present, uid, has_survived)?;
                } else if has_survived
                    && examine(&present)?.is_none()
                    && is_folder(&ssh)?
                    && examine(&ssh.join(name))?.is_some()
                {
                    fs_err::rename(ssh.join(name), ssh.join(format!("{name}.restored")))?;
                    let present = present.display();
                    self.node
                        .notice(format!("{present} was deleted since the backup, so it returns as {name}.restored"));
                }
            }
        }
        Ok(())
    }
}

fn remove_keys(folder: &Path, ended: &BTreeSet<String>, depth: u32) -> io::Result<()> {
    let ssh = folder.join(".ssh");
    for name in KEY_FILES {
        let path = ssh.join(name);
        let Some(found) = examine(&path)?.filter(std::fs::Metadata::is_file) else { continue };
        let text = if is_folder(&ssh)? { read_keys(&path, found.uid()).unwrap_or_default() } else { Vec::new() };
        let is_kept = |line: &&[u8]| !key_digests(&String::from_utf8_lossy(line)).any(|key| ended.contains(&key));
        let kept = text.split_inclusive(|byte| *byte == b'\n').filter(is_kept).collect::<Vec<_>>().concat();
        if kept != text {
            write_whole(&path, &kept, found.mode() & 0o777)?;
            lchown(&path, Some(found.uid()), Some(found.gid()))?;
        }
    }
    if depth > 0 {
        for entry in names_in(folder)?.into_iter().map(|name| folder.join(name)) {
            if is_folder(&entry)? {
                remove_keys(&entry, ended, depth - 1)?;
            }
        }
    }
    Ok(())
}

/// Reads only a regular file of the account, or of root with a name that sshd would read too.
fn read_keys(path: &Path, uid: u32) -> Option<Vec<u8>> {
    let file = std::fs::File::from(rustix::fs::open(path, OFlags::NONBLOCK | OFlags::NOFOLLOW, Mode::empty()).ok()?);
    let found = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
    let mut text = Vec::new();
    file.take(KEY_FILE_BYTES_MAX).read_to_end(&mut text).ok()?;
    [0, uid].contains(&found.uid()).then_some(text)
}

fn put_keys(ssh: &Path, name: &str, present: &[u8], uid: u32, replaces: bool) -> io::Result<()> {
    if !is_folder(ssh)? {
        if examine(ssh)?.is_some() {
            fs_err::rename(ssh, ssh.with_file_name(".ssh.restored"))?;
        }
        create_private_dir(ssh)?;
        lchown(ssh, Some(uid), None)?;
    }
    let path = ssh.join(name);
    let restored = read_keys(&path, uid).filter(|_| !replaces).unwrap_or_default();
    let mut text = present.to_vec();
    for line in restored.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        if !present.split(|byte| *byte == b'\n').any(|known| known == line) {
            text.extend(text.last().filter(|last| **last != b'\n').map(|_| b'\n'));
            text.extend(line.iter().chain(b"\n"));
        }
    }
    let group = fs_err::symlink_metadata(ssh)?.gid();
    write_whole(&path, &text, 0o600)?;
    lchown(&path, Some(uid), Some(group))
}
