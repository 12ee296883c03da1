//! Backs up files of an existing machine before they are overwritten. The provider restores them when the node is removed, with a
//! shell script, so that it works without this program.

use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;

use fs_err::os::unix::fs::OpenOptionsExt as _;

/// Exists on such machines only. `files` has the backups under their paths, `made` lists files that did not exist.
const HOME: &str = "/var/lib/muster-host";
/// Files without backup: databases of accounts, because others may add accounts; the agent's own data; and temporary files.
const LEFT_OUT: [&str; 13] = [
    "/etc/passwd",
    "/etc/shadow",
    "/etc/group",
    "/etc/gshadow",
    "/etc/subuid",
    "/etc/subgid",
    "/var/lib/muster",
    "/var/lib/muster-host",
    "/run",
    "/tmp",
    "/proc",
    "/sys",
    "/dev",
];

/// Must be called before a file is changed. Only the first call for a file has an effect.
pub(super) fn keep(path: &Path, exists: bool) -> io::Result<()> {
    let home = Path::new(HOME);
    if !home.join("files").is_dir() || LEFT_OUT.iter().any(|left_out| path.starts_with(left_out)) {
        return Ok(());
    }
    keep_in(home, path, exists)
}

fn keep_in(home: &Path, path: &Path, exists: bool) -> io::Result<()> {
    let (Ok(relative), Some(text)) = (path.strip_prefix("/"), path.to_str().filter(|text| !text.contains('\n'))) else {
        return Ok(());
    };
    let (kept, made) = (home.join("files").join(relative), home.join("made"));
    let is_noted = fs_err::read_to_string(&made).is_ok_and(|all| all.lines().any(|line| line == text));
    if is_noted || fs_err::symlink_metadata(&kept).is_ok() {
        return Ok(());
    }
    if !exists {
        let mut file = fs_err::OpenOptions::new().append(true).create(true).mode(0o600).open(made)?;
        return file.write_all(format!("{text}\n").as_bytes());
    }
    let found = fs_err::metadata(path)?;
    muster_stdx::create_private_dir(kept.parent().unwrap_or(home))?;
    // Renamed when complete, so that no partial backup is restored.
    let copy = home.join("copy");
    fs_err::copy(path, &copy)?;
    chown(&copy, Some(found.uid()), Some(found.gid()))?;
    fs_err::set_permissions(&copy, found.permissions())?;
    let file = fs_err::File::open(&copy)?;
    file.file().set_modified(found.modified()?)?;
    file.sync_all()?;
    fs_err::rename(copy, kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_original_is_kept_and_new_files_are_noted_once() {
        let folder = tempfile::tempdir().unwrap();
        let (home, file) = (folder.path().join("home"), folder.path().join("a file"));
        fs_err::create_dir_all(home.join("files")).unwrap();
        fs_err::write(&file, "first").unwrap();
        keep_in(&home, &file, true).unwrap();
        fs_err::write(&file, "second").unwrap();
        keep_in(&home, &file, true).unwrap();
        let kept = home.join("files").join(file.strip_prefix("/").unwrap());
        assert_eq!(fs_err::read_to_string(kept).unwrap(), "first");
        for _ in 0..2 {
            keep_in(&home, Path::new("/srv/new"), false).unwrap();
        }
        // It exists now, but is not an original.
        keep_in(&home, Path::new("/srv/new"), true).unwrap();
        assert_eq!(fs_err::read_to_string(home.join("made")).unwrap(), "/srv/new\n");
    }
}
