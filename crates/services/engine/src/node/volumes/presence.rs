//! Makes sure that a node has its data and volumes, before it is changed and before it counts as ready.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_api::data::{Acceptance, DataReport, DataState, RESUME_DATA};
use muster_cloudinit::{Document, Purpose, StepHash};
use muster_plan::Verb;
use muster_stdx::Backoff;
use muster_types::Phase;

use crate::compile::Rendered;
use crate::inspect::held_data::{intact_replica, missing_data, with_offer};
use crate::inspect::observe::volumes_of;
use crate::node::context::NodeRun;
use crate::run::fault::{Fault, Stop};
use crate::run::retry::Tries;
use crate::stored::{self, Applied};

/// As long as systemd waits for a device at a boot.
const MOUNT_WAIT: Duration = Duration::from_secs(90);

/// What `node accept-data` or a restore allows on this node.
pub(crate) fn acceptance(node: &NodeRun<'_>) -> Option<Acceptance> {
    if node.is_restored {
        return Some(Acceptance::Anything);
    }
    let policy = &node.run.config.policy;
    let extent = if policy.allow_destroy.contains(node.name()) { Acceptance::Anything } else { Acceptance::Moved };
    (policy.accepts_data && policy.asks_for(node.name())).then_some(extent)
}

/// Refuses a configuration that cannot bring missing data back. The agent would refuse it too, but a node that is left
/// untouched recovers by itself.
pub(crate) async fn require_data(node: &mut NodeRun<'_>, rendered: &Rendered) -> Result<(), Stop> {
    if rendered.origins.data.is_empty() || acceptance(node).is_some() {
        return Ok(());
    }
    // If the former mounts are unknown, the new ones may bring the data back, so the agent decides.
    let Applied::Known(applied) = stored::applied(&node.record) else { return Ok(()) };
    if disk_steps(applied) != disk_steps(&rendered.document) {
        return Ok(());
    }
    let Some(report) = resume(node).await? else { return Ok(()) };
    let is_declared = |path: &String| rendered.origins.data.iter().any(|data| data.paths.contains(path));
    let mut problems = report.problems.into_iter().filter(|problem| is_declared(&problem.path));
    let Some(problem) = problems.find(|problem| problem.state != DataState::Unmounted) else { return Ok(()) };
    if node.action.verb == Verb::Start {
        return wait_until_mounted(node, rendered).await;
    }
    node.tries = Tries::new(None);
    let has_backup = report.declared.iter().any(|data| data.key == problem.key && data.has_backup);
    let members = node.run.state.nodes_of(&node.record.group).iter();
    let replica = intact_replica(&node.record, &problem.key, members, node.run.replies);
    let remedy = with_offer(&problem.remedy, node.name(), has_backup && replica.is_none());
    Err(Fault { is_untouched: true, ..Fault::new(problem.cause, remedy) }.into())
}

/// Also copies the identity of the data into the node's record.
pub(crate) async fn wait_until_mounted(node: &mut NodeRun<'_>, rendered: &Rendered) -> Result<(), Stop> {
    let has_data = !rendered.origins.data.is_empty() || !node.record.data.identity.is_empty();
    // The volumes of the file have health checks.
    let is_in_file = |name: &String| node.desired.iter().flat_map(|it| &it.recipes.volumes).any(|it| it.name == *name);
    let has_volumes = !volumes_of(&node.record).keys().all(is_in_file);

    let limits = &node.run.config.limits;
    let mut backoff = Backoff::new(limits.pause_first, limits.pause_longest).within(MOUNT_WAIT);
    let mut reported = String::new();
    loop {
        let mut missing = None;
        if has_data && let Some(report) = resume(node).await? {
            // An agent that has lost its record gets it back with the next configuration.
            if !report.declared.is_empty() || rendered.origins.data.is_empty() {
                node.record.data.identity = report.identity.unwrap_or_default();
            }
            missing = report.problems.into_iter().next().map(|problem| (problem.cause, problem.remedy));
        }
        if has_volumes {
            let link = node.link()?;
            missing = link.status().await.ok().and_then(|reply| missing_data(&reply)).or(missing);
        }

        let Some((cause, remedy)) = missing else { return Ok(()) };
        let Some(pause) = backoff.pause_before_deadline() else { return Err(Fault::new(cause, remedy).into()) };
        if reported != cause {
            node.enter(Phase::Checking, &cause).await;
            reported = cause;
        }
        tokio::time::sleep(pause).await;
    }
}

/// `None` if the agent does not observe data, or does not answer, which the next request will report.
async fn resume(node: &NodeRun<'_>) -> Result<Option<DataReport>, Stop> {
    node.run.hold.check()?;
    let link = node.link()?;
    Ok(link.ask(&RESUME_DATA, &()).await.ok())
}

/// The steps that decide what is mounted.
fn disk_steps(document: &Document) -> BTreeSet<&StepHash> {
    let steps = document.steps.iter();
    steps
        .filter(|step| matches!(step.purpose(), Purpose::Mount | Purpose::BootCommand))
        .map(|step| &step.hash)
        .collect()
}
