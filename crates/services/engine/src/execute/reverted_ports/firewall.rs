//! Removes the rules for the ports that a reverted edit has added to a host.

use std::collections::BTreeSet;

use crate::EngineConfig;
use crate::compile::DesiredNode;
use crate::inspect::foreign_data::host_of;
use crate::resources::firewall::observe::{LATE, ports, read};

/// Rules that admit new nodes to the former ports stay, as these nodes do.
pub(crate) async fn close_added_ports(
    config: &EngineConfig,
    former: &DesiredNode,
    reverted: &DesiredNode,
) -> Result<(), String> {
    let Some((hosts, host)) = config.providers.existing_hosts().zip(host_of(reverted)) else { return Ok(()) };
    let ports_of = |node| ports(node, true).collect::<BTreeSet<_>>();
    let added = &ports_of(reverted) - &ports_of(former);
    if added.is_empty() || !hosts.opens_firewall(host) {
        return Ok(());
    }

    let limit = config.limits.provider_call;
    let mut rules = read(hosts, host, limit).await.map_err(|cause| cause.to_string())?.own;
    rules.retain(|rule| added.contains(&(rule.protocol, rule.port)));
    if rules.is_empty() {
        return Ok(());
    }
    let removed = tokio::time::timeout(limit, hosts.remove_firewall_rules(host, &rules)).await;
    removed.map_err(|_| LATE)?.map_err(|error| error.to_string())
}
