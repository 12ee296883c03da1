//! Reads from the event log how the last run left each node: what it waits for, why it failed, or that it was not started.

use std::collections::BTreeMap;

use muster_api::{Event, EventBody};
use muster_plan::Verb;
use muster_store::ClusterRecord;
use muster_types::{NodeName, Timestamp};

use crate::EngineError;
use crate::config::EngineConfig;

/// Enough events to find the end of the last run.
const LAST_EVENTS: usize = 100;
/// Enough events to find its start.
const EVENTS_MAX: usize = 5_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LastRun {
    /// When it reached its current phase.
    pub(crate) at: Timestamp,
    /// What it waits for; empty if it does not wait.
    pub(crate) waiting_for: String,
    /// Why it is not ready, if the run has reported a reason.
    pub(crate) reason: String,
    /// Whether the run was to create it.
    pub(crate) is_new: bool,
}

pub(crate) async fn last_run(
    config: &EngineConfig,
    cluster: Option<&ClusterRecord>,
) -> Result<BTreeMap<NodeName, LastRun>, EngineError> {
    let Some(record) = cluster else { return Ok(BTreeMap::new()) };
    let read = async |limit| {
        let events = config.store.events(&record.name, limit).await;
        events.map_err(EngineError::store("read the event log"))
    };
    if ended_well(&read(LAST_EVENTS).await?) {
        return Ok(BTreeMap::new());
    }
    Ok(last_runs(&read(EVENTS_MAX).await?))
}

fn ended_well(events: &[Event]) -> bool {
    let end = events.iter().rev().find_map(|event| match &event.body {
        EventBody::RunFinished { exit, .. } => Some(*exit == 0),
        EventBody::RunStarted { .. } => Some(false),
        _ => None,
    });
    end == Some(true)
}

fn last_runs(events: &[Event]) -> BTreeMap<NodeName, LastRun> {
    let is_start = |event: &&Event| matches!(event.body, EventBody::RunStarted { .. });
    let Some(run) = events.iter().rfind(is_start).map(|event| &event.run) else { return BTreeMap::new() };
    let mut nodes: BTreeMap<NodeName, LastRun> = BTreeMap::new();
    for event in events.iter().filter(|event| event.run == *run) {
        match &event.body {
            EventBody::Decided { node, verb, .. } => {
                let is_new = verb == Verb::Create.as_str();
                let last_runs = LastRun { at: event.at, waiting_for: String::new(), reason: String::new(), is_new };
                nodes.insert(node.clone(), last_runs);
            }
            EventBody::Phase { node, waiting_for, reason, .. } => {
                let Some(last_runs) = nodes.get_mut(node) else { continue };
                last_runs.at = event.at;
                last_runs.waiting_for.clone_from(waiting_for);
                // The reason of a failure is kept after a rollback.
                if !reason.is_empty() {
                    last_runs.reason.clone_from(reason);
                }
            }
            _ => {}
        }
    }
    nodes
}
