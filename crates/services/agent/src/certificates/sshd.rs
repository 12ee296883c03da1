//! Keeps sshd usable when a certificate is removed: it refuses all keys while its settings name a revocation list that is gone.

use std::io;
use std::path::Path;

use super::files;

pub(super) const REVOKED_KEYS: &str = "revoked_keys";
const SETTINGS: &str = "etc/ssh";

/// sshd ignores further reloads while it starts, hence the pause.
pub(super) fn reload_script() -> String {
    muster_cloudinit::host::script("sshd_apply reload && sleep 1")
}

/// Whether the folder has a revocation list that the agent maintains.
pub(super) fn has_list(folder: &Path) -> bool {
    files::is_ours(&folder.join(REVOKED_KEYS))
}

/// Turns the list into an ordinary file, which stays, if settings that others have written name it.
///
/// `folder` is `path` below `root`.
pub(super) fn keep_list_in_use(root: &Path, folder: &Path, path: &str) -> io::Result<()> {
    if !has_list(folder) {
        return Ok(());
    }
    let (list, name) = (folder.join(REVOKED_KEYS), format!("{path}/{REVOKED_KEYS}"));
    let names_list = |text: &str| text.lines().any(|line| line.contains(&name) && !line.trim().starts_with('#'));
    let folders = [folder.to_owned(), root.join(SETTINGS), root.join(SETTINGS).join("sshd_config.d")];
    let entries = folders.iter().filter_map(|folder| fs_err::read_dir(folder).ok()).flatten().flatten();
    let is_in_use = entries
        .map(|entry| entry.path())
        .filter(|file| file.is_file() && !files::is_ours(file))
        .filter_map(|file| fs_err::read(file).ok())
        .any(|content| names_list(&String::from_utf8_lossy(&content)));
    if is_in_use {
        // An empty list is valid.
        muster_stdx::write_atomic(&list, &fs_err::read(&list).unwrap_or_default(), 0o644)?;
    }
    Ok(())
}
