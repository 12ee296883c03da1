//! Compares the firewall of a host with the rules that its node needs.

use muster_api::{Condition, HealthState};
use muster_types::ResourceKind;

use super::observe::{Peers, read};
use crate::compile::DesiredNode;
use crate::inspect::foreign_data::host_of;
use crate::resources::resource::HealthInputs;

/// `None` unless the file lets Muster change the firewall.
pub(super) async fn of_host(inputs: HealthInputs<'_>, node: &DesiredNode, peers: &Peers<'_>) -> Option<Condition> {
    let hosts = inputs.config.providers.existing_hosts()?;
    let host = host_of(node).filter(|host| hosts.opens_firewall(host))?;
    let new = |state, cause: &str| Condition::new(ResourceKind::Firewall, node.name.as_str(), state, cause);

    // A log-in to a host that is down would delay the status.
    if !matches!(inputs.replies.get(&node.name), Some(Ok(_))) {
        let state = inputs.state_of(&node.name)?.min(HealthState::Unknown);
        return Some(
            new(state, "its node does not answer").with_remedy(format!("`muster explain {}` shows why", node.name)),
        );
    }
    let firewall = match read(hosts, host, inputs.config.limits.firewall).await {
        Ok(firewall) => firewall,
        // This is no outage: the node answers, and its host may only need a password for sudo.
        Err(cause) => {
            let condition = new(HealthState::Warning, &format!("its rules are unknown: {cause}"));
            return Some(
                condition
                    .with_remedy("`muster plan` waits longer for them; if sudo needs a password, set `sudo_password`"),
            );
        }
    };
    let Some(program) = &firewall.program else {
        return Some(new(HealthState::Healthy, "neither ufw nor firewalld is active"));
    };

    let needed = peers.rules(node, &firewall);
    let denied = &needed & &firewall.denied;
    let missing = &needed - &firewall.present;
    let unused = &firewall.own - &needed;
    let differs =
        |verb: &str, rules| new(inputs.state_of_difference(), &format!("{program} {verb} {}", peers.traffic(rules)));
    Some(if !denied.is_empty() {
        differs("denies", &denied).with_remedy("delete the rules that deny this, then run `muster up`")
    } else if !missing.is_empty() {
        differs("has no rule for", &missing).with_remedy("run `muster up`")
    } else if !unused.is_empty() && peers.is_complete {
        differs("still allows", &unused).with_remedy("run `muster up`")
    } else {
        new(HealthState::Healthy, &format!("{program} admits the other nodes"))
    })
}
