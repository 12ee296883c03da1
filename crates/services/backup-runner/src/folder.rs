//! Holds a folder open, so that a user who can write above it cannot put a link in its place while root works there.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

use crate::files::examine;

/// As in Linux.
const LINKS_MAX: u32 = 40;

pub(crate) struct Folder {
    /// Its name when it was opened, without links.
    pub(crate) path: PathBuf,
    handle: File,
}

impl Folder {
    /// Creates what is missing, and follows only the links of this process's account.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Self::top()?.descend(path, LINKS_MAX)
    }

    fn top() -> io::Result<Self> {
        Ok(Self { path: "/".into(), handle: open_without_link(Path::new("/"))? })
    }

    fn descend(mut self, path: &Path, links: u32) -> io::Result<Self> {
        for name in path {
            let entry = self.entry(name);
            self = match examine(&entry)? {
                _ if name == "/" => Self::top()?,
                Some(found) if found.is_symlink() && found.uid() == own_id()? && links > 0 => {
                    self.descend(&fs_err::read_link(entry)?, links - 1)?
                }
                Some(_) => self.required(name)?,
                None => self.created(name, 0o755)?,
            };
        }
        Ok(self)
    }

    /// A path that leads into this folder for as long as it is open, also for other programs of root.
    pub(crate) fn entry(&self, name: impl AsRef<Path>) -> PathBuf {
        Path::new(&format!("/proc/{}/fd/{}", std::process::id(), self.handle.as_raw_fd())).join(name)
    }

    pub(crate) fn itself(&self) -> PathBuf {
        self.entry(".")
    }

    /// `None` if that is missing, a link or a file.
    pub(crate) fn child(&self, name: &OsStr) -> io::Result<Option<Self>> {
        match open_without_link(&self.entry(name)) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
            handle => Ok(Some(Self { path: self.path.join(name), handle: handle? })),
        }
    }

    /// Creates it if it is missing. In a shared folder, a user could have taken its name.
    pub(crate) fn private_child(&self, name: &OsStr) -> io::Result<Self> {
        let child = self.created(name, 0o700)?;
        if child.handle.metadata()?.uid() == own_id()? {
            return Ok(child);
        }
        Err(io::Error::other(format!("{} belongs to another account", child.path.display())))
    }

    /// Whether no other account can rename this folder, a folder above it, or its private children.
    pub(crate) fn is_stable(&self) -> io::Result<bool> {
        for path in self.path.ancestors() {
            let found = fs_err::symlink_metadata(path)?;
            let is_open = found.mode() & 0o022 != 0 && found.mode() & 0o1000 == 0;
            if is_open || ![0, own_id()?].contains(&found.uid()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn created(&self, name: &OsStr, mode: u32) -> io::Result<Self> {
        match rustix::fs::mkdirat(&self.handle, name, Mode::from_raw_mode(mode)) {
            Ok(()) | Err(rustix::io::Errno::EXIST) => self.required(name),
            Err(error) => Err(io::Error::other(format!("cannot create {}: {error}", self.path.join(name).display()))),
        }
    }

    fn required(&self, name: &OsStr) -> io::Result<Self> {
        let refused = || format!("{} is a file, or a link of another account", self.path.join(name).display());
        self.child(name)?.ok_or_else(|| io::Error::other(refused()))
    }
}

fn open_without_link(path: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(path, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?.into())
}

fn own_id() -> io::Result<u32> {
    Ok(fs_err::metadata("/proc/self")?.uid())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn a_link_in_the_place_of_an_open_folder_diverts_nothing() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        let parent = Folder::open(&path("shared")).unwrap();
        let staging = parent.private_child("staging".as_ref()).unwrap();

        fs_err::create_dir(path("elsewhere")).unwrap();
        fs_err::rename(path("shared/staging"), path("shared/moved")).unwrap();
        symlink(path("elsewhere"), path("shared/staging")).unwrap();
        fs_err::write(staging.entry("file"), "").unwrap();
        assert!(path("shared/moved/file").exists());
        assert!(parent.private_child("staging".as_ref()).is_err());

        fs_err::set_permissions(path("shared"), std::fs::Permissions::from_mode(0o777)).unwrap();
        assert!(!parent.is_stable().unwrap());
    }
}
