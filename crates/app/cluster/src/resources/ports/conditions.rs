//! Compares the ports that providers forward with those of the applied file.

use std::time::Duration;

use muster_api::{Condition, HealthState, NodeStatus};
use muster_engine::{GROUP_TAG, Providers};
use muster_provider::Publication;
use muster_types::{Phase, ResourceKind};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The forwarded ports, or why they are unknown.
type OpenPorts = Result<Vec<u16>, String>;

pub(super) async fn open_ports(providers: &Providers) -> OpenPorts {
    let mut open = Vec::new();
    for provider in providers.each() {
        let Some(forwarding) = provider.capabilities().port_forwarding else { continue };
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, forwarding.published()).await;
        open.extend(answer.map_err(|_| "no answer in time")?.map_err(|error| error.message)?);
    }
    Ok(open)
}

pub(super) fn of_port(port: &Publication, open: &OpenPorts, nodes: &[NodeStatus]) -> Condition {
    let new = |state, cause: String| Condition::new(ResourceKind::Port, port.port.to_string(), state, cause);
    let group = port.tags.get(GROUP_TAG).map_or("", String::as_str);
    if !nodes.iter().any(|node| node.group.as_str() == group && node.phase == Phase::Ready) {
        return new(HealthState::Inactive, format!("no node of group {group} is ready"));
    }

    let target = format!("port {} of group {group}", port.target);
    match open {
        Ok(open) if open.contains(&port.port) => new(HealthState::Healthy, format!("it is forwarded to {target}")),
        Ok(_) => new(HealthState::Warning, format!("it is not forwarded to {target}")).with_remedy("run `muster up`"),
        Err(cause) => new(HealthState::Unknown, format!("the forwarded ports cannot be listed: {cause}"))
            .with_remedy("check the provider with `muster doctor`"),
    }
}

pub(super) fn of_unwanted_port(port: u16) -> Condition {
    let cause = "it is forwarded, but the current version does not publish it";
    Condition::new(ResourceKind::Port, port.to_string(), HealthState::Warning, cause)
        .with_remedy("unless a rollout is in progress, run `muster up` or `muster rollback`")
}
