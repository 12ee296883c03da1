//! What a reconciler is given for a pass over a cluster: its record and file, and a way to change it that is written to the audit
//! log.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::file::saved_files;
use muster_cluster::open::{ClusterFile, Ready};
use muster_cluster::run::{self, Consent, Goal};
use muster_cluster::state::audit;
use muster_cluster::store::controller_dir::HOLDER;
use muster_spec::ClusterSpec;
use muster_store::{ClusterRecord, Revision};
use muster_types::ClusterName;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::Clusters;

/// The command name of the controller's runs in the audit log.
pub(super) const COMMAND: &str = "serve";

pub(super) struct ClusterPass<'a> {
    pub(super) record: ClusterRecord,
    pub(super) clusters: &'a Clusters,
    /// The name of the reconciler.
    pub(super) reconciler: &'static str,
    pub(super) token: CancellationToken,
}

/// A change of a cluster.
pub(super) struct Change<'a> {
    /// For the audit log: `web=4 for queued tasks`.
    pub(super) reason: String,
    /// Each goal is planned when the run of the previous one has ended.
    pub(super) goals: Vec<Goal<'a>>,
}

impl ClusterPass<'_> {
    /// The cluster's file, as saved by the last `up`. `None`: it cannot be read, which was logged.
    pub(super) fn spec(&self) -> Option<Arc<ClusterSpec>> {
        self.clusters.specs.of(&self.record, &self.clusters.context)
    }

    /// Opens the cluster with the file and the secrets of the last `up`.
    pub(super) async fn open_applied(&self) -> Result<ClusterFile, Failure> {
        let context = &self.clusters.context;
        let mut compiled = saved_files::compile(&self.record, context)?;
        let opened = context.with_saved_secrets().reopen(&mut compiled).await?;
        Ok(ClusterFile { compiled, opened })
    }

    /// Changes the cluster with an engine that holds its lease. Returns whether everything succeeded.
    pub(super) async fn carry_out(&self, mut ready: Ready, change: Change<'_>) -> Result<bool, Failure> {
        let result = self.audited(change.reason, Box::pin(self.pursue(&mut ready, change.goals))).await;
        let released = ready.engine.release().await;
        let has_succeeded = result?;
        released?;
        Ok(has_succeeded)
    }

    /// Writes a change to the audit log. Returns whether everything succeeded.
    pub(super) async fn audited(
        &self,
        reason: String,
        work: BoxFuture<'_, Result<ExitStatus, Failure>>,
    ) -> Result<bool, Failure> {
        let as_controller = Context { caller: Some(HOLDER.to_owned()), ..self.clusters.context.clone() };
        let order = audit::AuditedCommand {
            action: self.reconciler.to_owned(),
            arguments: reason,
            ..audit::AuditedCommand::default()
        };
        let status = audit::record(&as_controller, Some(self.record.name.clone()), order, async move || work.await);
        Ok(Box::pin(status).await? == ExitStatus::DONE)
    }

    pub(super) async fn pursue(&self, ready: &mut Ready, goals: Vec<Goal<'_>>) -> Result<ExitStatus, Failure> {
        let context = &self.clusters.context;
        let mut status = ExitStatus::DONE;
        for goal in goals {
            let finished = run::carry_out(ready, goal, &Consent::default(), self.token.clone(), context).await?;
            if finished.status() != ExitStatus::DONE {
                status = ExitStatus::PARTLY;
            }
        }
        Ok(status)
    }
}

/// The files of clusters, read again when they have changed.
#[derive(Default)]
pub(super) struct SavedSpecs(Mutex<BTreeMap<ClusterName, SavedSpec>>);

#[derive(Clone)]
struct SavedSpec {
    revision: Revision,
    saved_at: Option<Revision>,
    spec: Option<Arc<ClusterSpec>>,
}

impl SavedSpecs {
    fn of(&self, record: &ClusterRecord, context: &Context) -> Option<Arc<ClusterSpec>> {
        let (revision, saved_at) = (record.revision, saved_files::kept_at(&record.name, context));
        let known = self.0.lock().get(&record.name).cloned();
        if let Some(known) = known.filter(|known| (known.revision, known.saved_at) == (revision, saved_at)) {
            return known.spec;
        }
        let spec = match saved_files::compile(record, context) {
            Ok(compiled) => Some(Arc::new(compiled.spec)),
            Err(failure) => {
                tracing::warn!(cluster = %record.name, "cannot read the cluster file: {}", failure.message());
                None
            }
        };
        let saved = SavedSpec { revision, saved_at, spec: spec.clone() };
        self.0.lock().insert(record.name.clone(), saved);
        spec
    }

    pub(super) fn forget(&self, cluster: &ClusterName) {
        self.0.lock().remove(cluster);
    }
}
