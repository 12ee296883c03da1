//! Lists the names and addresses of nodes, and adds them to this machine's `/etc/hosts`.

use std::fmt::Write as _;
use std::time::Duration;

use muster_api::AGENT_PORT;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::hosts::hosts_file::{self, FILE};
use muster_store::NodeRecord;
use muster_types::ClusterName;
use tokio::net::TcpStream;

/// How long to wait for a node before it is reported as unreachable from here.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Replaces the cluster's section of `/etc/hosts`.
pub fn write(cluster: &ClusterName, nodes: &[NodeRecord]) -> Result<(), Failure> {
    hosts_file::keep(cluster, &lines(cluster, nodes)).map_err(unwritable)
}

/// Removes the cluster's section. The cluster need not exist any more.
pub fn forget(cluster: &ClusterName) -> Result<(), Failure> {
    hosts_file::forget(cluster).map_err(unwritable)
}

/// The lines for `/etc/hosts`. The name with the cluster comes first, because several clusters may have a `web-1`.
pub fn lines(cluster: &ClusterName, nodes: &[NodeRecord]) -> String {
    let mut text = String::new();
    for node in nodes {
        if let Some(address) = node.addresses.first() {
            writeln!(text, "{address} {name}.{cluster} {name}", name = node.name)
                .expect("writing to a String cannot fail");
        }
    }
    text
}

/// Whether this machine reaches the first node that has an address; true if none has one.
pub async fn are_reachable(nodes: &[NodeRecord]) -> bool {
    let Some(address) = nodes.iter().find_map(|node| node.addresses.first()) else { return true };
    let call = TcpStream::connect((*address, AGENT_PORT));
    matches!(tokio::time::timeout(ANSWER_TIMEOUT, call).await, Ok(Ok(_)))
}

fn unwritable(error: std::io::Error) -> Failure {
    let status = match error.kind() {
        std::io::ErrorKind::PermissionDenied => ExitStatus::NO_PERMISSION,
        _ => ExitStatus::FAILED,
    };
    Failure::new(error, format!("`muster node addresses | sudo tee -a {FILE}` adds the current names"), status)
}
