//! Plans and observes the workers of groups. They need no orders: the controller runs those of the saved file.

use std::collections::BTreeMap;

use async_trait::async_trait;
use muster_api::{Condition, HealthState, NodeStatus, WorkerState};
use muster_app::error::Failure;
use muster_engine::Resource;
use muster_engine::compile::Compiled;
use muster_plan::{ResourceChange, ResourceVerb};
use muster_spec::WorkerSpec;
use muster_task::QueueName;
use muster_types::{Phase, ResourceKind, fold_names};

use super::resource::{AroundNodes, HealthInputs, PlanInputs, RemovalInputs, ResourcePlan};

pub(super) struct Workers;

#[async_trait]
impl<'a, 'p> Resource<AroundNodes<'a, 'p>> for Workers {
    type Seen = BTreeMap<String, WorkerSpec>;

    async fn observe(&self, inputs: &'p PlanInputs<'a, 'p>) -> Result<Self::Seen, Failure> {
        Ok(inputs.applied.map(by_group).unwrap_or_default())
    }

    fn plan(&self, inputs: &'p PlanInputs<'a, 'p>, old: Self::Seen) -> Result<ResourcePlan<'a>, Failure> {
        if !inputs.applies_edits() {
            return Ok(ResourcePlan::default());
        }
        let new = by_group(&inputs.cluster.compiled);

        let mut changes = Vec::new();
        for (group, worker) in &new {
            let verb = match old.get(group) {
                None => ResourceVerb::Add,
                Some(before) if before != worker => ResourceVerb::Update,
                Some(_) => continue,
            };
            changes.push(ResourceChange::new(verb, ResourceKind::Worker, group, describe(worker)));
        }
        for group in old.keys().filter(|group| !new.contains_key(*group)) {
            let reason = "the nodes of this group take no further tasks";
            changes.push(ResourceChange::new(ResourceVerb::Remove, ResourceKind::Worker, group, reason));
        }
        Ok(ResourcePlan::of(changes))
    }

    async fn plan_removal(&self, inputs: &'p RemovalInputs<'a, 'p>) -> ResourcePlan<'a> {
        let groups = inputs.applied.map(by_group).unwrap_or_default().into_keys().collect();
        ResourcePlan::removing(ResourceKind::Worker, Ok(groups), "the tasks that run on this group are interrupted")
    }

    async fn conditions(&self, inputs: HealthInputs<'p>) -> Result<(), Failure> {
        let groups = inputs.applied.map(by_group).unwrap_or_default();
        inputs.status.conditions.extend(groups.keys().map(|group| condition(group, &inputs.status.nodes)));
        Ok(())
    }
}

/// Nodes that are not ready take no tasks, and have conditions of their own.
fn condition(group: &str, nodes: &[NodeStatus]) -> Condition {
    let new = |state, cause: &str| Condition::new(ResourceKind::Worker, group, state, cause);
    let nodes_with = |state: Option<WorkerState>| {
        let ready = nodes.iter().filter(|node| node.group.as_str() == group && node.phase == Phase::Ready);
        let found = ready.filter(|node| node.agent.is_some() && node.worker == state);
        Some(fold_names(found.map(|node| node.name.as_str()))).filter(|names| !names.is_empty())
    };

    if let Some(nodes) = nodes_with(Some(WorkerState::Failed)) {
        new(HealthState::Warning, &format!("the worker has failed on {nodes}"))
            .with_remedy("`muster serve` starts it again; the log of the node's agent has the cause")
    } else if let Some(nodes) = nodes_with(None) {
        new(HealthState::Unknown, &format!("the agents of {nodes} report no worker")).with_remedy("run `muster up`")
    } else if let Some(nodes) = nodes_with(Some(WorkerState::Off)) {
        new(HealthState::Inactive, &format!("no controller has asked {nodes} to take tasks"))
            .with_remedy("start `muster serve`")
    } else if let Some(nodes) = nodes_with(Some(WorkerState::Running)) {
        new(HealthState::Healthy, &format!("it runs on {nodes}"))
    } else {
        new(HealthState::Inactive, "no node of the group is ready")
    }
}

fn by_group(file: &Compiled) -> BTreeMap<String, WorkerSpec> {
    file.spec.groups.iter().filter_map(|group| Some((group.name.to_string(), group.worker.clone()?))).collect()
}

fn describe(worker: &WorkerSpec) -> String {
    let names: Vec<&str> = worker.queues.iter().map(QueueName::as_str).collect();
    let queues = match names.as_slice() {
        [] => "all queues".to_owned(),
        [name] => format!("the queue {name}"),
        _ => format!("the queues {}", names.join(", ")),
    };
    format!("the nodes of this group take tasks of {queues} from `muster serve`")
}
