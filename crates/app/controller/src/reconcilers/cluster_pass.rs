//! What a reconciler is given for a pass over a cluster: its record and file, and a way to change it that is written to the audit
//! log.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::audit;
use muster_cluster::context::Context;
use muster_cluster::controller_dir::HOLDER;
use muster_cluster::file::saved_files;
use muster_cluster::open::Ready;
use muster_cluster::run::{planning, services};
use muster_engine::compile::Compiled;
use muster_engine::{Engine, Exit, NodeOrder};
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
    pub(super) compiled: &'a Compiled,
    /// Nodes to reboot or stop first.
    pub(super) first: Option<NodeOrder<'a>>,
    /// Whether to carry out the engine's plan.
    pub(super) plans: bool,
}

impl ClusterPass<'_> {
    /// The cluster's file, as saved by the last `up`. `None`: it cannot be read, which was logged.
    pub(super) fn spec(&self) -> Option<Arc<ClusterSpec>> {
        self.clusters.specs.of(&self.record, &self.clusters.context)
    }

    /// Changes the cluster with an engine that holds its lease. Returns whether everything succeeded.
    pub(super) async fn carry_out(&self, ready: Ready, change: Change<'_>) -> Result<bool, Failure> {
        let context = &self.clusters.context;
        let as_controller = Context { caller: Some(HOLDER.to_owned()), ..context.clone() };
        let order = audit::AuditedCommand {
            action: self.reconciler.to_owned(),
            arguments: change.reason.clone(),
            ..audit::AuditedCommand::default()
        };
        let cluster = Some(self.record.name.clone());
        let status = audit::record(&as_controller, cluster, order, async || {
            let Ready { engine, events } = ready;
            let working = async {
                let result = work(&engine, &change, self.token.clone(), context).await;
                let released = engine.release().await;
                // The engine holds the sender of the event channel; dropping it ends the display.
                drop(engine);
                result.and_then(|all| Ok(released.map(|()| all)?))
            };
            let (all, shown) = tokio::join!(working, context.reporter.follow(events, &context.paths));
            shown?;
            Box::pin(services::after_repair(change.compiled, context)).await;
            Ok(if all? { ExitStatus::DONE } else { ExitStatus::PARTLY })
        });
        Ok(Box::pin(status).await? == ExitStatus::DONE)
    }
}

async fn work(
    engine: &Engine,
    change: &Change<'_>,
    token: CancellationToken,
    context: &Context,
) -> Result<bool, Failure> {
    let Change { compiled, first, plans, .. } = change;
    let mut all = true;
    if let Some(order) = first.filter(|order| !order.nodes.is_empty()) {
        Box::pin(services::before_reboot(&compiled.spec.name.value, order.nodes, context)).await?;
        all = Box::pin(engine.operate(*compiled, order, token.clone())).await?.exit == Exit::Done;
    }
    if *plans {
        let plan = planning::plan_repair(engine, compiled, context).await?;
        Box::pin(services::before_plan(engine, compiled, &plan, context)).await?;
        all &= Box::pin(engine.up(*compiled, plan, token)).await?.exit == Exit::Done;
    }
    Ok(all)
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
