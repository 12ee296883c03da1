//! Finds plug-ins in `PATH`, without running them.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

pub const PROGRAM_PREFIX: &str = "muster-provider-";

/// The name of a provider is a key of the file and of its groups, and names its part of a cluster's state. These are taken there.
const RESERVED: &str = "agent certificates cloud_init cluster count expires failover files filter gossip groups healing health \
    hosts idle image include keep mounts needs networks on on_failure pki ports profiles provider publish recipe scale schedules \
    secrets services size spares tags tickets timeout variants vars volumes vpn worker";

#[derive(Debug, Clone, Copy)]
pub struct Plugin {
    pub name: &'static str,
    pub path: &'static Path,
}

/// Sorted by name. `PATH` is searched once in each process.
pub fn installed() -> impl Iterator<Item = Plugin> {
    static FOUND: LazyLock<BTreeMap<String, PathBuf>> = LazyLock::new(search);
    FOUND.iter().map(|(name, path)| Plugin { name: name.as_str(), path: path.as_path() })
}

fn search() -> BTreeMap<String, PathBuf> {
    let mut found = BTreeMap::new();
    let path = std::env::var_os("PATH").unwrap_or_default();
    // A relative entry would run programs from the folder of a cluster file.
    for folder in std::env::split_paths(&path).filter(|folder| folder.is_absolute()) {
        for entry in fs_err::read_dir(folder).into_iter().flatten().flatten() {
            let file = entry.file_name();
            let Some(name) = file.to_str().and_then(|file| file.strip_prefix(PROGRAM_PREFIX)) else { continue };
            if is_name(name) && is_program(&entry.path()) {
                found.entry(name.to_owned()).or_insert_with(|| entry.path());
            }
        }
    }
    found
}

fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'))
        && RESERVED.split_whitespace().all(|taken| taken != name)
}

fn is_program(path: &Path) -> bool {
    fs_err::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}
