//! Defines errors that abort a whole run. A failure of one node is a [`crate::run::fault::Fault`].

use muster_doc::Diagnostic;
use muster_plan::{Action, Plan, Verb};
use muster_provider::ProviderError;
use muster_store::{Lease, StoreError};
use muster_types::{ClusterName, NodeName, Timestamp, fold_names};

use crate::records::lineage::NewerOwner;

#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error("cannot {operation}")]
    Store {
        operation: &'static str,
        #[source]
        source: Box<StoreError>,
    },
    #[error("provider {provider} cannot {operation}")]
    Provider {
        provider: String,
        operation: &'static str,
        #[source]
        source: Box<ProviderError>,
    },
    #[error("cluster {} is being changed by process {} on {} ({}) since {}", lease.cluster, lease.holder.pid, lease.holder.host, lease.holder.command, lease.acquired_at.strftime("%Y-%m-%d %H:%M:%S UTC"))]
    Locked { lease: Box<Lease> },
    #[error("the lease of cluster {cluster} was lost: {reason}")]
    LeaseLost { cluster: ClusterName, reason: String },
    #[error("this state is an old copy, or another owner has taken the cluster over: {owner}")]
    Outlived { cluster: ClusterName, owner: NewerOwner },
    #[error("the clock of this machine is wrong: {now}")]
    Clock { now: Timestamp },
    #[error("this engine holds the lease of cluster {held} and cannot work on {asked}")]
    OtherCluster { held: ClusterName, asked: ClusterName },
    #[error("the removal of cluster {cluster} was started but has not finished")]
    BeingRemoved { cluster: ClusterName },
    #[error("provider {provider} of the cluster is not open")]
    ProviderNotOpen { provider: String },
    /// Two nodes on different providers, with the names of the providers, cannot work together.
    #[error("{node} cannot be connected with {other}: {reason}")]
    Unconnected { node: String, other: String, reason: String, hint: String },
    #[error("the cluster has changed since the plan was approved; a new plan would also {}", actions.join(", "))]
    PlanChanged { actions: Vec<String> },
    #[error("the plan would delete the machines of {}, which hold data", fold_names(nodes.iter().map(NodeName::as_str)))]
    Protected { nodes: Vec<NodeName> },
    #[error("{message}")]
    DataAtRisk { message: String, hint: String },
    #[error("{message}")]
    NodesRefuse { message: String, hint: String },
    #[error("{message}")]
    Unsupported { message: String, hint: String },
    #[error("the tunnel of {node} does not work: {reason}")]
    Tunnel { node: NodeName, reason: String, hint: String },
    #[error("the configuration of {node} cannot be rendered: {}", diagnostics.first().map(|d| d.message.as_str()).unwrap_or_default())]
    Render { node: NodeName, diagnostics: Vec<Diagnostic> },
    #[error("cannot write the bootstrap document of node {node}")]
    Bootstrap {
        node: NodeName,
        #[source]
        source: serde_json::Error,
    },
    #[error("cannot create an enrolment token for node {node}")]
    Token {
        node: NodeName,
        #[source]
        source: Box<muster_pki::PkiError>,
    },
    #[error("cannot load the cluster's credentials")]
    Identity {
        #[source]
        source: Box<muster_pki::PkiError>,
    },
    #[error("cannot set up connections with the cluster's credentials")]
    Credentials {
        #[source]
        source: Box<muster_transport::TransportError>,
    },
}

impl EngineError {
    /// The error for a plan that needs `--allow-destroy` for these nodes.
    pub fn protected(plan: &Plan, nodes: Vec<NodeName>) -> Self {
        let lines = plan.changes().iter().filter(|change| change.protected).filter_map(|change| {
            let node = change.node.as_ref().filter(|node| nodes.contains(node))?;
            Some(format!("{node}: {} {}: {}", change.kind, change.name, change.reason))
        });
        let lines: Vec<String> = lines.collect();
        if lines.is_empty() {
            return Self::Protected { nodes };
        }
        let restorable =
            plan.changes().iter().filter(|change| change.is_restorable).filter_map(|change| change.node.as_ref());
        let restorable = fold_names(restorable.filter(|node| nodes.contains(node)).map(NodeName::as_str));
        let way_around = way_around(plan, &nodes);
        let nodes = fold_names(nodes.iter().map(NodeName::as_str));
        let condition = if restorable.is_empty() {
            "if you have a backup or do not need it".to_owned()
        } else {
            format!("run `muster up --restore {restorable}`; only to go on without the data")
        };
        Self::DataAtRisk {
            message: format!("data on {nodes} could be lost, so nothing was changed:\n  {}", lines.join("\n  ")),
            hint: format!("{condition}, add `--allow-destroy={nodes}`{way_around}"),
        }
    }

    /// What the user can do about it.
    pub fn hint(&self) -> String {
        match self {
            Self::Store { source, .. } if matches!(**source, StoreError::InUse { .. }) => StoreError::IN_USE_HINT.to_owned(),
            Self::Store { source, .. } if matches!(**source, StoreError::Newer { .. }) => {
                "use the version of muster that wrote the state, or a newer one".to_owned()
            }
            Self::Store { source, .. } => {
                let of_folder = "check that the state folder exists, is writable and not full, then run the command again";
                source.hint().unwrap_or(of_folder).to_owned()
            }
            Self::Provider { source, .. } if !source.hint.is_empty() => source.hint.clone(),
            Self::Provider { provider, .. } => format!("check that provider {provider} can be reached from this machine"),
            Self::Locked { lease } => {
                format!("wait until it finishes, as `--lock-timeout 10m` does, or stop process {} on {}", lease.holder.pid, lease.holder.host)
            }
            Self::LeaseLost { .. } => {
                "another process took over, or this one was suspended for too long; check `muster status`, then run the command again"
                    .to_owned()
            }
            Self::Outlived { cluster, .. } => {
                format!("run commands with the newer state, and share it with `muster state move`; or take the cluster over with `muster state adopt {cluster}`, and review `muster plan` with the current file")
            }
            Self::Clock { .. } => "set the clock, for example with `timedatectl set-ntp true`: certificates depend on it".to_owned(),
            Self::OtherCluster { .. } => "use one engine for each cluster".to_owned(),
            Self::BeingRemoved { cluster } => format!("finish it with `muster down {cluster}`, then run `up` again"),
            Self::ProviderNotOpen { .. } => {
                "run the command again: another command has added the provider to the cluster meanwhile".to_owned()
            }
            Self::Unconnected { hint, .. }
            | Self::DataAtRisk { hint, .. }
            | Self::NodesRefuse { hint, .. }
            | Self::Unsupported { hint, .. }
            | Self::Tunnel { hint, .. } => hint.clone(),
            Self::Protected { nodes } => format!(
                "their data would be lost; if you want that, add `--allow-destroy={}`",
                fold_names(nodes.iter().map(NodeName::as_str))
            ),
            Self::PlanChanged { .. } => "check the new plan and run the command again".to_owned(),
            Self::Render { diagnostics, .. } => diagnostics.first().map(|d| d.hint.clone()).unwrap_or_default(),
            Self::Bootstrap { .. } => "report this as a bug".to_owned(),
            Self::Token { source, .. } | Self::Identity { source } => source.hint().to_owned(),
            Self::Credentials { source } => source.hint().to_owned(),
        }
    }

    /// The exit code of the program, as in the table of `docs/reference/commands.md`.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Locked { .. } | Self::LeaseLost { .. } | Self::Outlived { .. } => 5,
            Self::Store { source, .. } if matches!(**source, StoreError::InUse { .. }) => 5,
            Self::Render { .. } | Self::Unconnected { .. } | Self::Unsupported { .. } => 65,
            Self::Protected { .. } | Self::DataAtRisk { .. } => 64,
            Self::Provider { source, .. } if source.is_temporary() => 69,
            _ => 1,
        }
    }

    /// For `map_err` on a call to a provider.
    pub(crate) fn provider(provider: &str, operation: &'static str) -> impl FnOnce(ProviderError) -> Self + use<> {
        let provider = provider.to_owned();
        move |source| Self::Provider { provider, operation, source: Box::new(source) }
    }

    pub(crate) fn store(operation: &'static str) -> impl FnOnce(StoreError) -> Self {
        move |source| match source {
            StoreError::Leased { lease } => Self::Locked { lease },
            StoreError::Fenced { cluster, held } => {
                Self::LeaseLost { cluster, reason: format!("generation {held} is no longer the newest") }
            }
            source => Self::Store { operation, source: Box::new(source) },
        }
    }
}

/// The end of a hint for a refusal because of these nodes. Empty if the plan changes no others.
pub(crate) fn way_around(plan: &Plan, nodes: &[NodeName]) -> String {
    let is_other = |action: &Action| action.verb != Verb::Keep && !action.follows && !nodes.contains(&action.node);
    if !plan.actions().iter().any(is_other) {
        return String::new();
    }
    let excluded: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    format!("; `muster up --limit '!{}'` changes only the other nodes", excluded.join("!"))
}

#[cfg(test)]
mod tests {
    use muster_plan::{ResourceChange, ResourceVerb};
    use muster_types::ResourceKind;

    use super::*;

    fn hint(changed: &[&str], with_lost_data: &[&str]) -> String {
        let names = |names: &[&str]| -> Vec<NodeName> { names.iter().map(|name| name.parse().unwrap()).collect() };
        let action = |node: &NodeName| Action::new(Verb::Remove, node, node.group(), String::new());
        let loss = |node: &NodeName| {
            ResourceChange::new(ResourceVerb::Remove, ResourceKind::Data, "homes", "it is gone")
                .destroying_data_of(node)
        };
        let plan = Plan::of_removal("lab".parse().unwrap(), String::new(), names(changed).iter().map(action).collect());
        EngineError::protected(&plan.with_changes(names(with_lost_data).iter().map(loss)), names(with_lost_data)).hint()
    }

    #[test]
    fn a_refusal_for_lost_data_says_how_to_change_the_other_nodes() {
        let all = ["db-1", "db-2", "web-1"];
        assert!(hint(&all, &["db-1"]).ends_with("; `muster up --limit '!db-1'` changes only the other nodes"));
        assert!(hint(&all, &["db-1", "db-2"]).contains("--limit '!db-1!db-2'"));
        assert!(hint(&["db-1"], &["db-1"]).ends_with("add `--allow-destroy=db-1`"));
    }
}
