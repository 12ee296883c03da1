//! Replaces the files of a certificate in one step, so that a key and its certificate match even after a crash.
//!
//! Each file is a link into `.muster/current`, which is a link to one of two folders.

use std::fs::Permissions;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use fs_err::os::unix::fs::{OpenOptionsExt as _, symlink};

use crate::apply::{is_guarded_folder, make_folder};

const OWN: &str = ".muster";
const CURRENT: &str = "current";
/// Contains the number of folders that were created for the certificate, from its own upwards.
const CREATED: &str = "created";
const VERSIONS: [&str; 2] = ["a", "b"];

pub(super) struct File {
    pub(super) name: &'static str,
    pub(super) content: Vec<u8>,
    pub(super) mode: u32,
    pub(super) user: Option<u32>,
    pub(super) group: Option<u32>,
}

pub(super) fn are_current(folder: &Path, files: &[File]) -> bool {
    files.iter().all(|file| {
        let path = folder.join(file.name);
        let has_access = |found: std::fs::Metadata| {
            let user = file.user.unwrap_or_else(|| nix::unistd::geteuid().as_raw());
            found.is_file()
                && found.mode() & 0o777 == file.mode
                && found.uid() == user
                && file.group.is_none_or(|group| found.gid() == group)
        };
        is_ours(&path)
            && path.metadata().is_ok_and(has_access)
            && fs_err::read(&path).is_ok_and(|it| it == file.content)
    })
}

pub(super) fn write(folder: &Path, files: &[File]) -> io::Result<()> {
    let missing = folder.ancestors().take_while(|path| path.symlink_metadata().is_err()).count();
    if missing == 0 && are_current(folder, files) && links(folder)?.len() == files.len() {
        return Ok(());
    }
    make_folder(folder)?;
    if !is_guarded_folder(folder)? {
        let message =
            format!("other users than root can change {}; choose a folder such as /etc/ssl/NAME", folder.display());
        return Err(io::Error::other(message));
    }
    let paths = files.iter().map(|file| folder.join(file.name));
    if let Some(foreign) = paths.clone().find(|path| path.symlink_metadata().is_ok() && !is_ours(path)) {
        let message =
            format!("{} was not written by Muster; move it away, or choose another `path`", foreign.display());
        return Err(io::Error::other(message));
    }
    let own = folder.join(OWN);
    make_folder(&own)?;
    if missing > 0 {
        muster_stdx::write_atomic(&own.join(CREATED), missing.to_string().as_bytes(), 0o600)?;
    }
    let is_first = fs_err::read_link(own.join(CURRENT)).is_ok_and(|target| target == Path::new(VERSIONS[0]));
    let [old, new] = if is_first { VERSIONS } else { [VERSIONS[1], VERSIONS[0]] };
    write_version(&own.join(new), files)?;
    let next = own.join("next");
    unless_absent(fs_err::remove_file(&next))?;
    symlink(new, &next)?;
    fs_err::rename(&next, own.join(CURRENT))?;
    fs_err::File::open(&own)?.sync_all()?;
    for path in paths.filter(|path| !is_ours(path)) {
        symlink(target(&path), &path)?;
    }
    links(folder)?.into_iter().filter(|link| !link.exists()).try_for_each(fs_err::remove_file)?;
    unless_absent(fs_err::remove_dir_all(own.join(old)))
}

fn write_version(folder: &Path, files: &[File]) -> io::Result<()> {
    unless_absent(fs_err::remove_dir_all(folder))?;
    make_folder(folder)?;
    for File { name, content, mode, user, group } in files {
        let mut file = fs_err::OpenOptions::new().write(true).create_new(true).mode(0o600).open(folder.join(name))?;
        file.write_all(content)?;
        std::os::unix::fs::fchown(file.file(), *user, *group)?;
        file.set_permissions(Permissions::from_mode(*mode))?;
        file.sync_all()?;
    }
    fs_err::File::open(folder)?.sync_all()
}

/// Leaves all files of others. Returns the folders that were created for it.
pub(super) fn remove(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let own = folder.join(OWN);
    if !own.exists() || !is_guarded_folder(folder)? {
        return Ok(Vec::new());
    }
    let created = fs_err::read_to_string(own.join(CREATED)).ok().and_then(|count| count.parse().ok()).unwrap_or(0);
    links(folder)?.into_iter().try_for_each(fs_err::remove_file)?;
    fs_err::remove_dir_all(own)?;
    Ok(folder.ancestors().take(created).map(Path::to_owned).collect())
}

fn links(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = fs_err::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    Ok(paths.into_iter().filter(|path| is_ours(path)).collect())
}

fn target(link: &Path) -> PathBuf {
    Path::new(OWN).join(CURRENT).join(link.file_name().unwrap_or_default())
}

pub(super) fn is_ours(path: &Path) -> bool {
    path.read_link().is_ok_and(|found| found == target(path))
}

fn unless_absent(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
