//! Stores which hosts belong to a cluster, in one document per host, so that processes do not overwrite each other's
//! changes.

use std::io;
use std::net::IpAddr;

use muster_provider::{Documents, Machine, MachineState, Tags};
use muster_ssh::Target;
use muster_types::{ClientToken, MachineId, NodeName, Timestamp};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) target: Target,
    /// The id from before `target` was changed.
    #[serde(default)]
    pub(crate) first_id: Option<MachineId>,
    pub(crate) name: NodeName,
    pub(crate) token: ClientToken,
    pub(crate) tags: Tags,
    pub(crate) created_at: Timestamp,
    /// The host's own address; `None` until the host is claimed.
    pub(crate) address: Option<IpAddr>,
    /// Whether to keep overwritten files as they are when the node is removed.
    #[serde(default)]
    pub(crate) keep_files: bool,
    #[serde(default)]
    pub(crate) role: Role,
    /// How its agent was reached without a log-in to the host, if that is possible.
    #[serde(default)]
    pub(crate) route: Option<Route>,
}

/// Why the cluster holds a host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    #[default]
    Node,
    /// Its node is being removed.
    Leaving,
    Spare,
    /// It was offline when its node was removed, and has yet to be restored.
    Abandoned,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Route {
    /// At this address, which with NAT differs from the host's own.
    Direct(IpAddr),
    Jump(Target),
}

impl Record {
    /// Always the same for the same request.
    pub(crate) fn id(&self) -> MachineId {
        if let Some(id) = &self.first_id {
            return id.clone();
        }
        let plain = |letter: char| if letter.is_ascii_alphanumeric() || ".-_".contains(letter) { letter } else { '_' };
        let host: String = self.target.host.chars().map(plain).collect();
        let digest = Sha256::digest(format!("{}\n{}", self.target, self.token.as_str()));
        let mark = hex::encode(&digest[..4]);
        MachineId::new(format!("{host}-{mark}"))
    }

    /// Whether the provider lists it.
    pub(crate) fn is_machine(&self) -> bool {
        matches!(self.role, Role::Node | Role::Leaving)
    }

    /// Whether this is the same host, whatever the account.
    pub(crate) fn is_at(&self, target: &Target) -> bool {
        self.target.host == target.host && self.target.port == target.port
    }

    pub(crate) fn machine(&self, state: MachineState, detail: Option<String>) -> Machine {
        Machine {
            id: self.id(),
            name: self.name.clone(),
            token: self.token.clone(),
            tags: self.tags.clone(),
            state,
            addresses: self.address.into_iter().collect(),
            created_at: self.created_at,
            detail,
            size: None,
        }
    }
}

/// All records of a cluster.
#[derive(Debug, Clone)]
pub(crate) struct Records(pub(crate) Documents);

impl Records {
    pub(crate) fn write(&self, record: &Record) -> io::Result<()> {
        Ok(self.0.put_json(&name(&record.id()), record)?)
    }

    pub(crate) fn read(&self, id: &MachineId) -> io::Result<Option<Record>> {
        Ok(self.0.json(&name(id))?)
    }

    pub(crate) fn all(&self) -> io::Result<Vec<Record>> {
        let mut found = self.0.list()?;
        found.retain(|found| found.name.ends_with(ENDING));
        let mut records = found.iter().map(|found| self.0.parse(found)).collect::<Result<Vec<Record>, _>>()?;
        records.sort_by_cached_key(Record::id);
        Ok(records)
    }

    pub(crate) fn remove(&self, id: &MachineId) -> io::Result<()> {
        Ok(self.0.remove(&name(id))?)
    }
}

const ENDING: &str = ".json";

fn name(id: &MachineId) -> String {
    format!("{id}{ENDING}")
}
