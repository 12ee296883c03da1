//! Plans, stores and observes the schedules of a cluster file. The controller copies the stored ones into its queue.

use std::collections::BTreeMap;

use async_trait::async_trait;
use muster_api::{Condition, HealthState};
use muster_app::error::Failure;
use muster_engine::Resource;
use muster_engine::compile::Compiled;
use muster_engine::schedules::Schedules;
use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_queue_sql::{LastTask, ScheduleEntry, stored_schedules};
use muster_task::{ScheduleRequest, TaskState};
use muster_types::{ClusterName, ResourceKind, Timestamp};

use super::resource::{AroundNodes, Execution, HealthInputs, Orders, PlanInputs, RemovalInputs, ResourcePlan, Stage};
use crate::context::Context;
use crate::state::controllers::Controllers;
use crate::store::controller_dir::ControllerDir;

const DOCUMENT: &str = "schedules";
/// A task that has not started after this time gets a warning. It is less than the shortest period of a schedule.
const START_LIMIT_MS: u64 = 30_000;

pub(super) struct TaskSchedules;

#[async_trait]
impl<'a, 'p> Resource<AroundNodes<'a, 'p>> for TaskSchedules {
    type Seen = BTreeMap<String, ScheduleRequest>;

    async fn observe(&self, inputs: &'p PlanInputs<'a, 'p>) -> Result<Self::Seen, Failure> {
        if inputs.applies_edits() { applied(&inputs.cluster.opened.name, inputs.context) } else { Ok(BTreeMap::new()) }
    }

    fn plan(&self, inputs: &'p PlanInputs<'a, 'p>, seen: Self::Seen) -> Result<ResourcePlan<'a>, Failure> {
        if !inputs.applies_edits() {
            return Ok(ResourcePlan::default());
        }
        let compiled = &inputs.cluster.compiled;
        let context = inputs.context;
        Ok(ResourcePlan::of(changes(&seen, compiled)).with_orders(Storing { compiled, context, former: seen }))
    }

    async fn plan_removal(&self, inputs: &'p RemovalInputs<'a, 'p>) -> ResourcePlan<'a> {
        let names = applied(&inputs.opened.name, inputs.context).map(|schedules| schedules.into_keys().collect());
        ResourcePlan::removing(ResourceKind::Schedule, names, "it submits no further tasks")
    }

    async fn conditions(&self, inputs: HealthInputs<'p>) -> Result<(), Failure> {
        inputs.status.conditions.extend(conditions(&inputs.opened.name, inputs.context));
        Ok(())
    }
}

struct Storing<'a> {
    compiled: &'a Compiled,
    context: &'a Context,
    former: BTreeMap<String, ScheduleRequest>,
}

#[async_trait]
impl Orders for Storing<'_> {
    async fn apply(&self, stage: Stage, execution: &mut Execution<'_>) -> Result<(), Failure> {
        if stage == Stage::BeforeNodes {
            store(self.compiled, self.context)?;
        } else if execution.has_stopped {
            self.context.documents_of(&self.compiled.spec.name.value).put_json(DOCUMENT, &self.former)?;
        }
        Ok(())
    }
}

/// The schedules of the last `up`, as the queue names them.
pub fn entries(cluster: &ClusterName, context: &Context) -> Result<Vec<ScheduleEntry>, Failure> {
    let entry = |(name, schedule): (String, ScheduleRequest)| ScheduleEntry {
        cluster: Some(cluster.to_string()),
        ..ScheduleEntry::new(name_in_queue(cluster, &name), schedule)
    };
    Ok(applied(cluster, context)?.into_iter().map(entry).collect())
}

fn changes(old: &BTreeMap<String, ScheduleRequest>, compiled: &Compiled) -> Vec<ResourceChange> {
    let new = compiled.spec.section::<Schedules>().0;
    let changed = new.iter().filter(|(name, schedule)| old.get(*name) != Some(*schedule)).map(|(name, schedule)| {
        let verb = if old.contains_key(name) { ResourceVerb::Update } else { ResourceVerb::Add };
        // Arguments may be confidential.
        let reason = format!("at {}, in the queue {}", schedule.cron, schedule.task.queue);
        ResourceChange::new(verb, ResourceKind::Schedule, name, reason).with_digest_of(schedule)
    });
    let removed = old.keys().filter(|name| !new.contains_key(*name)).map(|name| {
        let reason = "it submits no further tasks; those in the queue stay";
        ResourceChange::new(ResourceVerb::Remove, ResourceKind::Schedule, name, reason).with_risk(Risk::INTERRUPTS_WORK)
    });
    changed.chain(removed).collect()
}

/// Carries out `changes`.
fn store(compiled: &Compiled, context: &Context) -> Result<(), Failure> {
    let (cluster, new) = (&compiled.spec.name.value, compiled.spec.section::<Schedules>().0);
    if applied(cluster, context)? != new {
        context.documents_of(cluster).put_json(DOCUMENT, &new)?;
    }
    if !new.is_empty() && !has_controller(context) {
        context.reporter.warning("schedules submit their tasks only while `muster serve` runs");
    }
    Ok(())
}

fn conditions(cluster: &ClusterName, context: &Context) -> Vec<Condition> {
    observe(cluster, context).unwrap_or_else(|failure| {
        vec![Condition::new(ResourceKind::Schedule, "*", HealthState::Unknown, failure.message())]
    })
}

fn observe(cluster: &ClusterName, context: &Context) -> Result<Vec<Condition>, Failure> {
    let wanted = applied(cluster, context)?;
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let stored = stored_schedules(&context.queue_place()?).map_err(anyhow::Error::from)?;
    let is_served = has_controller(context);
    let condition = |(name, schedule): (String, ScheduleRequest)| {
        let full = name_in_queue(cluster, &name);
        let new = |state, cause: &str| Condition::new(ResourceKind::Schedule, &name, state, cause);
        match stored.iter().find(|(entry, _)| entry.name == full) {
            _ if !is_served => {
                new(HealthState::Warning, "no controller submits its tasks").with_remedy("start `muster serve`")
            }
            Some((ScheduleEntry { cluster: None, .. }, _)) => new(HealthState::Failed, "another schedule has its name")
                .with_remedy(format!("rename it in the file, or run `muster task schedule rm {full}`")),
            Some((entry, result)) if entry.schedule == schedule => match (entry.last_task, result) {
                (Some(task), Some(LastTask::Ended(state @ (TaskState::Failed | TaskState::Expired)))) => {
                    new(HealthState::Warning, &format!("its last task, {task}, has {}", state.as_str()))
                        .with_remedy(format!("`muster task explain {task}` shows why"))
                }
                (Some(task), Some(LastTask::NotStarted { accepted_ms })) if is_late(&schedule, *accepted_ms) => {
                    let queue = &schedule.task.queue;
                    new(
                        HealthState::Warning,
                        &format!("its task {task} waits: no worker of the queue {queue} has started it"),
                    )
                    .with_remedy(format!("`muster task explain {task}` shows why"))
                }
                _ if entry.next_ms.is_none() && !schedule.cron.contains("@reboot") => {
                    new(HealthState::Warning, "it is never due").with_remedy("correct its `cron`")
                }
                _ => new(HealthState::Healthy, &format!("it runs at {}", schedule.cron)),
            },
            _ => new(HealthState::Changing, "the controller has not taken it over yet")
                .with_remedy("if this lasts, read the log of `muster serve`, and restart it with this version"),
        }
    };
    Ok(wanted.into_iter().map(condition).collect())
}

fn is_late(schedule: &ScheduleRequest, accepted_ms: i64) -> bool {
    let limit_ms = schedule.delay_ms.unwrap_or_default().saturating_add(START_LIMIT_MS);
    accepted_ms.saturating_add_unsigned(limit_ms) < Timestamp::now().as_millisecond()
}

fn applied(cluster: &ClusterName, context: &Context) -> Result<BTreeMap<String, ScheduleRequest>, Failure> {
    Ok(context.documents_of(cluster).json(DOCUMENT)?.unwrap_or_default())
}

fn name_in_queue(cluster: &ClusterName, name: &str) -> String {
    format!("{cluster}/{name}")
}

pub(super) fn has_controller(context: &Context) -> bool {
    match context.shared() {
        Ok(Some(server)) => Controllers::read(&server).is_ok_and(|controllers| controllers.active().is_some()),
        _ => ControllerDir::of(&context.paths).answers(),
    }
}
