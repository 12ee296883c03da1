//! Limits the files that a copy of a cluster file may refer to.

use std::io;
use std::path::{Path, PathBuf};

use muster_cloudinit::plain_path;

/// Which files of this machine a cluster file may refer to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reach {
    /// Only files below this folder are read, and absolute paths start there.
    pub root: PathBuf,
    /// Whether folders of this machine may be mounted on nodes; their paths are not relative to `root`.
    pub mounts: bool,
}

impl Reach {
    /// Resolves a path that a file names. Links are followed before the check. A path outside `root` is reported as missing, so
    /// that its existence is not revealed.
    pub fn leads(&self, path: &Path) -> io::Result<PathBuf> {
        let root = self.root.canonicalize()?;
        let path = match path.strip_prefix("/") {
            Ok(rest) if !path.starts_with(&root) && !path.starts_with(&self.root) => root.join(rest),
            _ => path.to_owned(),
        };
        let is_below = path.canonicalize().is_ok_and(|whole| whole.starts_with(&root));
        if is_below {
            Ok(path)
        } else {
            Err(io::Error::new(io::ErrorKind::NotFound, format!("there is no file {}", path.display())))
        }
    }

    /// The path as its author's machine has it, without the first `/`. It need not exist.
    pub(crate) fn name_of(&self, path: &Path) -> Option<String> {
        let path = PathBuf::from(plain_path(&std::path::absolute(path).ok()?.to_string_lossy()));
        let rest = path.strip_prefix(&self.root).or_else(|_| path.strip_prefix("/")).ok()?;
        Some(rest.to_string_lossy().into_owned())
    }

    /// The folder of this machine that a file below `root` refers to.
    pub(crate) fn outside(&self, path: &Path) -> PathBuf {
        path.strip_prefix(&self.root).map_or_else(|_| path.to_owned(), |rest| Path::new("/").join(rest))
    }
}
