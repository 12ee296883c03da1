//! Finds nodes that do not confirm the stop of a service, and tells the voters when they are off.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_provider::{MachineState, Tags};
use muster_types::{ClusterName, NodeName, fold_names};

use super::{ServiceClient, stored};
use crate::context::Context;
use crate::open::Opened;

/// Whether a service of the cluster has `fencing: power`.
pub fn is_used(cluster: &ClusterName, context: &Context) -> Result<bool, Failure> {
    Ok(stored(cluster, context)?.is_some_and(|catalog| catalog.services.values().any(|it| it.definition.power_fencing)))
}

/// Tells the voters which of these nodes the provider lists as stopped, and returns them.
pub(crate) async fn confirm_stopped(
    opened: &Opened,
    nodes: &BTreeSet<NodeName>,
    context: &Context,
) -> Result<BTreeSet<NodeName>, Failure> {
    let mut client = ServiceClient::change(opened, context).await?;
    let off = client.stopped_among(nodes).await?;
    if !client.survey().is_switched_off() {
        client.confirm_off(&off).await?;
    }
    Ok(off)
}

impl ServiceClient<'_> {
    /// The nodes that keep a majority from granting the lease of a service with `fencing: power`.
    pub fn nodes_to_fence(&self) -> BTreeSet<NodeName> {
        self.survey().nodes_to_fence().into_iter().filter_map(|node| NodeName::new(node).ok()).collect()
    }

    /// Tells the voters of nodes that were fenced while this client has locked the catalog, since nobody else can.
    pub(super) async fn confirm_fenced(&mut self) -> Result<(), Failure> {
        let suspects = self.nodes_to_fence();
        if suspects.is_empty() {
            return Ok(());
        }
        let off = self.stopped_among(&suspects).await?;
        if off.is_empty() {
            return Ok(());
        }

        // The client keeps the last answer of a node that has become silent.
        for node in &off {
            self.answers.remove(node.as_str());
        }
        self.confirm_off(&off).await
    }

    /// Those of the nodes that the provider lists as stopped.
    async fn stopped_among(&self, nodes: &BTreeSet<NodeName>) -> Result<BTreeSet<NodeName>, Failure> {
        let mut machines = self.opened.providers.list(&Tags::new()).await?;
        machines.retain(|machine| machine.state == MachineState::Stopped);
        let stopped =
            self.records.iter().filter(|it| machines.iter().any(|machine| it.machine.as_ref() == Some(&machine.id)));
        Ok(stopped.map(|record| record.name.clone()).filter(|name| nodes.contains(name)).collect())
    }

    /// Whether services keep running if these nodes are powered off.
    pub(crate) fn has_majority_without(&self, nodes: &BTreeSet<NodeName>) -> Result<bool, Failure> {
        // Fails without services, and if there is no majority now.
        self.draft()?;
        Ok(self.survey().has_majority_without(&nodes.iter().map(ToString::to_string).collect()))
    }

    /// Tells the voters that these nodes are off. They get no service until a command finds them running again.
    pub async fn confirm_off(&mut self, nodes: &BTreeSet<NodeName>) -> Result<(), Failure> {
        let alive: Vec<&str> =
            nodes.iter().map(NodeName::as_str).filter(|node| self.answers.contains_key(*node)).collect();
        if !alive.is_empty() {
            return Err(Failure::usage(
                format!("{} is not off: its agent answers", fold_names(alive)),
                "switch it off first",
            ));
        }
        let mut catalog = self.draft()?;
        for node in nodes {
            catalog.nodes.entry(node.to_string()).and_modify(|entry| entry.off = true);
        }
        self.publish_checked(catalog).await
    }
}
