//! Records in each stored version the defaults that versions up to 0.5 gave to a file without `edition: 2027`.

use muster_app::error::Failure;
use muster_engine::compile::{self, FormerDefaults, KeptDefaults, Source};
use muster_store::Write;
use muster_store_sql::migrations::StoredCluster;

use crate::context::Context;
use crate::file::bundle::Bundle;
use crate::file::read::folder;
use crate::state::versions::{current, history};

pub(super) fn record_defaults(cluster: &mut StoredCluster, context: &Context) -> Result<(), Failure> {
    let documents = context.documents_of(&cluster.record.name);
    let versions = documents.at(history::PREFIX);
    let mut writes = Vec::new();
    for found in versions.list()? {
        // The list of the versions is no bundle, and a damaged version can never be applied.
        let (Ok(number), Ok(bundle)) = (found.name.parse(), versions.parse::<Bundle>(&found)) else { continue };
        if bundle.kept_defaults.is_none() {
            writes.push(Write::json(history::name_of(number), &with_defaults(bundle)?)?);
        }
    }

    if let Some(current) = current::read(&documents)?.filter(|current| current.bundle.kept_defaults.is_none()) {
        writes.extend(current::writes(current.number, &with_defaults(current.bundle)?)?);
    }
    if !writes.is_empty() {
        documents.commit(writes)?;
    }
    Ok(())
}

/// The values of a version that has recorded none. A cluster that has lost its record is adopted before its conversion.
pub(crate) fn of_version(bundle: &Bundle) -> Result<KeptDefaults, Failure> {
    let root = tempfile::tempdir()?;
    bundle.unpack(root.path())?;
    let (file, reach) = bundle.main_file(root.path())?;
    let text = bundle.files.get(&bundle.main).map(|content| content.0.clone()).unwrap_or_default();
    let source = Source { path: file.display().to_string(), text, folder: folder(&file) };

    let former = compile::within(Some(reach), || FormerDefaults::read(&source, &bundle.reading.profiles));
    Ok(former.of_applied_file())
}

fn with_defaults(bundle: Bundle) -> Result<Bundle, Failure> {
    Ok(Bundle { kept_defaults: Some(of_version(&bundle)?), ..bundle })
}
