//! Notices that a shared database may have lost commits, by a restore or a failover. Nothing is then removed automatically.

use muster_app::error::Failure;
use muster_sql::Position;
use muster_store::{ClusterRecord, Expiry, Store};

use super::files::HISTORY;
use super::outdated::{self, Outdated};
use crate::context::Context;

/// A file in the state folder with the last position that was seen from there.
const POSITION: &str = "shared-state.position";
/// A document of a cluster with the expiry that it had when the loss was noticed.
const UNCONFIRMED: &str = "unconfirmed-expiry";

/// Marks all clusters as outdated if the database has another history than before, or is behind what this machine has seen.
pub async fn check(store: &dyn Store, context: &Context) -> Result<(), Failure> {
    let Some(server) = context.shared()? else { return Ok(()) };
    let (file, documents) = (context.paths.state.join(POSITION), context.documents());
    // Read first: what other processes write meanwhile may be ahead of the answer.
    let seen = fs_err::read_to_string(&file).unwrap_or_default();
    let Position { history, offset } = server.position().map_err(muster_store::StoreError::from)?;
    let prefix = format!("{} {history} ", server.id());
    let seen: Option<i64> = seen.strip_prefix(&prefix).and_then(|seen| seen.parse().ok());
    let recorded = documents.text(HISTORY)?;
    if recorded.as_ref().is_some_and(|recorded| *recorded != history) || seen.is_some_and(|seen| seen > offset) {
        for cluster in store.clusters().await? {
            context.documents_of(&cluster.name).put_json(UNCONFIRMED, &cluster.term)?;
            if !outdated::is_set(&context.pki(&cluster.name))? {
                outdated::set(&context.pki(&cluster.name), Some(Outdated::Possibly))?;
            }
        }
        context.reporter.problem(
            "the database was restored or has failed over, and may lack recent changes: no cluster is repaired, scaled or expired",
            "for each cluster, review `muster plan` with its current file, then run `muster up`",
        );
    }
    if recorded.as_ref() != Some(&history) {
        documents.put(HISTORY, history)?;
    }
    if seen != Some(offset) {
        // Without the file, the history is still compared.
        muster_stdx::write_whole(&file, format!("{prefix}{offset}").as_bytes(), 0o600).ok();
    }
    Ok(())
}

/// Whether the database may have lost a later extension. `up` and `extend` confirm an expiry by changing it.
pub(crate) fn is_expiry_unconfirmed(record: &ClusterRecord, context: &Context) -> Result<bool, Failure> {
    let unconfirmed: Option<Option<Expiry>> = context.documents_of(&record.name).json(UNCONFIRMED)?;
    Ok(record.term.is_some() && !record.removing && unconfirmed.flatten() == record.term)
}
