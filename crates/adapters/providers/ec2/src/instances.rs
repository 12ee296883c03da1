//! Lists the instances of a cluster as machines.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_aws::Xml;
use muster_cloud::{CloudMachine, NAME_TAG, SCOPE_TAG, Source, TOKEN_TAG};
use muster_provider::{Machine, MachineState, Tags};
use muster_types::{ClientToken, MachineId, NodeName, Timestamp};
use parking_lot::Mutex;

use crate::Result;
use crate::notes::{UNSEEN_MACHINE, short};
use crate::query::tags_of;
use crate::region::Region;

/// On images that have the agent, and on their instances: its version.
pub(crate) const AGENT_TAG: &str = "muster.agent";
/// On spot instances.
pub(crate) const SPOT_TAG: &str = "muster.spot";
/// On instances whose settings have `cpu_credits`: its value.
pub(crate) const CREDITS_TAG: &str = "muster.cpu-credits";
/// On instances that were launched with encrypted volumes.
pub(crate) const ENCRYPTED_TAG: &str = "muster.encrypted";
/// The detail of a machine that cannot be started yet.
const STOPPING: &str = "it is still shutting down";

pub(crate) struct Instances {
    pub(crate) region: Arc<Region>,
    /// Terminated instances in the last listing, with the reason. EC2 lists them for an hour.
    pub(crate) ended: Mutex<HashMap<MachineId, String>>,
}

#[async_trait]
impl Source for Instances {
    async fn machines(&self) -> Result<Vec<CloudMachine>> {
        let region = &self.region;
        let instances = region.api.instances(region.own("DescribeInstances")).await?;
        if instances.is_empty() {
            region.check_account().await?;
        }
        let (mut machines, mut ended) = (Vec::new(), HashMap::new());
        for instance in &instances {
            // Some clouds ignore filters.
            let tags =
                Some(tags_of(instance)).filter(|tags| tags.get(SCOPE_TAG).is_some_and(|id| id == region.scope.id()));
            let Some(found) = tags.and_then(|tags| machine(instance, tags)) else { continue };
            // An earlier instance may have had the same token.
            let note = format!("{UNSEEN_MACHINE}{}", short(found.machine.token.as_str()));
            if !has_ended(instance) || region.notes.get(&note).as_deref() == Some(found.machine.id.as_str()) {
                region.notes.clear(&note);
            }
            if instance.text("instanceState/name") == "terminated" {
                ended.insert(found.machine.id, found.machine.detail.unwrap_or_else(|| "terminated".to_owned()));
            } else {
                machines.push(found);
            }
        }
        *self.ended.lock() = ended;
        Ok(machines)
    }

    fn ended(&self, id: &MachineId) -> Option<String> {
        self.ended.lock().get(id).cloned()
    }

    fn replica_lag(&self) -> Duration {
        Duration::from_secs(30)
    }
}

pub(crate) fn has_ended(instance: &Xml) -> bool {
    matches!(instance.text("instanceState/name"), "shutting-down" | "terminated")
}

/// `None` if it lacks the tags of a machine.
pub(crate) fn machine(instance: &Xml, tags: Tags) -> Option<CloudMachine> {
    let reason = Some(instance.text("stateReason/message")).filter(|reason| !reason.is_empty());
    let (state, detail) = match instance.text("instanceState/name") {
        "pending" => (MachineState::Creating, None),
        "running" => (MachineState::Running, None),
        "stopping" => (MachineState::Stopped, Some(STOPPING)),
        "stopped" => (MachineState::Stopped, reason),
        "shutting-down" | "terminated" => (MachineState::Removing, reason),
        unknown => (MachineState::Failed, Some(unknown)),
    };
    let machine = Machine {
        id: MachineId::new(instance.text("instanceId")),
        name: NodeName::new(tags.get(NAME_TAG)?.as_str()).ok()?,
        token: ClientToken::new(tags.get(TOKEN_TAG)?.as_str()),
        state,
        addresses: instance.text("privateIpAddress").parse().into_iter().collect(),
        created_at: instance.text("launchTime").parse().unwrap_or(Timestamp::UNIX_EPOCH),
        detail: detail.map(str::to_owned),
        diagnosis: None,
        size: None,
        tags,
    };
    Some(CloudMachine {
        public: instance.text("ipAddress").parse().ok(),
        is_stopping: instance.text("instanceState/name") == "stopping",
        brings_agent: machine.tags.contains_key(AGENT_TAG),
        machine,
    })
}
