//! Observes the health of all resources of a cluster. Everything that shows health gets it from here.

pub mod list;
mod machines;

use muster_api::{Condition, HealthState, StatusDocument};
use muster_app::error::Failure;
use muster_engine::Probes;
use muster_store::ClusterRecord;
use muster_types::ResourceKind;

use crate::context::Context;
use crate::file::saved_files;
use crate::open::{EngineOptions, Opened, cluster_file};
use crate::resources;
use crate::resources::resource::HealthInputs;
use crate::state::health_record::Recorder;
use crate::state::rollback;

/// For larger clusters, status shows the last health results: running the checks would take longer than everything else.
pub const HEALTH_NODES_MAX: usize = 32;

/// Whether the health checks of nodes are run, and firewalls are read. Otherwise their last results count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checks {
    Run,
    /// Up to `HEALTH_NODES_MAX` nodes.
    RunIfSmall,
    /// The same without firewalls, for callers that ask every few seconds.
    NodesIfSmall,
    Skip,
}

/// Asks providers and nodes, and logs each change of health as an event. Needs no lease.
pub async fn observe(opened: &Opened, checks: Checks, context: &Context) -> Result<StatusDocument, Failure> {
    let Some(cluster) = opened.store.cluster(&opened.name).await?.filter(|cluster| !cluster.removing) else {
        return Ok(opened.engine("status", EngineOptions::default())?.engine.status(&opened.name).await?);
    };
    let runs_checks = match checks {
        Checks::RunIfSmall | Checks::NodesIfSmall => opened.nodes().await?.len() <= HEALTH_NODES_MAX,
        checks => checks == Checks::Run,
    };
    // Health must be shown even if the result cannot be stored.
    rollback::check(&*opened.store, context).await.ok();
    Box::pin(crate::open::away::notice_returns(opened)).await?;
    let recorder = Recorder::begin(&*opened.store, &cluster).await?;
    let firewalls = (runs_checks && checks != Checks::NodesIfSmall) || has_outdated_firewall_problem(&recorder);
    let probes = Probes { health_checks: runs_checks, firewalls };
    let mut status = match Box::pin(ask(opened, &cluster, probes, recorder.previous(), context)).await {
        Ok(status) => status,
        Err(failure) => {
            recorder.fail(&opened.redactor().cleaned(&failure.message())).await;
            return Err(failure);
        }
    };
    if !runs_checks {
        keep_failed_checks(&mut status.conditions, recorder.current());
    }
    add_unreported_volumes(&mut status, recorder.previous());
    machines::follow_up(&mut status, recorder.previous());
    status.conditions.sort_by_key(|condition| condition.kind);
    recorder.finish(&mut status.conditions).await;
    date_failures(&mut status);
    Ok(status)
}

async fn ask(
    opened: &Opened,
    cluster: &ClusterRecord,
    probes: Probes,
    known: &[Condition],
    context: &Context,
) -> Result<StatusDocument, Failure> {
    let engine = opened.engine("status", EngineOptions::default())?.engine;
    // Only checks need the secrets.
    let file = if probes.health_checks {
        cluster_file::look_at_saved(cluster, context).await
    } else {
        saved_files::compile(cluster, context).ok()
    };
    let mut status = match &file {
        Some(file) => engine.status_of_file(file, probes).await?,
        None => engine.status(&opened.name).await?,
    };
    if !probes.firewalls || file.is_none() {
        status.conditions.extend(known.iter().filter(|known| known.kind == ResourceKind::Firewall).cloned());
    }
    resources::add_conditions(HealthInputs { status: &mut status, opened, cluster, applied: file.as_ref(), context })
        .await?;

    let redactor = opened.redactor();
    for condition in &mut status.conditions {
        redactor.clean(&mut condition.cause);
        redactor.clean(&mut condition.remedy);
        condition.failing_checks.iter_mut().for_each(|check| redactor.clean(check));
    }
    Ok(status)
}

/// The record of a node that has gone down has only the time at which it became ready.
fn date_failures(status: &mut StatusDocument) {
    for node in status.nodes.iter_mut().filter(|node| node.agent.is_none()) {
        let key = (ResourceKind::Node, node.name.as_str());
        let outage = status.conditions.iter().find(|condition| condition.key() == key && condition.is_outage());
        if let Some(since) = outage.and_then(|condition| condition.since) {
            node.since = node.since.max(since);
        }
    }
}

/// Whether a command has run since a problem of a firewall was recorded, and may have repaired it.
fn has_outdated_firewall_problem(recorder: &Recorder<'_>) -> bool {
    let is_problem = |known: &Condition| known.kind == ResourceKind::Firewall && known.needs_attention();
    recorder.current().is_empty() && recorder.previous().iter().any(is_problem)
}

/// Agents do not know the results of checks from outside, so only running the checks can show that a node has recovered.
fn keep_failed_checks(conditions: &mut [Condition], known: &[Condition]) {
    for failed in known.iter().filter(|known| !known.failing_checks.is_empty()) {
        let same = conditions.iter_mut().find(|condition| condition.key() == failed.key());
        if let Some(condition) = same.filter(|condition| condition.state == HealthState::Healthy) {
            condition.clone_from(failed);
        }
    }
}

/// Only its node knows a volume that is not in the file. It has not disappeared when that node does not answer.
fn add_unreported_volumes(status: &mut StatusDocument, known: &[Condition]) {
    for volume in known.iter().filter(|known| known.kind == ResourceKind::Volume) {
        let Some((_, node)) = volume.name.split_once('@') else { continue };
        let is_silent = status.nodes.iter().any(|found| found.name.as_str() == node && found.agent.is_none());
        if !is_silent || status.conditions.iter().any(|condition| condition.key() == volume.key()) {
            continue;
        }
        let of_node = status.conditions.iter().find(|condition| condition.key() == (ResourceKind::Node, node));
        let state = of_node.map_or(HealthState::Unknown, |node| node.state.min(HealthState::Unknown));
        let condition = Condition::new(volume.kind, &volume.name, state, "its node does not answer");
        status.conditions.push(condition.with_remedy(format!("`muster explain {node}` shows why")));
    }
}
