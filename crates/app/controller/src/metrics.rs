//! Metrics of clusters for Prometheus.

use std::collections::BTreeMap;

use muster_plan::healing::RepairAction;
use muster_server::Controller;
use muster_store::NodeRecord;
use muster_types::{ClusterName, Phase};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

type Labels = [(&'static str, String); 2];

const PHASES: [Phase; 11] = [
    Phase::Planned,
    Phase::Creating,
    Phase::Booting,
    Phase::Joining,
    Phase::Configuring,
    Phase::Checking,
    Phase::Ready,
    Phase::Failed,
    Phase::Stopped,
    Phase::Draining,
    Phase::Removing,
];

/// Clones share their counters.
#[derive(Debug, Clone, Default)]
pub(super) struct Figures {
    nodes: Family<Labels, Gauge>,
    helps: Family<Labels, Counter>,
}

impl Figures {
    pub(super) fn register(controller: &mut Controller) -> Self {
        let figures = Self::default();
        let registry = controller.metrics();
        registry.register("cluster_nodes", "Nodes of a cluster by their phase", figures.nodes.clone());
        registry.register("heals", "Failed nodes that were started, rebooted or replaced", figures.helps.clone());
        figures
    }

    pub(super) fn nodes(&self, cluster: &ClusterName, nodes: &[NodeRecord]) {
        let mut counts: BTreeMap<Phase, i64> = BTreeMap::new();
        for node in nodes {
            *counts.entry(node.phase).or_default() += 1;
        }
        for phase in PHASES {
            let labels = [("cluster", cluster.to_string()), ("phase", phase.to_string())];
            match counts.get(&phase) {
                Some(count) => drop(self.nodes.get_or_create(&labels).set(*count)),
                None => drop(self.nodes.remove(&labels)),
            }
        }
    }

    pub(super) fn helped(&self, cluster: &ClusterName, help: RepairAction) {
        let how = match help {
            RepairAction::Mend => "mend",
            RepairAction::Reboot => "reboot",
            RepairAction::Replace => "replace",
        };
        self.helps.get_or_create(&[("cluster", cluster.to_string()), ("help", how.to_owned())]).inc();
    }
}
