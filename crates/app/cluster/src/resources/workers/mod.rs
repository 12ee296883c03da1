//! Plans the workers of groups. They need no orders: the controller runs those of the saved file.

use std::collections::BTreeMap;

use async_trait::async_trait;
use muster_api::StatusDocument;
use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_plan::{ResourceChange, ResourceVerb};
use muster_spec::WorkerSpec;
use muster_task::QueueName;
use muster_types::ResourceKind;

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan};

pub(super) struct Workers;

#[async_trait]
impl Resource for Workers {
    type Seen<'a> = BTreeMap<String, WorkerSpec>;

    async fn observe<'a>(&self, inputs: &PlanInputs<'a, '_>) -> Result<Self::Seen<'a>, Failure> {
        Ok(inputs.applied.map(by_group).unwrap_or_default())
    }

    fn plan<'a>(&self, inputs: &PlanInputs<'a, '_>, old: Self::Seen<'a>) -> Result<ResourcePlan<'a>, Failure> {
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

    fn plan_removal<'a>(&self, inputs: &RemovalInputs<'a, '_>) -> ResourcePlan<'a> {
        let groups = inputs.applied.map(by_group).unwrap_or_default().into_keys().collect();
        ResourcePlan::removing(ResourceKind::Worker, Ok(groups), "the tasks that run on this group are interrupted")
    }

    async fn conditions(&self, _: HealthInputs<'_>, _: &mut StatusDocument) -> Result<(), Failure> {
        // Only the controller's queue knows which workers are connected.
        Ok(())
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
