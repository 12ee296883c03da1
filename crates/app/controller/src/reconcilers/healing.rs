//! Repairs clusters: restores nodes that have failed, and logs each decision with its evidence.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use muster_api::{Event, EventBody};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::open::{EngineOptions, Opened, away};
use muster_cluster::run::{Goal, Initiator, OperationGoal, RepairGoal};
use muster_cluster::state::outdated;
use muster_cluster::store::controller_dir::HOLDER;
use muster_engine::compile::Compiled;
use muster_engine::{
    ClusterHealth, Drain, EngineError, HealthDecision, NodeOperation, NodeOrder, Overrides, holds_data,
};
use muster_plan::Policy;
use muster_plan::healing::{Moment, RepairAction, Rules};
use muster_server::{Controller, Next};
use muster_spec::{ClusterSpec, GroupSpec};
use muster_store::IntentAction;
use muster_types::{ClusterName, NodeName, Phase, Timestamp};
use parking_lot::Mutex;

use super::ClusterReconciler;
use super::cluster_pass::{COMMAND, Change, ClusterPass};
use super::healing_state::{HealingState, RepairOrder, RepairOrders, rules};
use crate::metrics::Figures;
use crate::state_watch::Watched;

/// Interval for checking a cluster if no changes are reported.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// Enough events to find the start of the last run.
const EVENTS_MAX: usize = 10_000;
/// In a shared state, the document with the times of a cluster's recent replacements, so that a takeover keeps their limit.
const REPLACEMENTS: &str = "replacements";
const BUDGET_PERIOD: Duration = Duration::from_hours(1);

pub(super) struct Healing {
    context: Context,
    state: Watched,
    begun: Instant,
    figures: Figures,
    states: Mutex<BTreeMap<ClusterName, HealingState>>,
}

fn is_our_order(body: &EventBody) -> bool {
    body.ordering_process().is_some_and(|process| process.command == HOLDER)
}

/// Whether the last run was the controller's, and was interrupted.
fn was_interrupted_by_us(events: &[Event]) -> bool {
    let mut last = events.iter().rev().filter_map(|event| match &event.body {
        EventBody::RunFinished { .. } => Some(false),
        EventBody::Ordered { .. } => Some(is_our_order(&event.body)),
        _ => None,
    });
    last.next().unwrap_or(false)
}

/// Nodes that the controller last tried to repair without success.
fn failed_repairs(events: &[Event]) -> BTreeSet<NodeName> {
    let (mut ours, mut left) = (BTreeSet::new(), BTreeSet::new());
    for Event { run, body, .. } in events {
        match body {
            EventBody::Ordered { .. } if is_our_order(body) => drop(ours.insert(run)),
            EventBody::Failed { node: Some(node), .. } if ours.contains(run) => drop(left.insert(node.clone())),
            EventBody::Failed { node: Some(node), .. } | EventBody::Phase { node, phase: Phase::Ready, .. } => {
                left.remove(node);
            }
            _ => {}
        }
    }
    left
}

async fn unready(opened: &Opened) -> Result<BTreeSet<NodeName>, Failure> {
    let records = opened.nodes().await?.into_iter();
    Ok(records.filter(|record| record.phase != Phase::Ready).map(|record| record.name).collect())
}

/// Protected data outweighs what the group says.
async fn mark_disposable(health: &mut ClusterHealth, spec: &ClusterSpec, opened: &Opened) -> Result<(), Failure> {
    if !spec.groups.iter().any(GroupSpec::is_disposable) {
        return Ok(());
    }
    for record in opened.nodes().await? {
        if let Some(reports) = health.statements.get_mut(&record.name) {
            reports.is_disposable =
                spec.group(&record.group).is_some_and(GroupSpec::is_disposable) && !holds_data(&record);
        }
    }
    Ok(())
}

/// A node that a run removes loses its machine before its record, which is no failure to log.
async fn omit_removed(judgements: &mut Vec<HealthDecision>, opened: &Opened) -> Result<(), Failure> {
    if judgements.is_empty() {
        return Ok(());
    }
    // In this order: the intent is closed when the record is deleted.
    let intents = opened.store.open_intents(&opened.name).await?;
    let records = opened.store.nodes(&opened.name).await?;
    judgements.retain(|HealthDecision { node, .. }| {
        records.iter().any(|record| record.name == *node)
            && !intents.iter().any(|intent| intent.node == *node && intent.action == IntentAction::Remove)
    });
    Ok(())
}

#[async_trait]
impl ClusterReconciler for Healing {
    fn name(&self) -> &'static str {
        "healing"
    }

    fn interval(&self) -> Duration {
        POLL_INTERVAL
    }

    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        let name = &cluster.record.name;
        let opened = self.context.open(Some(name.as_str())).await?;
        // If the file cannot be read, machines can still be started, and the log shows why nothing else was done.
        let rules = cluster.spec().map_or_else(|| Some(Rules::default()), |spec| rules(&spec.healing));
        let Some(rules) = rules else { return Ok(Next::Again) };
        if outdated::is_set(&self.context.pki(name))? {
            return Ok(Next::Again);
        }
        let engine = opened.engine(COMMAND, EngineOptions::default())?.engine;
        let is_new = self.with_state(name, |state| !state.known);
        if is_new {
            self.recall_replacements(name)?;
        }
        let mut events = if is_new { opened.store.events(name, EVENTS_MAX).await? } else { Vec::new() };
        // Ignore events of an earlier cluster with the same name.
        events.retain(|event| event.at >= cluster.record.created_at);
        let helping = self.with_state(name, |state| {
            state.helping.extend(failed_repairs(&events));
            state.helping.clone()
        });
        let mut cluster_health = engine.cluster_health(name, &helping).await?;
        away::leave_out_of_healing(&opened, &mut cluster_health).await?;
        if let Some(spec) = cluster.spec() {
            mark_disposable(&mut cluster_health, &spec, &opened).await?;
        }
        let unready = if helping.is_empty() { BTreeSet::new() } else { unready(&opened).await? };
        let now = self.now();
        let (mut judgements, mut helps) =
            self.with_state(name, |state| state.judge(now, &cluster_health, &unready, &rules));
        omit_removed(&mut judgements, &opened).await?;
        let resumes = was_interrupted_by_us(&events) && !cluster_health.unfinished.is_empty();
        // The lease of a controller on another machine lasts a while after its end, so a later pass may have to resume its run.
        let checks_again = resumes && !cluster.clusters.dry_run && self.context.shared()?.is_some();
        self.with_state(name, |state| state.known = !checks_again);
        if resumes {
            for node in &cluster_health.unfinished {
                let reason = "the controller stopped while it was working on this node".to_owned();
                judgements.push(HealthDecision { node: node.clone(), verb: "finish".to_owned(), reason });
                helps.insert(node.clone(), RepairOrder::new(RepairAction::StartOrCreate, false));
            }
        }
        engine.note(name, judgements).await;
        drop(engine);
        if !helps.is_empty() {
            // A repair would give them the version from which they are excluded.
            let excluded = muster_cluster::state::backlog::excluded(&cluster.clusters.context.pki(name))?;
            helps.retain(|node, _| !excluded.contains(node));
        }
        if !helps.is_empty() && !cluster.clusters.dry_run {
            let lost = self.with_state(name, |state| state.lost_hosts(now, &cluster_health, &rules));
            // An outage of the database interrupts a run like the end of a controller.
            let is_shared = self.context.shared()?.is_some();
            self.with_state(name, |state| state.known &= !is_shared);
            Box::pin(self.help(cluster, helps, &lost)).await?;
        }
        if let Some(hosts) = opened.providers.existing_hosts().filter(|_| !cluster.clusters.dry_run) {
            // A host that returns must not keep running a node that has moved. Errors are expected until then.
            hosts.restore_abandoned().await;
        }
        if let Some(hosts) = opened.hosts(&self.context) {
            hosts.log_remains().await?;
        }
        Ok(self.with_state(name, |state| state.pause(self.now())).map_or(Next::Again, Next::Within))
    }

    /// Waits for changes that the provider reports.
    async fn watch(&self, cluster: &ClusterName, nudge: &(dyn Fn() + Send + Sync)) -> Result<(), Failure> {
        let opened = self.context.open(Some(cluster.as_str())).await?;
        let mut written = self.state.written.clone();
        let mut seen = 0;
        loop {
            written.mark_unchanged();
            let reported = opened.providers.changed(seen).await;
            let now = reported.ok().flatten().unwrap_or_default();
            if now != seen {
                nudge();
                seen = now;
            }
            if now == 0 {
                // The provider cannot report changes at the moment. A change of that involves a write to the state.
                tokio::select! {
                    // Ask the provider again.
                    _ = written.changed() => {}
                    // As above.
                    () = tokio::time::sleep(POLL_INTERVAL) => {}
                }
            }
        }
    }

    fn forget(&self, cluster: &ClusterName) {
        self.states.lock().remove(cluster);
    }
}

impl Healing {
    pub(super) fn new(controller: &mut Controller, context: &Context, state: &Watched) -> Self {
        let (context, state, states) = (context.clone(), state.clone(), Mutex::default());
        Self { context, state, begun: Instant::now(), figures: Figures::register(controller), states }
    }

    /// Leaves room for the replacements before the start.
    fn now(&self) -> Moment {
        BUDGET_PERIOD + self.begun.elapsed()
    }

    fn recall_replacements(&self, cluster: &ClusterName) -> Result<(), Failure> {
        if self.context.shared()?.is_some() {
            let times: Vec<Timestamp> = self.context.documents_of(cluster).json(REPLACEMENTS)?.unwrap_or_default();
            self.with_state(cluster, |state| state.recall_replacements(self.now(), times.into_iter().map(age)));
        }
        Ok(())
    }

    fn record_replacements(&self, cluster: &ClusterName, helps: &RepairOrders) -> Result<(), Failure> {
        if self.context.shared()?.is_some() {
            self.context.documents_of(cluster).update_json(REPLACEMENTS, |times: &mut Vec<Timestamp>| {
                times.retain(|at| age(*at) < BUDGET_PERIOD);
                times.extend(helps.values().filter(|order| order.replaces).map(|_| Timestamp::now()));
            })?;
        }
        Ok(())
    }

    fn with_state<T>(&self, cluster: &ClusterName, work: impl FnOnce(&mut HealingState) -> T) -> T {
        let mut states = self.states.lock();
        work(states.entry(cluster.clone()).or_default())
    }

    /// Moves nodes without data from lost hosts to spares, and returns them.
    async fn use_spares(
        &self,
        opened: &Opened,
        compiled: &mut Compiled,
        lost: &BTreeSet<NodeName>,
    ) -> BTreeSet<NodeName> {
        let Some(hosts) = opened.hosts(&self.context) else { return BTreeSet::new() };
        let movable = compiled.hosts().into_iter().filter(|host| !host.holds_data).filter_map(|host| host.node);
        let Ok(records) = opened.nodes().await else { return BTreeSet::new() };
        let has_data = |node: &NodeName| records.iter().any(|record| record.name == *node && holds_data(record));
        let nodes = movable.filter(|node| lost.contains(node) && !has_data(node)).collect();
        opened.providers.existing_hosts().inspect(|provider| provider.abandon_offline());
        hosts.use_spares(compiled, &nodes).await
    }

    /// Carries out the decisions, according to the files that the cluster was created from.
    async fn help(
        &self,
        cluster: &ClusterPass<'_>,
        mut helps: RepairOrders,
        lost: &BTreeSet<NodeName>,
    ) -> Result<(), Failure> {
        let name = &cluster.record.name;
        let mut applied = cluster.open_applied().await?;
        let opened = &applied.opened;
        let helping = self.with_state(name, |state| state.helping.clone());
        let moved = self.use_spares(opened, &mut applied.compiled, lost).await;
        helps.extend(moved.iter().map(|node| (node.clone(), RepairOrder::new(RepairAction::Replace, true))));
        let (ready, reboot) = loop {
            let (orders, reboot) = orders(&helps);
            let ready = opened.engine(COMMAND, orders)?;
            match ready.engine.lease(name).await {
                // Another process works on the cluster, and may be repairing it.
                Err(EngineError::Locked { .. }) => return Ok(()),
                result => result?,
            }
            // Before this process got the lease, others may have stopped, removed or repaired the nodes.
            let mut again = ready.engine.cluster_health(name, &helping).await?;
            away::leave_out_of_healing(opened, &mut again).await?;
            let (decided, unready) = (helps.len(), unready(opened).await?);
            helps.retain(|node, order| {
                again.misses(node)
                    || (order.has_returned && again.statements.contains_key(node) && unready.contains(node))
            });
            if helps.len() == decided {
                break (ready, reboot);
            }
            ready.engine.release().await?;
            if helps.is_empty() || moved.iter().any(|node| !helps.contains_key(node)) {
                return Ok(());
            }
        };
        self.record_replacements(name, &helps)?;
        let now = self.now();
        self.with_state(name, |state| state.begin(now, &helps));
        for order in helps.values() {
            self.figures.record_repair(name, order.help);
        }
        let nodes: Vec<&str> = helps.keys().map(NodeName::as_str).collect();
        let reason = format!("repair {}", nodes.join(", "));

        let mut goals = Vec::new();
        if !reboot.is_empty() {
            goals.push(Goal::Operate(OperationGoal {
                cluster: &applied,
                order: NodeOrder { operation: NodeOperation::Reboot, nodes: &reboot },
                overrides: Overrides::default(),
                initiator: Initiator::Automation,
            }));
        }
        if helps.len() > reboot.len() {
            goals.push(Goal::Repair(RepairGoal::new(&applied, Overrides::default())));
        }
        let result = cluster.carry_out(ready, Change { reason, goals }).await;
        if let Some(hosts) = opened.hosts(&self.context) {
            hosts.log_remains().await?;
        }
        if !result? {
            tracing::warn!(cluster = %name, "some nodes could not be repaired");
        }
        Ok(())
    }
}

/// Zero for a time in the future.
fn age(at: Timestamp) -> Duration {
    Duration::try_from(Timestamp::now().duration_since(at)).unwrap_or_default()
}

/// Returns the engine's settings for these nodes, and the nodes to reboot.
fn orders(helps: &RepairOrders) -> (EngineOptions, BTreeSet<NodeName>) {
    let of = |help: RepairAction| -> BTreeSet<NodeName> {
        helps.iter().filter(|(_, order)| order.help == help).map(|(node, _)| node.clone()).collect()
    };
    let (mend, replace) = (of(RepairAction::StartOrCreate), of(RepairAction::Replace));
    let only = mend.union(&replace).cloned().collect();
    let policy = Policy { replace, only: Some(only), spare: true, ..Policy::default() };
    (EngineOptions { policy, drain: Drain::Skip, ..EngineOptions::default() }, of(RepairAction::Reboot))
}

#[cfg(test)]
mod tests {
    use muster_types::{RunId, Timestamp};

    use super::*;

    #[test]
    fn failed_repairs_are_remembered_until_the_node_is_ready_or_others_work_on_it() {
        let event = |run: &str, body| Event { v: 1, at: Timestamp::now(), run: RunId::new(run), body };
        let ordered = |run, command: &str| {
            let process = Some(muster_api::OrderingProcess { pid: 1, command: command.to_owned() });
            event(run, EventBody::Ordered { by: String::new(), plan: String::new(), process })
        };
        let node = |name: &str| NodeName::new(name).unwrap();
        let failed = |run, name| {
            let (message, log, hint) = (String::new(), Vec::new(), String::new());
            event(run, EventBody::Failed { node: Some(node(name)), step: None, message, log, hint })
        };
        let ready = |run, name| {
            let (waiting_for, reason) = (String::new(), String::new());
            event(run, EventBody::Phase { node: node(name), phase: Phase::Ready, waiting_for, reason })
        };
        let mut events = vec![ordered("a", HOLDER), ordered("b", "muster up")];
        events.extend([failed("a", "web-1"), failed("a", "web-2"), failed("a", "web-3"), failed("b", "web-4")]);
        events.extend([ready("a", "web-2"), failed("b", "web-3")]);
        assert_eq!(failed_repairs(&events), BTreeSet::from([node("web-1")]));
    }
}
