//! Records in each stored version the defaults that versions up to 0.5 gave to a file without `edition: 2027`.

use muster_app::error::Failure;
use muster_engine::compile::{FormerDefaults, KeptDefaults};
use muster_store_sql::migrations::StoredCluster;

use super::versions::{convert_all, with_source};
use crate::context::Context;
use crate::versions::bundle::Bundle;

pub(super) fn record_defaults(cluster: &mut StoredCluster, context: &Context) -> Result<(), Failure> {
    convert_all(cluster, context, |bundle| {
        if bundle.kept_defaults.is_some() {
            return Ok(None);
        }
        Ok(Some(Bundle { kept_defaults: Some(of_version(&bundle)?), ..bundle }))
    })
}

/// The values of a version that has recorded none. A cluster that has lost its record is adopted before its conversion.
pub(crate) fn of_version(bundle: &Bundle) -> Result<KeptDefaults, Failure> {
    with_source(bundle, |source, files, _| {
        FormerDefaults::read(source, files, &bundle.reading.profiles).of_stored_version()
    })
}
