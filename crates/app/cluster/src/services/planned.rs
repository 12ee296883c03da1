//! Moves services and voters off nodes before planned work on them, and lets services return afterwards.

use std::collections::BTreeSet;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::{AgentUpgrade, EngineError, Refused, Rounds};
use muster_failover::operator::Departure;
use muster_failover::{Catalog, PROTOCOL};
use muster_plan::{Batch, ResourceChange, ResourceVerb, Risk};
use muster_types::{NodeName, ResourceKind};
use tokio::sync::Mutex;

use super::{ServiceClient, warn};
use crate::context::Context;
use crate::open::Opened;

/// What happens to the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Absence {
    /// They keep voting.
    Drain,
    /// They or their agents are stopped or restarted.
    Downtime,
    Removal,
}

/// The services of a cluster during one operation on its nodes.
pub(crate) struct PlannedWork<'a> {
    opened: &'a Opened,
    context: &'a Context,
    /// Services that were running, and had no other node.
    interrupted: Mutex<BTreeSet<String>>,
}

impl<'a> PlannedWork<'a> {
    pub(crate) fn new(opened: &'a Opened, context: &'a Context) -> Self {
        Self { opened, context, interrupted: Mutex::default() }
    }

    /// The entries for the services that stop while the agents of these nodes are upgraded, and why one must not, if so.
    pub(crate) async fn interruptions(
        &self,
        upgrades: &[AgentUpgrade],
    ) -> Result<(Vec<ResourceChange>, Option<EngineError>), Failure> {
        let (mut entries, mut hazard) = (Vec::new(), None);
        if upgrades.is_empty() || !super::exist(&self.opened.name, self.context) {
            return Ok((entries, hazard));
        }

        let client = ServiceClient::look(self.opened, None, self.context).await?;
        let table = client.survey().table();
        for (name, found) in &table.assigned {
            if !upgrades.iter().any(|upgrade| upgrade.node.as_str() == found.node) {
                continue;
            }
            if let Err(Failure::Error { error, hint, .. }) = client.refuse_in_maintenance(name) {
                hazard = Some(EngineError::NodesRefuse { message: error.to_string(), hint });
            }
            let others = client.draft_without(&[found.node.clone()].into());
            let moves = others.is_ok_and(|catalog| client.survey().has_node(&catalog, &table, name));
            let reason = format!("for the upgrade of the agent, it {}", interruption(&found.node, moves));
            let entry = ResourceChange::new(ResourceVerb::Update, ResourceKind::Service, name, reason);
            entries.push(entry.with_risk(Risk::INTERRUPTS_WORK));
        }
        Ok((entries, hazard))
    }

    /// Splits nodes into batches, and names the interruptions. Nodes without services come first, so that services move once.
    pub(crate) async fn batches(
        &self,
        nodes: &BTreeSet<NodeName>,
        batch: Batch,
    ) -> Result<Vec<Vec<NodeName>>, Failure> {
        let client = ServiceClient::look(self.opened, None, self.context).await?;
        let table = client.survey().table();
        for (name, found) in &table.assigned {
            if nodes.iter().any(|node| node.as_str() == found.node) {
                client.refuse_in_maintenance(name)?;
                self.context
                    .reporter
                    .notice(&format!("service {name} will be interrupted before {} restarts", found.node));
            }
        }
        let mut ordered: Vec<NodeName> = nodes.iter().cloned().collect();
        ordered.sort_by_key(|node| table.assigned.values().filter(|found| found.node == node.as_str()).count());
        Ok(ordered.chunks(batch.of(client.records.len())).map(<[_]>::to_vec).collect())
    }

    /// Returns when nothing depends on these nodes. Those of an earlier call are put back into service first.
    pub(crate) async fn vacate(&self, nodes: &[NodeName], absence: Absence) -> Result<(), Failure> {
        let mut client = ServiceClient::change(self.opened, self.context).await?;
        // Nothing runs without a majority, and the work may be its repair.
        if absence != Absence::Drain && !warn(client.require_majority(), self.context) {
            return Ok(());
        }
        let (nodes, mut interrupted) = (nodes.iter().map(ToString::to_string).collect(), self.interrupted.lock().await);
        if !interrupted.is_empty() {
            client.publish_checked(client.draft_without(&BTreeSet::new())?).await?;
            client.wait_until_running(&std::mem::take(&mut *interrupted), &BTreeSet::new()).await?;
        }
        *interrupted = Box::pin(client.evacuate(&nodes, absence)).await?;
        Ok(())
    }

    /// Calls `vacate`, and puts the nodes back into service if that fails.
    pub(crate) async fn vacate_or_cancel(&self, nodes: &[NodeName], absence: Absence) -> Result<(), Failure> {
        if nodes.is_empty() {
            return Ok(());
        }
        let result = Box::pin(self.vacate(nodes, absence)).await;
        if result.is_err() {
            Box::pin(self.cancel()).await;
        }
        result
    }

    async fn cancel(&self) {
        let work = async {
            let mut client = ServiceClient::change(self.opened, self.context).await?;
            let Ok(catalog) = client.draft_without(&BTreeSet::new()) else { return Ok(()) };
            client.publish_checked(catalog).await
        };
        warn(Box::pin(work).await, self.context);
    }

    /// Waits for the services that had no other node. Returns whether they run again.
    pub(crate) async fn finish(&self) -> bool {
        let interrupted = self.interrupted.lock().await;
        let waiting = async {
            let mut client = ServiceClient::change_all(self.opened, self.context).await?;
            client.wait_until_running(&interrupted, &BTreeSet::new()).await
        };
        interrupted.is_empty() || warn(Box::pin(waiting).await, self.context)
    }
}

#[async_trait]
impl Rounds for PlannedWork<'_> {
    async fn prepare(&self, nodes: &[NodeName]) -> Result<(), Refused> {
        self.vacate(nodes, Absence::Downtime).await.map_err(|failure| Refused {
            reason: format!("it was not restarted: {}", failure.message()),
            hint: "see `muster service status`; repair or stop the service, then run the command again".to_owned(),
        })
    }
}

impl ServiceClient<'_> {
    /// A draft in which these nodes are drained, besides those that a user has drained.
    pub(super) fn draft_without(&self, nodes: &BTreeSet<String>) -> Result<Catalog, Failure> {
        Ok(self.survey().vacating(self.draft()?, nodes))
    }

    /// Returns the running services that had to stop.
    async fn evacuate(&mut self, nodes: &BTreeSet<String>, absence: Absence) -> Result<BTreeSet<String>, Failure> {
        if let Some((node, _)) = self.answers.iter().find(|(_, answer)| answer.protocol != PROTOCOL) {
            let message =
                format!("services cannot be moved safely, since the agent of {node} has another protocol for them");
            let hint = "stop them with `muster service stop`, and run `muster upgrade --no-drain`";
            return Err(Failure::new(message, hint, ExitStatus::FAILED));
        }
        let evacuation = self.survey().evacuation(&self.draft_without(nodes)?, nodes);
        for Departure { service, node, moves, .. } in &evacuation.departures {
            self.refuse_in_maintenance(service)?;
            self.context.reporter.notice(&format!("service {service} {}", interruption(node, *moves)));
        }

        if absence != Absence::Drain {
            self.keep_majority_without(nodes).await?;
            self.wait_for_voters(nodes).await;
        }
        self.pause(evacuation.paused_first()).await?;
        self.publish_checked(self.draft_without(nodes)?).await?;
        self.wait_until_stopped(if absence == Absence::Drain { None } else { Some(nodes) }).await?;
        let started = self.wait_until_running(&evacuation.restarting(), &BTreeSet::new()).await;
        if absence != Absence::Drain && evacuation.moves_single_service() {
            started.map_err(|failure| {
                let hint = "it returns to its node; see `muster service logs`, then repair it or stop it with `muster service stop`";
                Failure::new(failure.message(), hint, ExitStatus::FAILED)
            })?;
        } else {
            warn(started, self.context);
        }
        if absence == Absence::Removal {
            // Existing hosts get their units back.
            let mut catalog = self.draft()?;
            catalog.services.values_mut().for_each(|service| service.allowed.retain(|node| !nodes.contains(node)));
            self.publish_checked(catalog).await?;
        }
        Ok(evacuation.interrupted())
    }

    /// Stops services for a step of this command, each after those of them that need it.
    pub(super) async fn pause(&mut self, mut names: BTreeSet<String>) -> Result<(), Failure> {
        loop {
            let mut catalog = self.draft()?;
            let next = catalog.pause_unneeded(&names);
            if next.is_empty() {
                return Ok(());
            }
            self.publish_checked(catalog).await?;
            self.wait_until_stopped(None).await?;
            names = &names - &next;
        }
    }
}

/// What happens to a service when its node leaves, as the end of a sentence.
pub(super) fn interruption(node: &str, moves: bool) -> String {
    if moves {
        format!("stops on {node} and starts on another node")
    } else {
        format!("stops on {node}; no other node can run it now")
    }
}
