//! Encodes the health of clusters for Prometheus.

use std::collections::BTreeMap;
use std::fmt;

use muster_api::{Condition, HealthState, StatusDocument};
use muster_cluster::state::health_record::unobservable;
use muster_types::ClusterName;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use crate::notify::outage::{self, Outage};

/// A cluster without a status cannot be observed.
pub(super) fn encode(
    encoder: &mut DescriptorEncoder<'_>,
    clusters: &[(&ClusterName, Option<&StatusDocument>)],
    outage: &Outage,
) -> fmt::Result {
    let unknown = vec![unobservable("")];
    let conditions = clusters.iter().flat_map(|(cluster, status)| {
        status.map_or(&unknown, |status| &status.conditions).iter().map(|condition| (cluster.as_str(), condition))
    });
    let of_database = outage.is_under_way().then(|| outage::condition(HealthState::Failed, ""));
    let conditions: Vec<(&str, &Condition)> = conditions.chain(of_database.iter().map(|it| ("", it))).collect();
    let mut family =
        encoder.encode_descriptor("health", "1 for the current state of each resource", None, MetricType::Gauge)?;
    for (cluster, Condition { kind, name, state, .. }) in &conditions {
        let name = label(name);
        let labels = [("cluster", *cluster), ("kind", kind.as_str()), ("name", &name), ("state", state.as_str())];
        family.encode_family(&labels)?.encode_gauge(&1_i64)?;
    }
    let help = "When a certificate or a cluster expires";
    let mut family = encoder.encode_descriptor("deadline_timestamp_seconds", help, None, MetricType::Gauge)?;
    for (cluster, Condition { kind, name, deadline, .. }) in &conditions {
        let (Some(deadline), name) = (deadline, label(name)) else { continue };
        let labels = [("cluster", *cluster), ("kind", kind.as_str()), ("name", &name)];
        family.encode_family(&labels)?.encode_gauge(&deadline.as_second())?;
    }
    let mut family =
        encoder.encode_descriptor("cluster_nodes", "Nodes of a cluster by their phase", None, MetricType::Gauge)?;
    for (cluster, status) in clusters {
        let mut counts: BTreeMap<&str, i64> = BTreeMap::new();
        for node in status.iter().flat_map(|status| &status.nodes) {
            *counts.entry(node.phase.as_str()).or_default() += 1;
        }
        for (phase, count) in counts {
            family.encode_family(&[("cluster", cluster.as_str()), ("phase", phase)])?.encode_gauge(&count)?;
        }
    }
    Ok(())
}

/// Names of volumes come from nodes, and the encoder does not escape them.
fn label(name: &str) -> String {
    name.replace(['"', '\\', '\n'], "_")
}
