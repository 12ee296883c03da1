//! Finds the values that a cluster keeps in place of the present defaults. Each version has its own.

use muster_app::error::Failure;
use muster_engine::compile::{FormerDefaults, KeptDefaults};
use muster_types::ClusterName;

use crate::context::Context;
use crate::versions::current;

/// The values with which `up` reads the next file of a cluster.
pub(crate) fn of_cluster(cluster: &ClusterName, context: &Context) -> Result<KeptDefaults, Failure> {
    let mut kept = in_use(cluster, context)?;
    FormerDefaults::end_with_version(&mut kept);
    Ok(kept)
}

/// The values of the current version, and of an unfinished restore.
pub(crate) fn in_use(cluster: &ClusterName, context: &Context) -> Result<KeptDefaults, Failure> {
    if !context.has_state() {
        return Ok(KeptDefaults::new());
    }
    crate::context::conversion::convert_state(context)?;
    let documents = context.documents_of(cluster);
    let current = current::read(&documents)?;
    let mut kept = current.map(|current| current.bundle.kept_defaults()).transpose()?.unwrap_or_default();
    kept.extend(muster_engine::backups::restored_defaults(&documents)?);
    Ok(kept)
}
