//! Stores which hosts belong to a cluster, in one document per host, so that processes do not overwrite each other's
//! changes.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use muster_provider::{Documents, LISTED_AS_TAG, Machine, MachineState, PUBLIC_ADDRESS_TAG, Tags};
use muster_ssh::Target;
use muster_types::{ClientToken, MachineId, NetworkSelector, NodeName, Timestamp, is_announceable};
use parking_lot::Mutex;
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
    /// The node's address in the cluster; `None` until the host is claimed.
    pub(crate) address: Option<IpAddr>,
    /// The host's own address in connections of `ssh`, if it was recorded.
    #[serde(default)]
    pub(crate) login_address: Option<IpAddr>,
    /// The setting by which `address` was chosen.
    #[serde(default)]
    pub(crate) network: Vec<NetworkSelector>,
    /// Its entry in the file, if that has changed since it was claimed.
    #[serde(default)]
    pub(crate) listed_as: Option<String>,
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
        let mut tags = self.tags.clone();
        tags.extend(self.listed_as.clone().map(|place| (LISTED_AS_TAG.to_owned(), place)));
        let login = self.login_address.filter(|login| Some(*login) != self.address && is_announceable(*login));
        tags.extend(login.map(|login| (PUBLIC_ADDRESS_TAG.to_owned(), login.to_string())));
        Machine {
            id: self.id(),
            name: self.name.clone(),
            token: self.token.clone(),
            tags,
            state,
            addresses: self.address.into_iter().collect(),
            created_at: self.created_at,
            detail,
            diagnosis: None,
            size: None,
        }
    }
}

/// All records of a cluster.
#[derive(Debug, Clone)]
pub(crate) struct Records {
    documents: Documents,
    relocated: Arc<Mutex<HashMap<ClientToken, Location>>>,
}

/// New values of `target` and `listed_as`.
type Location = (Target, Option<String>);

impl Records {
    pub(crate) fn new(documents: Documents) -> Self {
        Self { documents, relocated: Arc::default() }
    }

    /// Changes a record in memory only, because a plan stores nothing.
    pub(crate) fn relocate(&self, token: &ClientToken, target: Target, listed_as: Option<String>) {
        self.relocated.lock().insert(token.clone(), (target, listed_as));
    }

    pub(crate) fn store_relocated(&self) -> io::Result<()> {
        let records = self.all()?;
        let relocated = std::mem::take(&mut *self.relocated.lock());
        records.iter().filter(|record| relocated.contains_key(&record.token)).try_for_each(|record| self.write(record))
    }

    fn current(&self, record: Record) -> Record {
        let Some((target, listed_as)) = self.relocated.lock().get(&record.token).cloned() else { return record };
        Record { first_id: Some(record.id()), target, listed_as, ..record }
    }

    pub(crate) fn write(&self, record: &Record) -> io::Result<()> {
        Ok(self.documents.put_json(&name(&record.id()), record)?)
    }

    pub(crate) fn read(&self, id: &MachineId) -> io::Result<Option<Record>> {
        Ok(self.documents.json(&name(id))?.map(|record| self.current(record)))
    }

    pub(crate) fn all(&self) -> io::Result<Vec<Record>> {
        let mut found = self.documents.list()?;
        found.retain(|found| found.name.ends_with(ENDING));
        let records = found.iter().map(|found| self.documents.parse(found).map(|record| self.current(record)));
        let mut records = records.collect::<Result<Vec<Record>, _>>()?;
        records.sort_by_cached_key(Record::id);
        Ok(records)
    }

    pub(crate) fn remove(&self, id: &MachineId) -> io::Result<()> {
        Ok(self.documents.remove(&name(id))?)
    }
}

const ENDING: &str = ".json";

fn name(id: &MachineId) -> String {
    format!("{id}{ENDING}")
}
