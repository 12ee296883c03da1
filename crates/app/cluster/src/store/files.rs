//! Finds and removes the files of a state folder that contain lasting state.

use std::io;
use std::path::{Component, Path, PathBuf};

use muster_store::CLUSTERS;

/// In the folder of a cluster.
pub(crate) const TEMPLATE_OUTPUTS: &str = "commands.json";

/// The only lasting state outside the store, because users or other programs write it; and the log of finished transfers.
/// Backups contain these files. A `*` ends the part of a name that must match.
const EXTERNAL: [&str; 7] = [
    "serve.token",
    "dataavenue/admin.key",
    "dataavenue/keys",
    "clusters/*/commands.json",
    "clusters/*/*/host-key-*",
    "transfers/ended",
    "transfers/acknowledged",
];

/// The documents with the history of a shared database, and that of a cluster with the folder that it is tied to. Neither is true
/// of a restored backup.
pub(crate) const HISTORY: &str = "database-history";
pub(crate) const HOME: &str = "home";

/// How many times a folder is removed into which others may still write.
const REMOVALS_MAX: u32 = 10;

pub(super) fn external(state: &Path) -> io::Result<Vec<PathBuf>> {
    find(state, &EXTERNAL)
}

pub(crate) fn is_external(path: &Path) -> bool {
    EXTERNAL.iter().any(|pattern| {
        let mut parts = path.iter();
        pattern.split('/').all(|wanted| parts.next().is_some_and(|part| matches(wanted, &part.to_string_lossy())))
    })
}

/// Whether a backup's entry of this name would be untrue in the state that it is restored to.
pub(crate) fn is_never_restored(path: &str) -> bool {
    matches!(
        path.split('/').collect::<Vec<_>>()[..],
        [HISTORY, ..] | ["operations", "requests", _] | [CLUSTERS, _, HOME]
    )
}

/// Whether a path stays inside the folder that it is joined to.
pub(crate) fn is_relative(path: &str) -> bool {
    !path.is_empty()
        && path.split('/').all(|part| matches!(Path::new(part).components().next(), Some(Component::Normal(_))))
}

fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

/// The matching files, and all files in matching folders, relative to `state`.
pub(crate) fn find(state: &Path, patterns: &[&str]) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for pattern in patterns {
        walk(state, PathBuf::new(), &pattern.split('/').collect::<Vec<_>>(), &mut found)?;
    }
    Ok(found)
}

fn walk(state: &Path, path: PathBuf, pattern: &[&str], found: &mut Vec<PathBuf>) -> io::Result<()> {
    let (wanted, rest) = pattern.split_first().unwrap_or((&"*", &[]));
    if !wanted.ends_with('*') {
        return walk(state, path.join(wanted), rest, found);
    }
    if pattern.is_empty() && state.join(&path).is_file() {
        found.push(path);
        return Ok(());
    }
    let entries = match fs_err::read_dir(state.join(&path)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        if matches(wanted, &name.to_string_lossy()) {
            walk(state, path.join(name), rest, found)?;
        }
    }
    Ok(())
}

/// Whether this is the name of such a document, or the path of such a file in the state folder.
pub(crate) fn is_template_output(path: &str) -> bool {
    matches!(path.split('/').collect::<Vec<_>>()[..], [CLUSTERS, _, TEMPLATE_OUTPUTS])
}

/// Removes a folder with everything in it. A process that has just opened the cluster may write into it meanwhile, so this is
/// repeated if something is left.
pub(crate) fn remove_folder(folder: &Path) -> io::Result<()> {
    for _ in 1..REMOVALS_MAX {
        match fs_err::remove_dir_all(folder) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            result => return result,
        }
    }
    fs_err::remove_dir_all(folder)
}
