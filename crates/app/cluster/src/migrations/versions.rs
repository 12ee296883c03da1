//! Gives the steps access to the stored versions of a cluster.

use std::path::Path;
use std::sync::Arc;

use muster_app::error::Failure;
use muster_engine::compile::Source;
use muster_engine::compile::files::Files;
use muster_files::Disk;
use muster_store::Write;
use muster_store_sql::migrations::StoredCluster;

use crate::context::Context;
use crate::versions::bundle::Bundle;
use crate::versions::{current, history};

/// Replaces each version for which `convert` returns another bundle.
pub(super) fn convert_all(
    cluster: &StoredCluster,
    context: &Context,
    convert: fn(Bundle) -> Result<Option<Bundle>, Failure>,
) -> Result<(), Failure> {
    let documents = context.documents_of(&cluster.record.name);
    let versions = documents.at(history::PREFIX);
    let mut writes = Vec::new();
    for found in versions.list()? {
        // The list of the versions is no bundle, and a damaged version can never be applied.
        let (Ok(number), Ok(bundle)) = (found.name.parse(), versions.parse::<Bundle>(&found)) else { continue };
        if let Some(converted) = convert(bundle)? {
            writes.push(Write::json(history::name_of(number), &converted)?);
        }
    }

    if let Some(current) = current::read(&documents)?
        && let Some(converted) = convert(current.bundle)?
    {
        writes.extend(current::writes(current.number, &converted)?);
    }
    if !writes.is_empty() {
        documents.commit(writes)?;
    }
    Ok(())
}

/// Unpacks a bundle, and calls `read` with its cluster file, its other files and the folder that stands for `/`.
pub(super) fn with_source<T>(
    bundle: &Bundle,
    read: impl FnOnce(&Source, &Arc<dyn Files>, &Path) -> T,
) -> Result<T, Failure> {
    let temporary = tempfile::tempdir()?;
    bundle.unpack(temporary.path(), None)?;
    let (file, reach) = bundle.main_file(temporary.path())?;
    let text = bundle.files.get(&bundle.main).map(|content| content.0.clone()).unwrap_or_default();
    let folder = file.parent().unwrap_or(&reach.root).to_owned();
    let source = Source { path: file.display().to_string(), text, folder };

    let root = reach.root.clone();
    Ok(read(&source, &Disk::within(Some(reach)), &root))
}
