//! Watches a changed node, since a reload or restart can fail after the first checks have passed.

use std::time::Duration;

use muster_api::{Check, TOUCHED_UNITS, TouchedUnits};
use muster_store::NodeRecord;
use muster_types::Phase;
use tokio::time::{Instant, sleep, timeout};

use crate::compile::ExternalChecks;
use crate::inspect::health_checks::failing_for;
use crate::node::context::NodeRun;
use crate::run::fault::{Fault, Stop};
use crate::run::trial_agent::ANSWER_LIMIT;
use crate::{AgentLink, EngineConfig};

/// The step of its faults.
pub(crate) const STEP: &str = "watch";
/// A check may fail for a moment, as during a reload.
const FAILURE_MAX: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(500);
/// A unit may have needed one restart because it has started before something that it uses.
const RESTARTS_MAX: u32 = 1;
/// How long a unit may wait for its restart.
const RESTART_LIMIT: Duration = Duration::from_mins(1);

/// Returns the units that the edit has touched, if the node stays healthy for this time. Without any time, it is asked once.
pub(crate) async fn watch(node: &mut NodeRun<'_>, time: Duration, has_checks: bool) -> Result<TouchedUnits, Stop> {
    let run = node.run;
    let rendered = || run.state.with_members(|members| run.desired_state.render(node.name(), members)).ok();
    let rendered = (has_checks && !time.is_zero()).then(rendered).flatten();
    if !time.is_zero() {
        node.enter(
            Phase::Checking,
            &format!("{} s without a failure, as the first node of its group", time.as_secs_f32()),
        )
        .await;
    }
    let checks = rendered.as_ref().map_or((&[][..], None), |it| (&it.checks[..], it.outside.as_ref()));
    stays_healthy(run.config, &node.record, checks, time).await.map_err(|reason| {
        let hint = format!("see `muster logs {} --journal`", node.name());
        Fault { step: Some(STEP.to_owned()), ..Fault::new(format!("after the edit, {reason}"), hint) }.into()
    })
}

/// Returns the last sample of the units, once for this time no check has failed and no unit has restarted.
pub(crate) async fn stays_healthy(
    config: &EngineConfig,
    record: &NodeRecord,
    checks: (&[Check], Option<&ExternalChecks>),
    time: Duration,
) -> Result<TouchedUnits, String> {
    let link = &*config.links.node(&record.name, *record.addresses.first().ok_or("it has no address")?);
    let begun = Instant::now();
    let first = sample(link).await.unwrap_or_default();
    let (mut last, mut calm_since) = (first.clone(), begun);
    loop {
        let restarting = last.iter().find(|(_, unit)| unit.is_restarting).map(|(name, _)| name);
        let overdue = restarting.filter(|_| begun.elapsed() > time + RESTART_LIMIT);
        if let Some(reason) =
            failure(&first, &last).or(overdue.map(|name| format!("{name} has ended, and waits for its restart")))
        {
            return Err(reason);
        }
        let left = if restarting.is_some() { PAUSE } else { time.saturating_sub(calm_since.elapsed()) };
        if left.is_zero() {
            return Ok(last);
        }
        sleep(left.min(PAUSE)).await;
        let failing = Box::pin(failing_for(config, record, checks, FAILURE_MAX)).await;
        if !failing.is_empty() {
            return Err(format!("a check did not pass again: {}", failing.join("; ")));
        }
        if let Some(now) = sample(link).await.filter(|now| *now != last) {
            (last, calm_since) = (now, Instant::now());
        }
    }
}

/// `None` if the node does not answer, which the checks and the confirmation report.
pub(crate) async fn sample(link: &(dyn AgentLink + 'static)) -> Option<TouchedUnits> {
    timeout(ANSWER_LIMIT, link.ask(&TOUCHED_UNITS, &())).await.ok()?.ok()
}

pub(crate) fn failure(before: &TouchedUnits, now: &TouchedUnits) -> Option<String> {
    now.iter().find_map(|(name, unit)| {
        if unit.has_failed {
            return Some(format!("{name} has failed"));
        }
        (unit.restarts > before.get(name)?.restarts + RESTARTS_MAX).then(|| format!("{name} keeps restarting"))
    })
}
