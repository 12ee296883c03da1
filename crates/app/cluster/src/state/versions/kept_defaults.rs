//! Finds the values that a cluster keeps in place of the present defaults. Each version has its own.

use muster_app::error::Failure;
use muster_engine::compile::{FormerDefaults, KeptDefaults};
use muster_types::ClusterName;

use super::current;
use crate::context::Context;

/// The values with which the next file of a cluster is read: those of its current version, and of an unfinished restore.
pub(crate) fn of_cluster(cluster: &ClusterName, context: &Context) -> Result<KeptDefaults, Failure> {
    if !context.has_state() {
        return Ok(KeptDefaults::new());
    }
    crate::migrations::steps::convert_state(context)?;
    let documents = context.documents_of(cluster);
    let current = current::read(&documents)?;
    let mut kept = current.map(|current| current.bundle.kept_defaults()).transpose()?.unwrap_or_default();
    FormerDefaults::end_with_version(&mut kept);
    kept.extend(muster_engine::backups::restored_defaults(&documents)?);
    Ok(kept)
}
