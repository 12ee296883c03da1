//! Waits until the nodes have started or stopped services, and says why if they do not.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_failover::operator::{StartProgress, Starts, Survey};
use muster_failover::{Catalog, base_name};
use muster_stdx::Backoff;
use muster_types::fold_names;

use super::ServiceClient;

/// How often the provider is asked whether a node that has to be fenced is off.
const FENCING_INTERVAL: Duration = Duration::from_secs(2);

impl ServiceClient<'_> {
    /// Waits until the services that are not stopped are ready. Those that are `new` must stay so for a while.
    pub async fn wait_until_running(
        &mut self,
        names: &BTreeSet<String>,
        new: &BTreeSet<String>,
    ) -> Result<(), Failure> {
        let mut starts = Starts::new(&self.draft()?, names, new);
        let mut waiting = Waiting::new(starts.limit_ms);
        let watching = starts.long_probation_ms().map(|ms| format!("Watching the update for {}.", duration(ms.into())));
        let mut fencing_checked_at = Instant::now();
        loop {
            if fencing_checked_at.elapsed() >= FENCING_INTERVAL {
                super::warn(Box::pin(self.confirm_fenced()).await, self.context);
                fencing_checked_at = Instant::now();
            }

            let progress = starts.advance(self.survey(), waiting.elapsed_ms());
            match progress {
                StartProgress::Pending(pending) => {
                    if !waiting.pause(self, &format!("Waiting for {} to become ready.", pending.join(", "))).await {
                        return Err(self.not_running(self.survey().to_blame(&pending)));
                    }
                }
                StartProgress::Probation => {
                    waiting.pause(self, watching.as_deref().unwrap_or_default()).await;
                }
                StartProgress::Ready => break,
                StartProgress::Failed(name) => return Err(self.not_running(&name)),
            }
        }

        for name in &starts.names {
            if let Some(node) = self.survey().running(name) {
                self.context.reporter.notice(&format!("service {name} runs on {node}"));
            }
        }
        Ok(())
    }

    /// Waits until no node has an instance of a service that is stopped or removed, and no drained node has any. For a node that
    /// does not answer, the voters say when that is certain, unless it is among those that are `going_down`.
    pub(super) async fn wait_until_stopped(&mut self, going_down: Option<&BTreeSet<String>>) -> Result<(), Failure> {
        self.wait_for_stops(|survey, catalog| instances(&survey.unwanted(catalog, going_down))).await
    }

    /// Waits until the nodes of these services have looked for instances without a lease, and have stopped them.
    pub(super) async fn wait_until_confirmed(&mut self, names: &[String]) -> Result<(), Failure> {
        self.wait_for_stops(|survey, catalog| instances(&survey.unconfirmed(catalog, names))).await
    }

    /// `active` lists the instances that have yet to stop.
    async fn wait_for_stops(&mut self, active: impl Fn(Survey<'_>, &Catalog) -> String + Send) -> Result<(), Failure> {
        let catalog = self.draft()?;
        let mut waiting = Waiting::new(catalog.stops_ms().max(60_000));
        loop {
            let left = active(self.survey(), &catalog);
            if left.is_empty() {
                return Ok(());
            }
            if !waiting.pause(self, &format!("Waiting for {left} to stop.")).await {
                let hint = "`muster service logs` shows why; `muster service fence NODE` powers the node off";
                return Err(Failure::new(format!("{left} did not stop"), hint, ExitStatus::FAILED));
            }
        }
    }

    /// Waits for restarted voters if there is no majority without them and the `leaving` ones. They would not renew the lease of
    /// a service while it stops.
    pub(super) async fn wait_for_voters(&mut self, leaving: &BTreeSet<String>) {
        let Some(promise_ms) = self.catalog.as_ref().map(|catalog| catalog.voters.promise_max_ms()) else { return };
        let mut waiting = Waiting::new(2 * promise_ms);
        while self.survey().needs_restarted_voters(leaving)
            && waiting.pause(self, "Waiting for the voters that have restarted.").await
        {}
    }

    /// Why voters do not grant the lease of a service yet.
    pub fn held_back(&self, name: &str) -> Option<String> {
        let wait = self.survey().held_back(name)?;
        let nodes = fold_names(wait.nodes.iter().map(String::as_str));
        Some(if wait.needs_fencing {
            format!("{nodes} must be powered off first, by a controller or with `muster service fence '{nodes}'`")
        } else {
            format!("it may still be active on {nodes}")
        })
    }

    /// The last failure of the current revision on one of the nodes.
    pub fn failure(&self, name: &str) -> Option<String> {
        let (reason, nodes) = self.survey().failure(name)?;
        Some(format!("on {}, {reason}", fold_names(nodes)))
    }

    /// Why load balancers do not follow this service, or any.
    pub fn balancer_problems(&self, name: Option<&str>) -> Vec<String> {
        let all =
            self.answers.iter().flat_map(|(node, answer)| answer.balancer_problems.iter().map(move |it| (node, it)));
        all.filter(|(_, (service, _))| name.is_none_or(|name| base_name(name) == *service))
            .map(|(node, (service, why))| format!("the load balancer on {node} does not follow {service}: {why}"))
            .collect()
    }

    fn not_running(&self, name: &str) -> Failure {
        let problem =
            || self.answers.iter().find_map(|(node, answer)| Some(format!("{node} {}", answer.problem.as_ref()?)));
        let leaderless = || {
            let port = self.catalog.as_ref().map_or(0, |catalog| catalog.port);
            let has_leader = self.survey().has_leader();
            (!has_leader).then(|| format!("the voters have no leader; nodes must reach each other on TCP port {port}"))
        };
        let reason = self
            .failure(name)
            .or_else(|| self.held_back(name))
            .or_else(problem)
            .or_else(leaderless)
            .or_else(|| self.survey().table().unassigned.remove(name));
        let message =
            format!("service {name} is not running: {}", reason.as_deref().unwrap_or("it was not ready in time"));
        Failure::new(
            message,
            format!("see `muster service explain {name}` and `muster service logs {name}`"),
            ExitStatus::FAILED,
        )
    }
}

/// Lists services with their nodes.
fn instances(all: &[(&str, &str)]) -> String {
    all.iter().map(|(name, node)| format!("{name} on {node}")).collect::<Vec<_>>().join(", ")
}

/// The pauses between rounds of questions to the nodes.
struct Waiting {
    begun: Instant,
    limit: Duration,
    pauses: Backoff,
    told: BTreeSet<String>,
}

impl Waiting {
    fn new(limit_ms: u64) -> Self {
        let pauses = Backoff::from_millis(10, 250);
        Self { begun: Instant::now(), limit: Duration::from_millis(limit_ms), pauses, told: BTreeSet::new() }
    }

    fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Asks the nodes again. Returns false if the time is over.
    async fn pause(&mut self, client: &mut ServiceClient<'_>, reason: &str) -> bool {
        if self.begun.elapsed() >= Duration::from_secs(1) && !reason.is_empty() && self.told.insert(reason.to_owned()) {
            client.context.reporter.notice(reason);
        }
        self.pauses.wait().await;
        client.ask_again().await;
        self.begun.elapsed() < self.limit
    }
}
