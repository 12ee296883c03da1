//! Deletes what conversions have kept, when it protects nothing any more.

use muster_app::error::Failure;
use muster_pki::named::Authorities;
use muster_store::CLUSTERS;
use muster_types::ClusterName;

use crate::context::{Context, conversion};
use crate::store::backup_file::queue_file;
use crate::store::files::remove_folder;
use crate::store::migrations::former_state::FOLDER;
use crate::store::migrations::state_files;

/// Where the conversion of versions 0.4 and 0.5 has saved its backup.
const EARLIER_FOLDER: &str = "before-format-4";

/// Deletes what conversions have kept of a cluster that is being removed.
pub(crate) fn forget(cluster: &ClusterName, context: &Context) -> Result<(), Failure> {
    remove_folder(&context.paths.state.join(state_files::COPY).join(CLUSTERS).join(cluster.as_str()))?;
    conversion::forget(cluster, context)
}

/// The backups contain keys, so they leave with the last cluster, CA, operator or task of the state.
pub(crate) fn remove_if_unused(context: &Context) -> Result<(), Failure> {
    for folder in [EARLIER_FOLDER, FOLDER].map(|name| context.paths.state.join(name)) {
        if folder.exists() && is_unused(context)? {
            remove_folder(&folder)?;
            context.reporter.notice(&format!("{} was deleted, since nothing is left in the state", folder.display()));
        }
    }
    Ok(())
}

fn is_unused(context: &Context) -> Result<bool, Failure> {
    Ok(context.documents().at(CLUSTERS).is_empty()?
        && context.documents().at("controller").is_empty()?
        && Authorities::new(&context.documents()).names()?.is_empty()
        && !queue_file(&context.paths).exists())
}
