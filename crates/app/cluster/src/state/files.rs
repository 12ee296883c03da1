//! Finds the files of a state folder that contain lasting state.

use std::io;
use std::path::{Component, Path, PathBuf};

use muster_store::CLUSTERS;
use sha2::{Digest as _, Sha256};

/// In the folder of a cluster.
pub(super) const TEMPLATE_OUTPUTS: &str = "commands.json";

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

/// What was stored in files before version 3 of the state. New kinds of documents need no entry.
const OLD: [&str; 15] = [
    "audit.old.jsonl",
    "audit.jsonl",
    "audit-tasks.old.jsonl",
    "audit-tasks.jsonl",
    "controller/pki",
    "controller/operators.json",
    "occopus/definitions.yaml",
    "occopus/infrastructures",
    "dataavenue/aliases",
    "clusters/*/made-from",
    "clusters/*/ssh",
    "clusters/*/docker",
    "clusters/*/ec2",
    "clusters/*/openstack",
    "clusters/*/pki",
];

/// The documents with the history of a shared database, and that of a cluster with the folder that it is tied to. Neither is true
/// of a restored backup.
pub(super) const HISTORY: &str = "database-history";
pub(super) const HOME: &str = "home";

/// A copy of a document, for clients that read it there.
pub(super) const EXPORTED: &str = "controller/pki/ca.crt";

pub(super) fn external(state: &Path) -> io::Result<Vec<PathBuf>> {
    find(state, &EXTERNAL)
}

pub(super) fn is_external(path: &Path) -> bool {
    EXTERNAL.iter().any(|pattern| {
        let mut parts = path.iter();
        pattern.split('/').all(|wanted| parts.next().is_some_and(|part| matches(wanted, &part.to_string_lossy())))
    })
}

/// The files that have yet to become documents.
pub(super) fn old(state: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = find(state, &OLD)?;
    // Hidden files in the folders of providers are temporary, or caches.
    let is_hidden = |path: &Path| path.iter().take(4).any(|part| part.as_encoded_bytes().starts_with(b"."));
    found.retain(|path| !is_external(path) && !is_hidden(path));
    if found == [Path::new(EXPORTED)] {
        found.clear();
    }
    Ok(found)
}

/// The name of the document for a file of an old state, or for an entry of a backup. `None` for locks and caches.
pub(super) fn document_name(path: &str, content: &[u8]) -> Option<String> {
    // Sorted before all newer entries.
    let log = |kind: &str| Some(format!("audit/{kind}/0-{}", hex::encode(&Sha256::digest(content)[..8])));
    match path.split('/').collect::<Vec<_>>()[..] {
        ["audit.jsonl" | "audit.old.jsonl"] => log("orders"),
        ["audit-tasks.jsonl" | "audit-tasks.old.jsonl"] => log("tasks"),
        ["controller", "pki", "lock"]
        | ["clusters", _, "pki", "lock" | "tickets" | "promotion"]
        | [HISTORY, ..]
        | ["operations", "requests", _]
        | ["clusters", _, HOME] => None,
        _ => Some(path.to_owned()),
    }
}

/// Whether a path stays inside the folder that it is joined to.
pub(super) fn is_relative(path: &str) -> bool {
    !path.is_empty()
        && path.split('/').all(|part| matches!(Path::new(part).components().next(), Some(Component::Normal(_))))
}

fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

/// The matching files, and all files in matching folders, relative to `state`.
fn find(state: &Path, patterns: &[&str]) -> io::Result<Vec<PathBuf>> {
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
pub(super) fn is_template_output(path: &str) -> bool {
    matches!(path.split('/').collect::<Vec<_>>()[..], [CLUSTERS, _, TEMPLATE_OUTPUTS])
}
