//! Watches the highly available services of a changed node before the next batch begins.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_api::AgentRoute;
use muster_failover::{NodeStatus, Query, STATUS_PATH, State};
use muster_types::Phase;
use tokio::time::{Instant, sleep, timeout};

use crate::node::context::NodeRun;
use crate::planning::rollout::WatchedService;
use crate::run::fault::Fault;
use crate::run::trial_agent::ANSWER_LIMIT;

const STATUS: AgentRoute<Query, NodeStatus> = AgentRoute::post("the services", STATUS_PATH);
const PAUSE: Duration = Duration::from_millis(250);

/// The services that a node had just before its change, by name.
#[derive(Default)]
pub(crate) struct ServiceWatch(BTreeMap<String, Instance>);

struct Instance {
    times: WatchedService,
    failures_before: u32,
    /// The token of its current start, and since when that has been seen running.
    running: Option<(u64, Instant)>,
}

enum Health {
    Good,
    Undecided,
    Failed,
}

impl ServiceWatch {
    /// A node that does not answer may have any of the services.
    pub(crate) async fn begin(node: &NodeRun<'_>, services: &BTreeMap<String, WatchedService>) -> Self {
        if services.is_empty() {
            return Self::default();
        }

        let status = status_of(node).await;
        let mut watch = Self::default();
        for (name, &times) in services {
            let found = status.as_ref().and_then(|status| status.instances.get(name));
            if status.is_none() || found.is_some_and(|found| matches!(found.state, State::Starting | State::Running)) {
                let failures_before = found.map_or(0, |found| found.failures);
                watch.0.insert(name.clone(), Instance { times, failures_before, running: None });
            }
        }
        watch
    }

    /// Returns when all services have run long enough after the change, or one has failed.
    pub(crate) async fn end(mut self, node: &NodeRun<'_>) -> Result<(), Fault> {
        let Some(limit) = self.0.values().map(|instance| instance.times.restart + 2 * instance.times.watch).max()
        else {
            return Ok(());
        };
        node.run.emitter.phase(node.name(), Phase::Checking, "the checks of its services", "").await;

        let deadline = Instant::now() + limit;
        loop {
            let status = status_of(node).await;
            let mut is_done = true;
            for (name, instance) in &mut self.0 {
                match status.as_ref().map_or(Health::Undecided, |status| instance.health(name, status)) {
                    Health::Good => {}
                    Health::Undecided if Instant::now() < deadline => is_done = false,
                    Health::Undecided | Health::Failed => return Err(fault(name, status.as_ref())),
                }
            }
            if is_done {
                return Ok(());
            }
            sleep(PAUSE).await;
        }
    }
}

impl Instance {
    fn health(&mut self, name: &str, status: &NodeStatus) -> Health {
        match status.instances.get(name) {
            _ if status.is_isolated => Health::Undecided,
            None if status.failures.contains_key(name) => Health::Failed,
            // It was moved or stopped for another reason than a failure.
            None => Health::Good,
            Some(found) if found.failures > self.failures_before + 1 => Health::Failed,
            Some(found) if found.state == State::Running => {
                self.running.take_if(|(fence, _)| *fence != found.fence);
                let (_, since) = self.running.get_or_insert_with(|| (found.fence, Instant::now()));
                if since.elapsed() >= self.times.watch { Health::Good } else { Health::Undecided }
            }
            Some(_) => Health::Undecided,
        }
    }
}

async fn status_of(node: &NodeRun<'_>) -> Option<NodeStatus> {
    let link = node.link().ok()?;
    timeout(ANSWER_LIMIT, link.ask(&STATUS, &Query::default())).await.ok()?.ok()
}

fn fault(name: &str, status: Option<&NodeStatus>) -> Fault {
    let cause = match status {
        None => "the agent does not answer",
        Some(status) if status.is_isolated => "the node does not reach the voters",
        Some(status) => status.failures.get(name).map_or("it was not ready in time", String::as_str),
    };
    let reason = format!("service {name} fails after the edit: {cause}");
    Fault { step: Some(format!("service {name}")), ..Fault::new(reason, format!("see `muster service logs {name}`")) }
}
