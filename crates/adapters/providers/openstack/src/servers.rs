//! Reads servers from Nova, and translates them to machines.

use std::collections::BTreeMap;

use muster_cloud::{CloudMachine, NAME_TAG, SCOPE_TAG, TOKEN_TAG};
use muster_provider::{Machine, MachineState, Tags};
use muster_types::{ClientToken, MachineId};
use serde::Deserialize;

use crate::api::{Api, ApiError, Service, timestamp, unless};

/// The tag of all our servers, for `sweep`.
pub(crate) const MUSTER_TAG: &str = "muster";
/// Keys of the metadata. Addresses are stored there because Nova reports them late, and in no order.
pub(crate) const ADDRESS_KEY: &str = "muster.address";
pub(crate) const FLOATING_IP_KEY: &str = "muster.floating-ip";
pub(crate) const PORT_KEY: &str = "muster.port";
pub(crate) const VOLUME_KEY: &str = "muster.volume";

const TAG_CHARS_MAX: usize = 60;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Server {
    pub(crate) id: String,
    pub(crate) status: String,
    #[serde(rename = "OS-EXT-STS:task_state")]
    pub(crate) task: Option<String>,
    #[serde(rename = "OS-SRV-USG:launched_at")]
    pub(crate) launched_at: Option<String>,
    #[serde(rename = "OS-EXT-AZ:availability_zone")]
    pub(crate) zone: serde_json::Value,
    #[serde(rename = "os-extended-volumes:volumes_attached")]
    pub(crate) volumes: Vec<serde_json::Value>,
    pub(crate) metadata: Tags,
    pub(crate) flavor: Usage,
    pub(crate) locked: bool,
    pub(crate) created: String,
    pub(crate) addresses: BTreeMap<String, Vec<Address>>,
    pub(crate) fault: Option<Fault>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Usage {
    pub(crate) vcpus: u64,
    pub(crate) ram: u64,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Address {
    addr: String,
    #[serde(rename = "OS-EXT-IPS:type", default)]
    kind: String,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Fault {
    message: String,
}

impl Server {
    /// A value of its metadata.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.metadata.get(key).map(String::as_str)
    }

    pub(crate) fn is_deleted(&self) -> bool {
        matches!(self.status.as_str(), "DELETED" | "SOFT_DELETED")
    }

    pub(crate) fn state(&self) -> MachineState {
        match (self.status.as_str(), self.task.as_deref()) {
            (_, Some("deleting" | "soft-deleting")) => MachineState::Removing,
            ("BUILD", _) => MachineState::Creating,
            ("SHUTOFF" | "SHELVED" | "SHELVED_OFFLOADED", _) => MachineState::Stopped,
            ("PAUSED" | "SUSPENDED", _) => MachineState::Paused,
            ("ERROR" | "RESCUE" | "UNKNOWN", _) => MachineState::Failed,
            // Also reboots, migrations, and states of later versions: the agent shows whether the node works.
            _ => MachineState::Running,
        }
    }

    /// Its state in Nova's words.
    pub(crate) fn describe(&self) -> String {
        let fault = self.fault.as_ref().map(|fault| fault.message.trim()).filter(|_| self.status == "ERROR");
        let detail = fault.or(self.task.as_deref()).map(|detail| format!(" ({detail})")).unwrap_or_default();
        format!("Nova reports {}{detail}", self.status)
    }

    /// `None` if it lacks our metadata.
    pub(crate) fn machine(&self) -> Option<CloudMachine> {
        let floating = self.addresses.values().flatten().find(|address| address.kind == "floating");
        let public = floating.map(|address| address.addr.as_str()).or(self.get(FLOATING_IP_KEY));
        let mut tags = self.metadata.clone();
        for key in [ADDRESS_KEY, FLOATING_IP_KEY, PORT_KEY, VOLUME_KEY, SCOPE_TAG, TOKEN_TAG, NAME_TAG] {
            tags.remove(key);
        }
        let machine = Machine {
            id: MachineId::new(&self.id),
            name: self.get(NAME_TAG)?.parse().ok()?,
            token: ClientToken::new(self.get(TOKEN_TAG)?),
            tags,
            state: self.state(),
            addresses: self.get(ADDRESS_KEY).and_then(|address| address.parse().ok()).into_iter().collect(),
            created_at: timestamp(&self.created).unwrap_or_default(),
            detail: (!matches!(self.status.as_str(), "ACTIVE" | "SHUTOFF")).then(|| self.describe()),
            diagnosis: None,
            size: None,
        };
        Some(CloudMachine {
            machine,
            public: public.and_then(|address| address.parse().ok()),
            brings_agent: false,
            is_stopping: false,
        })
    }
}

/// A tag by which a value of the metadata can be searched. Long values keep their end, which is the random part.
pub(crate) fn tag(key: &str, value: &str) -> String {
    let excess = (key.len() + 1 + value.chars().count()).saturating_sub(TAG_CHARS_MAX);
    format!("{key}={}", value.chars().skip(excess).collect::<String>().replace([',', '/'], "-"))
}

pub(crate) async fn with_tag(api: &Api, tag: &str) -> Result<Vec<Server>, ApiError> {
    let call = api.call(Service::Nova, "list servers", &["servers", "detail"]).query("tags", tag);
    Ok(call.list::<Server>("servers").await?.into_iter().filter(|server| !server.is_deleted()).collect())
}

pub(crate) async fn with_metadata(api: &Api, key: &str, value: &str) -> Result<Vec<Server>, ApiError> {
    Ok(with_tag(api, &tag(key, value)).await?.into_iter().filter(|server| server.get(key) == Some(value)).collect())
}

/// Unlike lists, this also returns a server that is soft-deleted.
pub(crate) async fn get(api: &Api, id: &str) -> Result<Option<Server>, ApiError> {
    let server = api.call(Service::Nova, "read the server", &["servers", id]).read::<Server>("server").await;
    Ok(unless(&[404], server)?.filter(|server| server.status != "DELETED"))
}
