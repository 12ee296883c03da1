//! Saves copies of the files that a cluster was last created from. The controller uses the copies, so that edits have no effect
//! until the next `up`; so do commands that cannot access the original file.
//!
//! The copies keep their relative paths, so that references between the files still work.

use std::io;
use std::path::{Component, Path, PathBuf};

use muster_app::error::Failure;
use muster_engine::compile::{Compiled, Reach};
use muster_stdx::{FileLock, LockMode};
use muster_store::{ClusterRecord, Revision, StoredDocument, Write};
use muster_types::ClusterName;
use sha2::{Digest as _, Sha256};

use crate::context::Context;
use crate::controller_dir::ControllerDir;

/// The prefix of the documents.
const SAVED: &str = "made-from";
/// The compiler reads files, so the documents are cached in this folder of the cluster.
const FOLDER: &str = "saved-files";
/// File in that folder with a hash of its content; written last.
const HASH: &str = "hash";
/// The document that contains the path of the cluster file.
const MAIN: &str = "main";
const FILES: &str = "files";
/// Name of a cluster file that came from standard input.
const UNNAMED: &str = "standard-input.yaml";

/// Replaces the saved copies.
pub fn keep(compiled: &Compiled, context: &Context) -> Result<(), Failure> {
    let folder = context.paths.cluster(&compiled.spec.name.value).join(FOLDER);
    // Saves the text that was read: the file may have changed since.
    let (source, text) = compiled.sources.iter().next().unwrap_or_default();
    if Path::new(source).starts_with(&folder) {
        return Ok(());
    }
    let named = if compiled.path == "-" { UNNAMED } else { compiled.path.as_str() };
    let controller = ControllerDir::of(&context.paths);
    let place = |path: &Path| {
        let path = std::path::absolute(path)?;
        Ok::<_, io::Error>(below(&controller.sent(&path).map_or(path, |sent| sent.path)))
    };
    let main = place(Path::new(named))?;
    let put = |path: &Path, content: Vec<u8>| Write::put(format!("{FILES}/{}", path.display()), content);
    let mut writes = vec![Write::clear(), Write::put(MAIN, main.display().to_string()), put(&main, text.into())];
    for (file, content) in &compiled.files {
        writes.push(put(&place(file)?, content.clone()));
    }
    for (file, hosts) in &compiled.host_lists {
        writes.push(put(&place(file)?, hosts.clone().into()));
    }
    Ok(context.documents_of(&compiled.spec.name.value).at(SAVED).commit(writes).map(drop)?)
}

/// Changes whenever copies are saved: an `up` that has nothing to do leaves the record unchanged.
pub fn kept_at(cluster: &ClusterName, context: &Context) -> Option<Revision> {
    Some(context.documents_of(cluster).at(SAVED).get(MAIN).ok()??.revision)
}

/// Brings the cache up to date. It stays unchanged while the returned lock is held.
fn cache(saved: &[StoredDocument], folder: &Path) -> Result<FileLock, Failure> {
    muster_stdx::create_private_dir(folder)?;
    let lock = FileLock::acquire(fs_err::File::open(folder)?, LockMode::Exclusive)?;
    let add = |hash: Sha256, found: &StoredDocument| {
        hash.chain_update(&found.name).chain_update(Sha256::digest(&found.content))
    };
    let hash = saved.iter().fold(Sha256::new(), add).finalize();
    if !fs_err::read(folder.join(HASH)).is_ok_and(|found| found == hash[..]) {
        write(&folder.join(HASH), b"")?;
        remove(&folder.join(FILES))?;
        for found in saved.iter().filter(|found| found.name != MAIN) {
            write(&folder.join(below(Path::new(&found.name))), &found.content)?;
        }
        write(&folder.join(HASH), &hash)?;
    }
    Ok(lock)
}

/// Compiles the saved copies; if there are none, the file that the cluster was created from. Uses the context of
/// `Context::with_saved_secrets`.
pub fn compile(record: &ClusterRecord, context: &Context) -> Result<Compiled, Failure> {
    let folder = context.paths.cluster(&record.name).join(FOLDER);
    let mut context = context.with_saved_secrets().quiet();
    let saved = context.documents_of(&record.name).at(SAVED).list()?;
    let Some(main) = saved.iter().find(|found| found.name == MAIN) else {
        let file = accessible_file(record, &context).ok_or_else(|| gone(record, &context))?;
        return context.compile_again(record, &file);
    };
    let _lock = cache(&saved, &folder)?;
    let root = folder.join(FILES);
    let file = root.join(&*String::from_utf8_lossy(&main.content));
    // The `up` that saved the files was allowed to refer to them.
    context.reach = Some(Reach { root, mounts: true });
    let mut kept = record.clone();
    if let Some(definitions) = &mut kept.reading.definitions
        && let Some(sent) = ControllerDir::of(&context.paths).sent(Path::new(definitions))
    {
        *definitions = sent.path.display().to_string();
    }
    let mut compiled = context.compile_again(&kept, &file)?;
    // The store keeps the original paths, which users know.
    compiled.path.clone_from(&record.file);
    compiled.reading = record.reading.clone();
    Ok(compiled)
}

/// Compiles the saved copies with the known secrets, for read-only commands. `None` if they cannot be read any more.
pub async fn look(record: &ClusterRecord, context: &Context) -> Option<Compiled> {
    let mut compiled = compile(record, context).ok()?;
    context.with_saved_secrets().quiet().look_at(&mut compiled).await.ok()?;
    Some(compiled)
}

/// The file that the cluster was created from, if the current user may access it: local commands read local files, commands of
/// remote clients only files that the same client uploaded.
pub(crate) fn accessible_file(record: &ClusterRecord, context: &Context) -> Option<PathBuf> {
    let file = Path::new(&record.file);
    let file = match (ControllerDir::of(&context.paths).sent(file), &context.reach) {
        (None, None) => Some(file.to_owned()).filter(|file| file.is_absolute()),
        (Some(sent), Some(reach)) if context.caller.as_ref() == Some(&sent.caller) => {
            Some(reach.root.join(below(&sent.path)))
        }
        _ => None,
    };
    file.filter(|file| file.is_file())
}

fn gone(record: &ClusterRecord, context: &Context) -> Failure {
    let ClusterRecord { name, file, .. } = record;
    let message = if matches!(file.as_str(), "" | "-") {
        format!("cluster {name} was created from standard input, which cannot be read again")
    } else {
        format!("the file that cluster {name} was created from was not found: {}", shown(file, context))
    };
    Failure::usage(message, "give its file with `--file FILE`")
}

/// The path of a cluster's file as shown to users.
pub fn shown(file: &str, context: &Context) -> String {
    ControllerDir::of(&context.paths).sent(Path::new(file)).map_or_else(|| file.to_owned(), |sent| sent.to_string())
}

/// Normalises a path to a relative one: `/a/../b/c` becomes `b/c`.
fn below(path: &Path) -> PathBuf {
    let mut parts = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => parts.push(name),
            Component::ParentDir => drop(parts.pop()),
            _ => {}
        }
    }
    parts
}

fn write(path: &Path, content: &[u8]) -> Result<(), Failure> {
    muster_stdx::create_private_dir(path.parent().unwrap_or(path))?;
    Ok(muster_stdx::write_atomic(path, content, 0o600)?)
}

fn remove(folder: &Path) -> Result<(), Failure> {
    match fs_err::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}
