//! Defines how the compiler gets the files that a cluster file refers to. The compiler opens nothing itself.

mod content;
mod oddity;
mod scan;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use muster_cloudinit::content::Content;
use muster_inventory::{Host, Surroundings};
use muster_types::text::NotText;

pub use self::content::{ContentSource, Verified};
pub use self::oddity::Oddity;
pub use self::scan::{Inline, Root, Scan, ScanFault, TREE_BYTES_MAX, TREE_DEPTH_MAX, Unscanned};

/// The largest file that is read into memory.
pub const READ_BYTES_MAX: u64 = 4 << 20;
/// The most files and folders in the folder of a recipe.
pub const RECIPE_ENTRIES_MAX: usize = 10_000;
/// The most levels of folders in a recipe, and in a tree with a step for each file.
pub const FOLDER_DEPTH_MAX: usize = 16;
/// Up to these sizes, each configuration file of a tree is a step, which knows about packages and can be examined.
pub const SMALL_TREE_BYTES: u64 = 1 << 20;
pub const SMALL_TREE_ENTRIES: usize = 1000;

/// The files that one cluster file may refer to. A file that it may not refer to is missing. As a source of content, it has
/// what it has scanned.
pub trait Files: ContentSource + fmt::Debug {
    fn origin(&self) -> FilesOrigin;

    /// Reads a file of at most `READ_BYTES_MAX`, and keeps it for `read_so_far`.
    fn read(&self, path: &Path) -> Result<Vec<u8>, Unreadable>;

    /// All files as they were read, so that the cluster file can be read in the same way on another machine.
    fn read_so_far(&self) -> BTreeMap<PathBuf, Vec<u8>>;

    /// Hashes a tree or a file without keeping its bytes. `None` for a file that belongs into the document, and for a path
    /// about which `read` has an error.
    fn scan(&self, path: &Path, inline: Inline) -> Result<Option<Scan>, Unscanned>;

    /// What `scan` has returned, by the same kind of paths as `read_so_far`.
    fn scanned_so_far(&self) -> BTreeMap<PathBuf, Scan>;

    /// The scanned files whose bytes were needed all the same.
    fn opened_so_far(&self) -> BTreeSet<Content>;

    /// The names in a folder; `None` if the path is not a folder.
    fn list(&self, path: &Path) -> Option<Result<Vec<String>, Unlisted>>;

    fn is_file(&self, path: &Path) -> bool;

    fn is_folder(&self, path: &Path) -> bool;

    /// The absolute path, with symbolic links resolved.
    fn real_path(&self, path: &Path) -> io::Result<PathBuf>;

    /// The absolute path, whether or not it exists.
    fn absolute(&self, path: &Path) -> io::Result<PathBuf>;

    /// For a stored version, the place of a file that was not stored with it. Otherwise the path itself.
    fn original_place(&self, path: PathBuf) -> PathBuf;

    /// The real path of a folder of this machine that nodes are to mount, or the reason why they cannot.
    fn mountable(&self, path: &Path) -> Result<PathBuf, String>;

    /// What the inventory at this path can use of the user's machine.
    fn inventory_machine(&self, inventory: &Path) -> Arc<dyn InventoryMachine>;
}

/// Where a cluster file and its files come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FilesOrigin {
    /// They are the user's own, on this machine.
    User,
    /// A client has sent copies to a controller.
    Uploaded,
    /// They are the copies of a version that was applied.
    Stored,
}

/// The environment of an inventory, and Ansible for what is encrypted.
pub trait InventoryMachine: Surroundings {
    /// Notes in each host which of its settings the configuration of Ansible would change.
    fn report_defaults(&self, hosts: &mut [Host]) -> Result<(), NotText>;

    /// The whole inventory as JSON, with its encrypted files.
    fn listing(&self) -> Result<String, String>;
}

/// Only the kind of an error is kept, since messages contain the path already.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    #[error("there is no such file")]
    Missing,
    #[error("it is a link to `{}`, which does not exist", .0.display())]
    NoTarget(PathBuf),
    #[error("it is not a regular file")]
    NotRegular,
    #[error("it is too large")]
    TooLarge,
    #[error("{0}")]
    Io(io::ErrorKind),
}

/// Why the list of a folder would be incomplete.
#[derive(Debug, thiserror::Error)]
pub enum Unlisted {
    #[error("the name `{}` in it is not UTF-8", .0.as_encoded_bytes().escape_ascii())]
    Name(OsString),
    #[error("{0}")]
    Io(io::ErrorKind),
}

impl Unreadable {
    pub fn of(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::Missing,
            kind => Self::Io(kind),
        }
    }
}
