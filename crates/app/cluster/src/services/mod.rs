//! The operator's side of highly available services: signs the catalog, sends it to the nodes, and waits for the result.
//!
//! `muster_failover::operator` makes the decisions, and this module carries them out.
//!
//! The functions in this file are called around changes of nodes. For clusters without services they only look for the catalog.

mod adoption;
mod client;
pub mod fencing;
mod followed_files;
mod last_round;
mod orders;
mod plan;
mod planned;
mod resolve;
mod rollout;
mod rollout_updates;
mod update;
mod voters;
mod waiting;

use std::fmt;

use muster_app::error::Failure;
use muster_app::units::duration;
use muster_engine::Engine;
use muster_engine::compile::Compiled;
use muster_engine::services::Definitions;
use muster_failover::Voters;
use muster_plan::{Plan, Verb};
use muster_types::{ClusterName, NodeName};
use schemars::JsonSchema;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::file::saved_files;
use crate::open::{ClusterFile, Opened};

pub(crate) use client::STORED;
pub use client::ServiceClient;
pub(crate) use client::stored;
pub(crate) use last_round::Handover;
pub(crate) use plan::ServiceObservation;
pub use plan::{Preview, ServicePlan};
pub(crate) use planned::{Absence, PlannedWork};

/// The longest time from the failure of a node to the start of its services on another one.
#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
pub struct FailoverTime {
    usual_ms: u64,
    /// If the node was overloaded before it failed.
    overloaded_ms: u64,
}

impl FailoverTime {
    pub fn of(voters: &Voters) -> Self {
        let (usual_ms, overloaded_ms) = voters.failover_ms();
        Self { usual_ms, overloaded_ms }
    }
}

impl fmt::Display for FailoverTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [usual, overloaded] = [self.usual_ms, self.overloaded_ms].map(|ms| duration(ms.into()));
        write!(f, "Failover of services takes at most {usual}, or {overloaded} from an overloaded node.")
    }
}

/// Whether the cluster has services, according to the operator's copy of the catalog.
pub fn exist(cluster: &ClusterName, context: &Context) -> bool {
    // A damaged copy is reported where it is needed.
    client::stored(cluster, context).map_or(true, |found| found.is_some_and(|catalog| !catalog.services.is_empty()))
}

/// The nodes whose machines a plan removes.
pub(crate) fn losses(plan: &Plan) -> Vec<NodeName> {
    let losses =
        plan.actions().iter().filter(|action| matches!(action.verb, Verb::Remove | Verb::Replace) && !action.extra);
    losses.map(|action| action.node.clone()).collect()
}

/// Reserves floating addresses, and moves services and voters off the nodes whose machines a plan removes. If that fails, so
/// does this, unless the engine does not drain.
pub(crate) async fn before_plan(
    engine: &Engine,
    compiled: &Compiled,
    plan: &Plan,
    context: &Context,
) -> Result<(), Failure> {
    before_first_round(engine, compiled, (plan, &[]), context).await
}

/// What is left to do between the rounds of a plan. `--no-drain` has only one round.
pub(crate) fn handover<'a>(
    engine: &Engine,
    cluster: &'a ClusterFile,
    plan: Option<&ServicePlan>,
    context: &'a Context,
) -> Handover<'a> {
    Handover {
        last: plan.filter(|_| engine.drains()).map(|plan| plan.last.clone()).unwrap_or_default(),
        updates: rollout_updates::RolloutUpdates {
            entries: plan.map(|plan| plan.running.services.updates.clone()).unwrap_or_default(),
            opened: &cluster.opened,
            context,
        },
        cluster,
        context,
    }
}

/// The same as `before_plan`, apart from the nodes that are replaced last.
pub(crate) async fn before_first_round(
    engine: &Engine,
    compiled: &Compiled,
    (plan, last): (&Plan, &[NodeName]),
    context: &Context,
) -> Result<(), Failure> {
    let Definitions(wanted) = compiled.spec.section();
    let known = stored(plan.cluster(), context).ok().flatten().map(|catalog| catalog.services).unwrap_or_default();
    let addresses =
        wanted.values().chain(known.values().map(|it| &it.definition)).filter_map(|it| it.program.address).collect();
    engine.reserve_addresses(&addresses);
    let first: Vec<NodeName> = losses(plan).into_iter().filter(|node| !last.contains(node)).collect();
    let result = vacate(plan.cluster(), &first, Absence::Removal, context).await;
    if engine.drains() {
        return result;
    }
    warn(result, context);
    Ok(())
}

async fn vacate(cluster: &ClusterName, nodes: &[NodeName], absence: Absence, context: &Context) -> Result<(), Failure> {
    if nodes.is_empty() || !exist(cluster, context) {
        return Ok(());
    }
    let opened = context.open(Some(cluster.as_str())).await?;
    PlannedWork::new(&opened, context).vacate_or_cancel(nodes, absence).await
}

/// Carries out the plan for services, and waits until they run. Returns whether that has succeeded.
///
/// Releases the cluster's lease: an update can take many minutes, in which nodes may have to be fenced or repaired.
pub(crate) async fn after_plan(
    engine: &Engine,
    cluster: &ClusterFile,
    plan: Option<ServicePlan>,
    token: &CancellationToken,
    context: &Context,
) -> bool {
    let Some(ServicePlan { edits, .. }) = plan else {
        token.run_until_cancelled(finish_removal(&cluster.opened, context)).await;
        return true;
    };
    let work = async {
        // The catalog is locked first, so that no later run overtakes this one.
        let mut client = ServiceClient::change_all(&cluster.opened, context).await?;
        engine.release().await?;
        client.apply(&cluster.compiled, edits).await
    };
    token.run_until_cancelled(Box::pin(work)).await.is_some_and(|result| warn(result, context))
}

/// Waits for a command that is changing services. A plan for the catalog that it has half updated would miss edits.
pub(crate) async fn wait_for_other_changes(opened: &Opened, context: &Context) -> Result<(), Failure> {
    if exist(&opened.name, context) {
        client::lock_catalog(opened, context).await?;
    }
    Ok(())
}

/// Stops the services in an orderly way: their storage may outlive the cluster, and existing hosts do.
pub(crate) async fn before_down(opened: &Opened, context: &Context) {
    if !exist(&opened.name, context) {
        return;
    }
    let all = async {
        let mut client = ServiceClient::change(opened, context).await?;
        if let Some(mut catalog) = client.catalog.clone().filter(|_| client.require_majority().is_err()) {
            // They have stopped already, but hosts still guard their units.
            catalog.services.clear();
            return client.publish(catalog).await;
        }
        let mut catalog = client.draft()?;
        catalog.services.clear();
        client.replace_services(catalog).await
    };
    warn(Box::pin(all).await, context);
}

/// Updates the nodes and voters in the catalog by the file that was last applied, but not the definitions of services.
pub(crate) async fn after_nodes_changed(opened: &Opened, context: &Context) {
    if !exist(&opened.name, context) {
        return finish_removal(opened, context).await;
    }
    let work = async {
        let Some(record) = opened.store.cluster(&opened.name).await? else { return Ok(()) };
        let compiled = saved_files::compile(&record, context)?;
        let mut client = ServiceClient::change_all(opened, context).await?;
        if client.survey().is_switched_off() { Ok(()) } else { client.refresh(&compiled).await }
    };
    warn(Box::pin(work).await, context);
}

/// Informs the nodes that were off when the last service left. The voters no longer do, since they have closed their port.
async fn finish_removal(opened: &Opened, context: &Context) {
    let work = async {
        if client::stored(&opened.name, context)?.is_none_or(|catalog| !catalog.services.is_empty()) {
            return Ok(());
        }
        let mut client = ServiceClient::change(opened, context).await?;
        // Nodes that have joined since then need no catalog.
        client.answers.retain(|_, answer| answer.serial > 0);
        let Some(catalog) = client.catalog.clone() else { return Ok(()) };
        client.publish(catalog).await
    };
    warn(Box::pin(work).await, context);
}

/// Prints a failure without ending the command. Returns whether there was none.
pub(crate) fn warn(result: Result<(), Failure>, context: &Context) -> bool {
    let Err(failure) = result else { return true };
    context.reporter.notice(&format!("services: {}", failure.message()));
    if let Failure::Error { hint, .. } = &failure {
        context.reporter.hint(hint);
    }
    false
}
