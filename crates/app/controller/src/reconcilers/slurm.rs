//! Creates or powers on the nodes that Slurm waits for, and removes or powers off idle ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use async_trait::async_trait;
use muster_app::error::Failure;
use muster_cluster::open::{EngineOptions, Opened};
use muster_cluster::run::{Goal, Initiator, OperationGoal, RepairGoal};
use muster_cluster::state::outdated;
use muster_engine::{AgentLink, AgentLinks as _, Drain, EngineError, NodeOperation, NodeOrder, NodeScript, Overrides};
use muster_plan::Policy;
use muster_server::Next;
use muster_spec::{ClusterSpec, GroupSpec, ScaleBy};
use muster_store::{Drained, NodeRecord};
use muster_types::{NodeName, Phase, fold_names};

use super::ClusterReconciler;
use super::cluster_pass::{COMMAND, Change, ClusterPass};
use super::scaling::IDLE;
use super::slurm_decisions::{Decisions, InSlurm, InStore, Limits, parse};

/// For clusters without such groups, and after a failure.
const INTERVAL: Duration = Duration::from_secs(10);
/// Slurm has no events for programs outside the cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// A node that has just got a job is not waited for: the next pass puts it back into service.
const DRAIN: Duration = Duration::from_secs(10);
/// Installed by the recipe.
const PROGRAM: &str = "/usr/local/sbin/slurm-power";

pub(super) struct Slurm;

#[async_trait]
impl ClusterReconciler for Slurm {
    fn name(&self) -> &'static str {
        "slurm"
    }

    fn interval(&self) -> Duration {
        INTERVAL
    }

    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        let (context, name) = (&cluster.clusters.context, &cluster.record.name);
        let Some(spec) = cluster.spec().filter(|spec| elastic(spec).next().is_some()) else { return Ok(Next::Again) };
        if cluster.clusters.dry_run || outdated::is_set(&context.pki(name))? {
            return Ok(Next::Again);
        }
        let opened = context.open(Some(name.as_str())).await?;
        let nodes = opened.nodes().await?;
        let Some(states) = ask(&opened, &spec, &nodes, "list").await? else { return Ok(Next::Within(POLL_INTERVAL)) };
        let decisions = decide(&spec, &parse(&states), &nodes);
        let has_succeeded = decisions.is_empty() || Box::pin(carry_out(cluster, &decisions, &nodes)).await?;
        Ok(if has_succeeded { Next::Within(POLL_INTERVAL) } else { Next::Again })
    }
}

fn elastic(spec: &ClusterSpec) -> impl Iterator<Item = &GroupSpec> {
    spec.groups.iter().filter(|group| group.scale.is_some_and(|scale| scale.by == ScaleBy::Slurm))
}

/// Runs the recipe's program on the head, or else on the backup controller. `None`: neither is running.
async fn ask(
    opened: &Opened,
    spec: &ClusterSpec,
    nodes: &[NodeRecord],
    arguments: &str,
) -> Result<Option<String>, Failure> {
    let (links, command) = (opened.links()?, format!("{PROGRAM} {arguments}"));
    let mut failure = None;
    for role in ["head", "backup"] {
        let has_role = |group: &GroupSpec| group.recipes.iter().any(|recipe| recipe.value.is("slurm", role));
        let runs = |node: &&NodeRecord| node.document_hash.is_some() && node.phase != Phase::Stopped;
        let node = nodes.iter().filter(runs).find(|node| spec.group(&node.group).is_some_and(has_role));
        let Some((node, address)) = node.and_then(|node| Some((&node.name, *node.addresses.first()?))) else {
            continue;
        };
        let link: Arc<dyn AgentLink> = links.node(node, address);
        let reason = match NodeScript::new(&command, ANSWER_TIMEOUT).output(&*link).await {
            Ok(output) if output.code == 0 => return Ok(Some(output.stdout)),
            Ok(output) => output.last_line,
            Err(error) => error.to_string(),
        };
        failure = Some(anyhow!("`{command}` has failed on {node}: {reason}"));
    }
    failure.map_or(Ok(None), |failure| Err(failure.into()))
}

fn decide(spec: &ClusterSpec, states: &BTreeMap<NodeName, InSlurm>, nodes: &[NodeRecord]) -> Decisions {
    let mut decisions = Decisions::default();
    for group in elastic(spec) {
        let slurm = states.iter().filter(|(name, _)| group.number_of(name).is_some() || group.names_host_as(name));
        let slurm = slurm.map(|(name, state)| (name.clone(), *state)).collect();
        let store = nodes.iter().filter(|node| node.group == group.name);
        let store = store.map(|node| (node.name.clone(), in_store(node))).collect();
        let count = group.population.bounds();
        let limits = Limits {
            min: if has_hosts(group) { 0 } else { count.min as usize },
            max: count.max as usize,
            idle: group.scale.and_then(|scale| scale.idle).unwrap_or(IDLE),
        };
        decisions.add(&slurm, &store, &limits);
    }
    decisions
}

fn has_hosts(group: &GroupSpec) -> bool {
    group.hosts().next().is_some()
}

fn in_store(node: &NodeRecord) -> InStore {
    match node.phase {
        _ if node.drained == Some(Drained::Asked) => InStore::Drained,
        Phase::Stopped => InStore::Stopped,
        Phase::Ready => InStore::Ready,
        Phase::Failed => InStore::Failed,
        _ => InStore::Unfinished,
    }
}

/// Whether it is powered off instead of removed.
fn is_kept(node: &NodeRecord, spec: &ClusterSpec) -> bool {
    let holds_data = node.machine.is_some() && muster_engine::holds_data(node);
    holds_data || spec.group(&node.group).is_some_and(has_hosts)
}

/// Returns false if something has failed. `nodes` are the records from which the decisions were made.
async fn carry_out(cluster: &ClusterPass<'_>, decisions: &Decisions, nodes: &[NodeRecord]) -> Result<bool, Failure> {
    let Decisions { start, release, .. } = decisions;
    let context = &cluster.clusters.context;
    let applied = cluster.open_applied().await?;
    let spec = &applied.compiled.spec;
    let kept = nodes.iter().filter(|node| release.contains(&node.name) && is_kept(node, spec));
    let stop: BTreeSet<NodeName> = kept.map(|node| node.name.clone()).collect();
    let remove = release - &stop;
    let planned = start | &remove;
    let policy = Policy {
        only: Some(planned.clone()),
        excluded: Some(applied.opened.excluded()?),
        spare: true,
        ..Policy::default()
    };
    let options = EngineOptions { policy, drain: Drain::Within(DRAIN), ..EngineOptions::default() };
    let ready = applied.opened.engine(COMMAND, options)?;
    match ready.engine.lease(&cluster.record.name).await {
        // Another process works on the cluster; the next pass decides again.
        Err(EngineError::Locked { .. }) => return Ok(true),
        result => result?,
    }
    let is_current = Box::pin(tell_slurm(cluster, decisions, nodes)).await;
    if !matches!(is_current, Ok(true)) || start.is_empty() && release.is_empty() {
        ready.engine.release().await?;
        return is_current.map(|_| true);
    }
    let mut overrides = Overrides { leaving: remove.clone(), ..Overrides::default() };
    for group in elastic(spec).filter(|group| !has_hosts(group)) {
        let all = nodes.iter().map(|node| &node.name).chain(start);
        let chosen = all.filter(|node| group.number_of(node).is_some() && !remove.contains(*node));
        overrides.chosen.insert(group.name.clone(), chosen.cloned().collect());
    }
    let parts = [("start", start), ("remove", &remove), ("power off", &stop)].into_iter();
    let parts = parts.filter(|(_, nodes)| !nodes.is_empty());
    let parts = parts.map(|(verb, nodes)| format!("{verb} {}", fold_names(nodes.iter().map(NodeName::as_str))));
    let reason = format!("{} for Slurm", parts.collect::<Vec<_>>().join(", "));
    context.reporter.notice(&format!("Scaling {}: {reason}", cluster.record.name));

    let mut goals = Vec::new();
    if !stop.is_empty() {
        goals.push(Goal::Operate(OperationGoal {
            cluster: &applied,
            order: NodeOrder { operation: NodeOperation::Stop, nodes: &stop },
            overrides: overrides.clone(),
            initiator: Initiator::Automation,
        }));
    }
    if !planned.is_empty() {
        goals.push(Goal::Repair(RepairGoal::new(&applied, overrides)));
    }
    cluster.carry_out(ready, Change { reason, goals }).await
}

/// Tells Slurm of nodes that have failed or are off. Returns false instead if others have changed nodes before the lease was taken.
async fn tell_slurm(cluster: &ClusterPass<'_>, decisions: &Decisions, nodes: &[NodeRecord]) -> Result<bool, Failure> {
    // Opened again, since agents refuse the generation of an earlier lease.
    let opened = cluster.clusters.context.open(Some(cluster.record.name.as_str())).await?;
    let revision = |node: &NodeRecord| (node.name.clone(), node.revision);
    let is_current = opened.nodes().await?.iter().map(revision).eq(nodes.iter().map(revision));
    let Some(spec) = cluster.spec().filter(|_| is_current) else { return Ok(false) };
    for (verb, names) in [("failed", &decisions.failed), ("off", &decisions.off)] {
        if !names.is_empty() {
            let names: Vec<&str> = names.iter().map(NodeName::as_str).collect();
            ask(&opened, &spec, nodes, &format!("{verb} {}", names.join(","))).await?;
        }
    }
    Ok(true)
}
