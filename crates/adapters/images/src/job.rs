//! Messages between a command and the process that builds an image: JSON on standard input and output.

use std::path::PathBuf;

use muster_provider::ImageContent;
use serde::{Deserialize, Serialize};

use crate::apt::Apt;

/// What the worker is asked to do.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) what: JobKind,
    /// An empty folder for temporary files.
    pub(crate) work: PathBuf,
    /// Size of a tmpfs to work in, in bytes; without it the work is done on disk.
    pub(crate) memory: Option<u64>,
    /// Where to put the result; must not exist yet.
    pub(crate) target: PathBuf,
    /// Cached packages; new downloads are added.
    pub(crate) archives: PathBuf,
    /// Cached lists of packages from these sources, shared with other builds under the lock beside the folder.
    pub(crate) lists: PathBuf,
    /// Fetch the lists even if the existing ones are recent.
    pub(crate) refresh: bool,
    pub(crate) apt: Apt,
    /// Receives every line of output.
    pub(crate) log: PathBuf,
    /// Variables that configure proxies.
    pub(crate) environment: Vec<(String, String)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum JobKind {
    Base,
    Layer {
        base: PathBuf,
        packages: ImageContent,
    },
    /// No image, only the package files that a machine with this dpkg status file lacks.
    Packages {
        status: PathBuf,
        packages: ImageContent,
    },
    /// The layer with the kernel of virtual machines.
    BootLayer {
        base: PathBuf,
    },
    /// A bootable disk with these layers, top first, and these packages.
    Disk {
        lower: Vec<PathBuf>,
        packages: ImageContent,
        qemu_img: PathBuf,
    },
    /// The layer with the kernel and the loaders of physical machines.
    NetworkLayer {
        base: PathBuf,
        packages: ImageContent,
    },
    /// The boot files of physical machines with these layers, top first, and these packages.
    NetworkImage {
        lower: Vec<PathBuf>,
        packages: ImageContent,
    },
    ImportDisk {
        name: String,
        file: PathBuf,
        qemu_img: PathBuf,
    },
    /// An archive to import.
    Import {
        file: PathBuf,
    },
}

/// One line of the worker's output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum WorkerLine {
    Progress {
        step: String,
        detail: String,
    },
    Done {
        bytes: u64,
        /// The installed packages with their versions.
        content: String,
    },
    Failed(BuildFailure),
}

/// A failure, described for the user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BuildFailure {
    pub(crate) message: String,
    pub(crate) hint: String,
    /// Whether trying again may help.
    pub(crate) temporary: bool,
    /// The tmpfs was full; on disk there may be enough space.
    pub(crate) memory_full: bool,
}
