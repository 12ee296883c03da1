//! Stores the content that a run is about to give to nodes, and deletes what nothing names any more.

use std::collections::BTreeSet;
use std::io;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cloudinit::content::ContentHash;
use muster_engine::compile::Compiled;
use muster_engine::{ContentStore, Engine};
use muster_types::ClusterName;
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::open::Opened;
use crate::state::backlog;
use crate::versions::History;

/// Less takes no time worth mentioning.
const ANNOUNCED_BYTES_MIN: u64 = 64 << 20;

/// Called under the lease, before anything names that content.
pub(crate) async fn store(
    compiled: &Compiled,
    engine: &Engine,
    token: &CancellationToken,
    context: &Context,
) -> Result<(), Failure> {
    if compiled.copies.is_empty() {
        return Ok(());
    }
    let cluster = &compiled.spec.name.value;
    let store = ContentStore::of(&context.documents_of(cluster));
    let roots: Vec<_> = compiled.copies.values().map(|scan| scan.root).collect();
    let source = compiled.content_source();
    let reporter = context.reporter.clone();
    let work = move |check: &dyn Fn() -> io::Result<()>| {
        let lacking = store.lacking(roots, &*source)?;
        let bytes: u64 = lacking.contents.iter().map(|content| content.size).sum();
        if bytes >= ANNOUNCED_BYTES_MIN {
            reporter.detail(&format!("Storing {} MiB of files in the state.", bytes >> 20));
        }
        store.add(&lacking, &*source, check)
    };
    under_lease(engine, cluster, token, work).await?.map_err(|error| {
        let message = format!("nothing was changed, since a file cannot be stored: {}", muster_stdx::chain(&error));
        let status = if token.is_cancelled() { ExitStatus::INTERRUPTED } else { ExitStatus::FAILED };
        Failure::new(message, "run the command again; the state needs room for all copied files", status)
    })
}

/// Called after a run. Deletes nothing unless all versions, records and the backlog can be read.
pub(crate) async fn remove_unused(
    opened: &Opened,
    engine: &Engine,
    token: &CancellationToken,
    context: &Context,
) -> Result<(), Failure> {
    let store = ContentStore::of(&context.documents_of(&opened.name));
    let stored = store.roots()?;
    if stored.is_empty() || token.is_cancelled() || engine.generation().await.is_none() {
        return Ok(());
    }

    let history = History::of(&opened.name, context)?;
    let mut named = BTreeSet::new();
    for version in history.index.versions.iter().rev() {
        named.extend(history.roots(version.number)?.iter().map(|root| root.content.hash));
        if stored.iter().all(|root| named.contains(&root.content.hash)) {
            return Ok(());
        }
    }
    for record in opened.nodes().await? {
        let former = record.trial.as_ref().and_then(|trial| trial.former.as_ref()?.document.as_ref());
        for document in record.document.iter().chain(former) {
            named.extend(hashes_in(document.expose()));
        }
    }
    let pki = context.pki(&opened.name);
    // A damaged backlog may have lost a hash.
    backlog::read_all(&pki)?;
    named.extend(pki.text(backlog::NAME)?.iter().flat_map(|text| hashes_in(text)));

    Ok(under_lease(engine, &opened.name, token, move |check| store.retain(&named, check)).await??)
}

/// Runs blocking work, whose argument fails once the lease is lost or the command is interrupted.
async fn under_lease(
    engine: &Engine,
    cluster: &ClusterName,
    token: &CancellationToken,
    work: impl FnOnce(&dyn Fn() -> io::Result<()>) -> io::Result<()> + Send + 'static,
) -> Result<io::Result<()>, Failure> {
    let holds_lease = engine.lease_check(cluster).await?;
    let token = token.clone();
    let check = move || {
        if token.is_cancelled() {
            return Err(io::Error::other("the command was interrupted"));
        }
        holds_lease().map_err(io::Error::other)
    };
    Ok(tokio::task::spawn_blocking(move || work(&check)).await.map_err(anyhow::Error::from)?)
}

/// Every word that could be a hash. So a document keeps its content also if this release cannot parse it.
fn hashes_in(text: &str) -> impl Iterator<Item = ContentHash> {
    text.split(|letter: char| !letter.is_ascii_hexdigit()).filter_map(|word| word.parse().ok())
}

#[cfg(test)]
mod tests {
    use muster_cloudinit::content::Content;

    use super::*;

    #[test]
    fn hashes_are_found_in_a_document_and_in_its_json() {
        let [tree, file] = [b"tree", b"file"].map(|bytes| Content::of(bytes).hash);
        let document = format!("- kind: copies\n  manifest: {tree}\n- sha256: \"{file}\"\n  size: 12\n");
        for text in [serde_json::to_string(&document).unwrap(), document] {
            assert_eq!(hashes_in(&text).collect::<Vec<_>>(), [tree, file]);
        }
    }
}
