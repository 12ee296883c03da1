//! Remembers an operation that reboots the controller's own host, so that the controller can finish it afterwards.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_types::{ClusterName, NodeName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{installation, own_key};
use crate::context::Context;

const NAME: &str = "restart.json";
const CLAIM: &str = "/var/lib/muster-host/claim.json";

/// A reboot of the controller's host by `muster node reboot` or `muster node update`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HostRestart {
    pub cluster: ClusterName,
    pub node: NodeName,
    pub is_update: bool,
    /// The id of the boot before it.
    pub boot_id: String,
    /// `None` until the node has been checked and put back into service.
    pub result: Option<RestartResult>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RestartResult {
    pub exit: u8,
    /// What the finishing command has printed with `--json`.
    pub document: String,
}

/// The node that this host is.
#[derive(Deserialize)]
pub struct Claim {
    cluster: String,
    node: NodeName,
}

impl HostRestart {
    pub fn read(context: &Context) -> Result<Option<Self>, Failure> {
        Ok(installation::documents(context).json(NAME)?)
    }

    pub fn write(&self, context: &Context) -> Result<(), Failure> {
        Ok(installation::documents(context).put_json(NAME, self)?)
    }

    pub fn remove(context: &Context) -> Result<(), Failure> {
        Ok(installation::documents(context).remove(NAME)?)
    }

    /// The arguments of the command that finishes it.
    pub fn finishing_command(&self) -> Vec<String> {
        let verb = if self.is_update { "update" } else { "start" };
        let node = format!("{}:{}", self.cluster, self.node);
        ["node", verb, &node, "--yes", "--json"].map(str::to_owned).to_vec()
    }
}

/// Which of these nodes is the host of the controller, if this process runs there. Forgets an earlier restart.
pub(crate) fn own_node(
    cluster: &ClusterName,
    nodes: &BTreeSet<NodeName>,
    context: &Context,
) -> Result<Option<NodeName>, Failure> {
    if !own_key::exists(&context.paths) {
        return Ok(None);
    }
    if HostRestart::read(context)?.is_some_and(|restart| restart.result.is_some()) {
        HostRestart::remove(context)?;
    }
    let claim = own_claim()?.filter(|claim| claim.cluster == cluster.as_str() && nodes.contains(&claim.node));
    Ok(claim.map(|claim| claim.node))
}

pub fn own_claim() -> Result<Option<Claim>, Failure> {
    match fs_err::read(CLAIM) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        text => Ok(Some(serde_json::from_slice(&text?).map_err(anyhow::Error::from)?)),
    }
}
