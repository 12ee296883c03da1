//! Observes a cluster, and judges whether it is in order.

use std::collections::BTreeMap;

use muster_api::{Condition, StatusDocument};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::controller::own_key;
use muster_cluster::health::{self, Checks};
use muster_types::{NodeName, Phase};

pub struct ClusterStatus {
    pub document: StatusDocument,
    /// The existing host of each node that has one.
    pub hosts: BTreeMap<NodeName, String>,
    /// Whether its removal has begun.
    pub is_leaving: bool,
    pub status: ExitStatus,
}

pub async fn status(cluster: Option<&str>, context: &Context) -> Result<ClusterStatus, Failure> {
    let opened = context.open(cluster).await?;
    let record = opened.store.cluster(&opened.name).await?;
    let is_leaving = record.as_ref().is_some_and(|record| record.removing);
    // A team's controller checks log-ins only for `explain`, since they would double the time of the command.
    if let Some(hosts) = opened.providers.existing_hosts().filter(|_| !own_key::exists(&context.paths)) {
        hosts.check_logins();
    }

    let document = health::observe(&opened, Checks::RunIfSmall, context).await?;
    let ready = document.nodes.iter().filter(|node| node.phase == Phase::Ready).count();
    let status = match document.nodes.len() {
        _ if is_leaving => ExitStatus::FAILED,
        total if ready == total && !document.conditions.iter().any(Condition::is_outage) => ExitStatus::DONE,
        _ if ready > 0 => ExitStatus::PARTLY,
        _ => ExitStatus::FAILED,
    };
    Ok(ClusterStatus { document, hosts: opened.host_names().await?, is_leaving, status })
}
