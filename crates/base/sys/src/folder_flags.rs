//! Reads and sets the attribute *immutable* of folders, with which not even root can create files in them.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;

/// From linux/fs.h.
const FS_IMMUTABLE_FL: libc::c_int = 0x10;
/// From linux/mount.h.
const OPEN_TREE_CLONE: libc::c_int = 1;
const OPEN_FOLDER: OFlag = OFlag::O_DIRECTORY.union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);

/// An open folder. Its methods fail on file systems without the attribute.
#[derive(Debug)]
pub struct FolderFlags(OwnedFd);

impl FolderFlags {
    /// Opens the folder itself, also if a mount covers it. Needs Linux 5.2, and the right to mount.
    pub fn below_mounts(path: &Path) -> io::Result<Self> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        let parent = CString::new(parent.as_os_str().as_bytes()).map_err(io::Error::other)?;
        // The copy of the parent's mount has no mounts on it, and ends when its last file is closed.
        let flags = OPEN_TREE_CLONE | libc::O_CLOEXEC;
        // SAFETY: the text outlives the call.
        let result = unsafe { libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, parent.as_ptr(), flags) };
        if result < 0 {
            return Err(io::Error::last_os_error());
        }
        let descriptor = RawFd::try_from(result).map_err(io::Error::other)?;
        // SAFETY: the kernel has just created this descriptor, and nothing else knows it.
        let copy = unsafe { OwnedFd::from_raw_fd(descriptor) };
        Ok(Self(openat(&copy, name, OPEN_FOLDER, Mode::empty())?))
    }

    pub fn is_immutable(&self) -> io::Result<bool> {
        Ok(self.read()? & FS_IMMUTABLE_FL != 0)
    }

    pub fn set_immutable(&self, is_immutable: bool) -> io::Result<()> {
        let found = self.read()?;
        let wanted = if is_immutable { found | FS_IMMUTABLE_FL } else { found & !FS_IMMUTABLE_FL };
        // SAFETY: an open file, and the kernel reads one int.
        if wanted != found && unsafe { libc::ioctl(self.0.as_raw_fd(), libc::FS_IOC_SETFLAGS, &raw const wanted) } != 0
        {
            return Err(io::Error::last_os_error());
        }
        Ok(())
    }

    /// The same for the folders in it, also if a mount covers them. Keys of SSH must stay removable, so `.ssh` is left out.
    pub fn set_immutable_inside(&self, is_immutable: bool) {
        let own = PathBuf::from(format!("/proc/self/fd/{}", self.0.as_raw_fd()));
        for folder in folders_in(&own) {
            set_in_tree(&folder, is_immutable);
        }
    }

    fn read(&self) -> io::Result<libc::c_int> {
        let mut flags: libc::c_int = 0;
        // SAFETY: an open file, and the kernel writes one int.
        let result = unsafe { libc::ioctl(self.0.as_raw_fd(), libc::FS_IOC_GETFLAGS, &raw mut flags) };
        if result == 0 { Ok(flags) } else { Err(io::Error::last_os_error()) }
    }
}

/// Takes the attribute from all folders of a tree, and follows no links. Returns whether a folder had it.
pub(crate) fn make_tree_mutable(top: &Path) -> bool {
    set_in_tree(top, false)
}

fn set_in_tree(top: &Path, is_immutable: bool) -> bool {
    let mut has_changed = false;
    let mut folders = vec![top.to_owned()];
    while let Some(path) = folders.pop() {
        if is_immutable && path.ends_with(".ssh") {
            continue;
        }
        let Ok(folder) = nix::fcntl::open(&path, OPEN_FOLDER, Mode::empty()).map(FolderFlags) else { continue };
        let differs = folder.is_immutable().is_ok_and(|found| found != is_immutable);
        has_changed |= differs && folder.set_immutable(is_immutable).is_ok();
        folders.extend(folders_in(&path));
    }
    has_changed
}

fn folders_in(path: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs_err::read_dir(path).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}
