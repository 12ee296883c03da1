//! Plans, stores and observes the schedules of a cluster file. The controller copies the stored ones into its queue.

use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;

use muster_api::{Condition, HealthState};
use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_engine::schedules::Schedules;
use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_queue_sql::{ScheduleEntry, stored_schedules};
use muster_task::{ScheduleRequest, TaskState};
use muster_types::{ClusterName, ResourceKind};

use crate::context::Context;
use crate::controller_dir::ControllerDir;
use crate::state::controllers::Controllers;

const DOCUMENT: &str = "schedules";

/// The schedules of the last `up`, as the queue names them.
pub fn entries(cluster: &ClusterName, context: &Context) -> Result<Vec<ScheduleEntry>, Failure> {
    let entry = |(name, schedule): (String, ScheduleRequest)| ScheduleEntry {
        cluster: Some(cluster.to_string()),
        ..ScheduleEntry::new(name_in_queue(cluster, &name), schedule)
    };
    Ok(applied(cluster, context)?.into_iter().map(entry).collect())
}

pub(crate) fn changes(compiled: &Compiled, context: &Context) -> Result<Vec<ResourceChange>, Failure> {
    let (old, new) = (applied(&compiled.spec.name.value, context)?, compiled.spec.section::<Schedules>().0);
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
    Ok(changed.chain(removed).collect())
}

/// Carries out `changes`.
pub(crate) fn store(compiled: &Compiled, context: &Context) -> Result<(), Failure> {
    let (cluster, new) = (&compiled.spec.name.value, compiled.spec.section::<Schedules>().0);
    if applied(cluster, context)? != new {
        context.documents_of(cluster).put_json(DOCUMENT, &new)?;
    }
    if !new.is_empty() && !has_controller(context) {
        context.reporter.warning("schedules submit their tasks only while `muster serve` runs");
    }
    Ok(())
}

pub(crate) fn conditions(cluster: &ClusterName, context: &Context) -> Vec<Condition> {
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
                (Some(task), Some(state @ (TaskState::Failed | TaskState::Expired))) => {
                    new(HealthState::Warning, &format!("its last task, {task}, has {}", state.as_str()))
                        .with_remedy(format!("`muster task explain {task}` shows why"))
                }
                _ => new(HealthState::Healthy, &format!("it runs at {}", schedule.cron)),
            },
            _ => new(HealthState::Changing, "the controller has not taken it over yet")
                .with_remedy("if this lasts, read the log of `muster serve`, and restart it with this version"),
        }
    };
    Ok(wanted.into_iter().map(condition).collect())
}

pub(super) fn applied(cluster: &ClusterName, context: &Context) -> Result<BTreeMap<String, ScheduleRequest>, Failure> {
    Ok(context.documents_of(cluster).json(DOCUMENT)?.unwrap_or_default())
}

fn name_in_queue(cluster: &ClusterName, name: &str) -> String {
    format!("{cluster}/{name}")
}

fn has_controller(context: &Context) -> bool {
    match context.shared() {
        Ok(Some(server)) => Controllers::read(&server).is_ok_and(|controllers| controllers.active().is_some()),
        _ => UnixStream::connect(ControllerDir::of(&context.paths).socket).is_ok(),
    }
}
