//! Reads the claim: a file on a host that says which cluster it belongs to. It is created atomically, so a host has one cluster.

use muster_provider::Tags;
use muster_ssh::Target;
use muster_types::{ClientToken, MachineId, NodeName, Timestamp};
use serde::{Deserialize, Serialize};

use crate::record::Record;

/// Shell functions for scripts that use claims.
pub(crate) const FUNCTIONS: &str = concat!(include_str!("claim.sh"), include_str!("firewall.sh"));

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// The user and machine that created the cluster, for messages.
    pub(crate) owner: String,
    pub(crate) cluster: String,
    pub(crate) node: NodeName,
    pub(crate) token: ClientToken,
    pub(crate) tags: Tags,
    pub(crate) since: Timestamp,
    /// The id of the machine, if it was recorded.
    #[serde(default)]
    pub(crate) id: Option<MachineId>,
    /// The tokens of the owners from whom it was taken over.
    #[serde(default)]
    pub(crate) previous: Vec<ClientToken>,
    /// The address of the controller that manages the cluster, from a file of its own.
    #[serde(skip)]
    pub(crate) controller: Option<String>,
}

impl Claim {
    /// Whether it is the claim of this record, or the one that replaced it after a restored state was copied. The tags
    /// tell clusters of the same name apart.
    pub(crate) fn is_of(&self, record: &Record) -> bool {
        let is_successor = record.is_machine()
            && record.address.is_some()
            && self.node == record.name
            && !self.tags.is_empty()
            && self.tags == record.tags
            && self.since > record.created_at
            && !self.previous.contains(&record.token);
        self.token == record.token || is_successor
    }

    /// The message for another cluster that wants the host.
    pub(crate) fn conflict(&self) -> String {
        format!("already {} of cluster {}, owned by {}, since {}", self.node, self.cluster, self.owner, self.since)
    }

    /// The hint for it.
    pub(crate) fn hint(&self) -> String {
        let Some(server) = &self.controller else { return CLAIMED_HINT.to_owned() };
        format!(
            "a controller manages that cluster: run `muster context add {} --server {server}`; if the controller is lost, run \
             `muster state restore BACKUP`",
            self.cluster
        )
    }
}

/// The hint for a host that another cluster has claimed.
pub(crate) const CLAIMED_HINT: &str = "to share a colleague's cluster, let them run `muster state move ssh://HOST`; if it is yours and its state was lost, run `muster state adopt --file FILE`; otherwise remove the host from that \
     cluster, or if that no longer exists, run `sudo sh /var/lib/muster-host/remove` on the host";

/// The state of a host.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Found {
    pub(crate) claim: Option<Claim>,
    pub(crate) runs: bool,
    pub(crate) is_installed: bool,
}

/// Parses the output of the shell function `look`: the agent's state, and the controller and the claim if there are any.
pub(crate) fn parse(text: &str) -> Option<Found> {
    let (first, rest) = text.split_once('\n')?;
    let (runs, is_installed) = match first {
        "runs" => (true, true),
        "stands" => (false, true),
        "none" => (false, false),
        _ => return None,
    };
    let (controller, rest) = match rest.strip_prefix("controller ").and_then(|rest| rest.split_once('\n')) {
        Some((server, rest)) => (server.parse::<Target>().ok().map(|host| format!("ssh://{host}")), rest),
        None => (None, rest),
    };
    let claim =
        if rest.trim().is_empty() { None } else { Some(Claim { controller, ..serde_json::from_str(rest).ok()? }) };
    Some(Found { claim, runs, is_installed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_hosts_say_is_read() {
        assert_eq!(parse("none\n"), Some(Found { claim: None, runs: false, is_installed: false }));
        let claim = Claim {
            owner: "anna@desk".to_owned(),
            cluster: "lab".to_owned(),
            node: NodeName::new("web-1").unwrap(),
            token: ClientToken::new("t"),
            tags: Tags::new(),
            id: None,
            previous: Vec::new(),
            controller: None,
            since: "2026-12-20T20:00:00Z".parse().unwrap(),
        };
        let text = format!("runs\n{}\n", serde_json::to_string(&claim).unwrap());
        assert_eq!(parse(&text).unwrap().claim, Some(claim));
        assert_eq!(parse("runs\n{"), None);
    }
}
