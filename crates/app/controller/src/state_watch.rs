//! Notifies the parts of the controller when any process writes to the state.

use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_server::Controller;
use muster_store::Store;
use muster_store_sql::CommitWatcher;
use tokio::sync::watch;

use crate::notify::outage::Outage;

#[derive(Clone)]
pub(super) struct Watched {
    /// Kept open while the controller runs: closing the last connection triggers a database cleanup, which every access
    /// would otherwise repeat.
    pub(super) store: Arc<dyn Store>,
    /// Changes with each write. An error of `changed` means that the controller is shutting down.
    pub(super) written: watch::Receiver<()>,
    pub(super) outage: Outage,
}

pub(super) fn add(controller: &mut Controller, context: &Context) -> Result<Watched, Failure> {
    let store = context.store()?;
    if let Some(server) = context.shared()? {
        return Ok(Watched { store, written: server.changes(), outage: Outage::default() });
    }
    let path = context.paths.database();
    let (sender, written) = watch::channel(());
    controller.service("state watch", move |token| async move {
        if let Some(Err(error)) = token.run_until_cancelled(notify_of_changes(&path, &sender)).await {
            // The other parts also check periodically.
            tracing::warn!(%error, "cannot watch the state for changes");
            token.cancelled().await;
        }
        Ok::<(), Infallible>(())
    });
    Ok(Watched { store, written, outage: Outage::default() })
}

async fn notify_of_changes(state: &Path, sender: &watch::Sender<()>) -> io::Result<Infallible> {
    let news = CommitWatcher::of(state)?;
    loop {
        news.next().await?;
        sender.send_replace(());
    }
}
