//! Paths of state, sockets, images and cache, by the XDG base directory specification.

use std::path::{Component, Path, PathBuf};

use muster_provider::ImageContext;
use muster_types::ClusterName;

use crate::error::Failure;

#[derive(Debug, Clone)]
pub struct Paths {
    /// State of all clusters; readable by the user only.
    pub state: PathBuf,
    /// Sockets; lost on reboot.
    pub runtime: PathBuf,
    /// Images that nodes start from.
    images: PathBuf,
    /// Data that can be downloaded or computed again.
    pub cache: PathBuf,
}

impl Paths {
    pub fn from_environment() -> Result<Self, Failure> {
        let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let root = nix::unistd::geteuid().is_root();
        let home = absolute("HOME").or_else(|| root.then(|| PathBuf::from("/root")));
        let state = absolute("XDG_STATE_HOME").or_else(|| home.as_ref().map(|home| home.join(".local/state")));
        let state = state.ok_or_else(|| {
            Failure::usage(
                "no folder for the state: neither HOME nor XDG_STATE_HOME is set",
                "set HOME or XDG_STATE_HOME",
            )
        })?;
        // Root's login folder is removed at logout, but nodes keep running.
        let lasts = |path: &PathBuf| !(root && path.starts_with("/run/user"));
        let runtime = absolute("XDG_RUNTIME_DIR")
            .filter(lasts)
            .unwrap_or_else(|| if root { PathBuf::from("/run") } else { state.join("run") });
        let cache = absolute("XDG_CACHE_HOME").or_else(|| home.map(|home| home.join(".cache")));
        let state = state.join("muster");
        Ok(Self {
            runtime: runtime.join("muster"),
            images: absolute("MUSTER_IMAGES").unwrap_or_else(|| state.join("images")),
            cache: cache.map_or_else(|| state.join("cache"), |cache| cache.join("muster")),
            state,
        })
    }

    pub fn database(&self) -> PathBuf {
        self.state.join("muster.db")
    }

    pub fn cluster(&self, name: &ClusterName) -> PathBuf {
        self.state.join("clusters").join(name.as_str())
    }

    /// The folder of the task queue.
    pub fn tasks(&self) -> PathBuf {
        self.state.join("tasks")
    }

    pub fn images(&self) -> ImageContext {
        ImageContext { images_dir: self.images.clone(), cache_dir: self.cache.clone() }
    }

    pub fn provider(&self, name: &ClusterName, provider: &str) -> PathBuf {
        self.cluster(name).join(provider)
    }
}

/// The folder with the user's settings.
pub fn config_folder() -> Option<PathBuf> {
    let absolute = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let folder = absolute("XDG_CONFIG_HOME").or_else(|| absolute("HOME").map(|home| home.join(".config")));
    let root = || nix::unistd::geteuid().is_root().then(|| PathBuf::from("/root/.config"));
    folder.or_else(root).map(|folder| folder.join("muster"))
}

/// The file in the current folder that commands read when none is given.
pub const DEFAULT_FILE: &str = "cluster.yaml";

/// The files of the current folder that have a default name.
pub fn default_files<'a>() -> impl Iterator<Item = &'a Path> {
    [DEFAULT_FILE, "cluster.yml"].into_iter().map(Path::new).filter(|path| path.is_file())
}

pub fn default_file() -> Option<&'static Path> {
    default_files().next()
}

/// Removes `.` and `..`. Does not follow links, which do not exist on the other side.
pub fn plain(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => drop(plain.pop()),
            Component::CurDir => {}
            part => plain.push(part),
        }
    }
    plain
}
