//! Compiles the current version of a cluster. The controller uses it, so that edits have no effect until the next `up`;
//! so do commands that cannot rely on the original file.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_stdx::{FileLock, LockMode, write_atomic};
use muster_store::{ClusterRecord, Revision};
use muster_types::ClusterName;
use muster_types::Redacted;

use crate::context::Context;
use crate::file::public_ports;
use crate::store::controller_dir::ControllerDir;
use crate::versions::bundle::{Bundle, below};
use crate::versions::current;

/// The compiler reads files, so the current version is cached in this folder of the cluster.
const FOLDER: &str = "saved-files";
/// File in that folder that identifies its content; written last.
const HASH: &str = "hash";
const FILES: &str = "files";

/// Changes whenever the current version is saved: an `up` that has nothing to do leaves the record unchanged.
pub fn kept_at(cluster: &ClusterName, context: &Context) -> Option<Revision> {
    current::revision(&context.documents_of(cluster))
}

/// Brings the cache up to date. It stays unchanged while the returned lock is held.
fn cache(bundle: &Bundle, cluster: &ClusterName, folder: &Path) -> Result<FileLock, Failure> {
    muster_stdx::create_private_dir(folder)?;
    let lock = FileLock::acquire(fs_err::File::open(folder)?, LockMode::Exclusive)?;
    let hash = bundle.unpacked_as();
    if !fs_err::read(folder.join(HASH)).is_ok_and(|found| found == hash.as_bytes()) {
        write_atomic(&folder.join(HASH), b"", 0o600)?;
        remove(&folder.join(FILES))?;
        bundle.unpack(&folder.join(FILES), Some(cluster))?;
        write_atomic(&folder.join(HASH), hash.as_bytes(), 0o600)?;
    }
    Ok(lock)
}

/// Compiles the current version; if there is none, the file that the cluster was created from. Uses the context of
/// `Context::with_saved_secrets`.
pub fn compile(record: &ClusterRecord, context: &Context) -> Result<Compiled, Failure> {
    let Some(saved) = current::read(&context.documents_of(&record.name))? else {
        let context = context.with_saved_secrets().quiet();
        let file = accessible_file(record, &context).ok_or_else(|| gone(record, &context))?;
        return context.compile_again(record, &file);
    };

    let folder = context.paths.cluster(&record.name).join(FOLDER);
    let _lock = cache(&saved.bundle, &record.name, &folder)?;
    let mut compiled = saved.bundle.compile(&folder.join(FILES), record, context)?;
    compiled.version = Some(saved.number);
    public_ports::withhold(&mut compiled, record, context)?;
    Ok(compiled)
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

/// Only a file of this machine's owner says where they are read here; for an uploaded one, its client sends them.
pub(crate) fn current_credentials(
    record: &ClusterRecord,
    context: &Context,
) -> Result<BTreeMap<String, Redacted<String>>, Failure> {
    let Ok(applied) = compile(record, context) else { return Ok(BTreeMap::new()) };
    let file = Path::new(&record.file);
    let is_own = file.is_file() && ControllerDir::of(&context.paths).sent(file).is_none();
    super::secrets::current_credentials(&applied, file.parent().filter(|_| is_own), context)
}

/// The file of which this one is the saved copy, or else this one.
pub(crate) fn original(file: &str) -> &str {
    file.rsplit_once(&format!("/{FOLDER}/{FILES}")).map_or(file, |(_, original)| original)
}

/// The path of a cluster's file as shown to users.
pub fn shown(file: &str, context: &Context) -> String {
    ControllerDir::of(&context.paths).sent(Path::new(file)).map_or_else(|| file.to_owned(), |sent| sent.to_string())
}

fn remove(folder: &Path) -> Result<(), Failure> {
    match fs_err::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}
