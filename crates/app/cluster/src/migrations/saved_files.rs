//! Makes a numbered version of the files that versions up to 0.3 have saved.

use muster_app::error::Failure;
use muster_engine::compile::Retained;
use muster_store_sql::migrations::StoredCluster;

use crate::context::Context;
use crate::versions::bundle::Bundle;
use crate::versions::{History, current};

pub(super) fn add_version(cluster: &mut StoredCluster, context: &Context) -> Result<(), Failure> {
    let record = &cluster.record;
    let documents = context.documents_of(&record.name);
    if current::has_label(&documents)? {
        return Ok(());
    }
    let Some((main, files)) = current::files(&documents)? else { return Ok(()) };

    let reading = record.reading.clone();
    let bundle = Bundle {
        main,
        files,
        copies: [].into(),
        reading,
        retained: Retained::default(),
        kept_defaults: None,
        has_private_files: false,
    };
    History::read(record, context)?.add_without_author(&bundle)
}
