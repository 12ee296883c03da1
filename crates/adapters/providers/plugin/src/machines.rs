//! Turns the list of a plug-in into the machines of one cluster, and checks that it comes from the cluster's account.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use async_trait::async_trait;
use muster_cloud::{CloudMachine, NAME_TAG, Scope, Source, TOKEN_TAG};
use muster_provider::{Machine, MachineState, ProviderError};
use muster_types::{ClientToken, MachineId, NodeName, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Result;
use crate::client::Client;
use crate::protocol::{Entry, Listed, State, machine_name};
use crate::requests::Requests;
use crate::settings::Settings;

/// The time of the request, so that plug-ins need not convert times.
pub(crate) const CREATED_TAG: &str = "muster.created";
/// A document with the last address of each machine.
const ADDRESSES: &str = "addresses.json";

/// Stored before the first machine is created.
#[derive(Serialize, Deserialize)]
pub(crate) struct Location {
    pub(crate) account: String,
    /// For commands that have no cluster file.
    pub(crate) settings: Settings,
}

pub(crate) struct Machines {
    pub(crate) client: Client,
    pub(crate) scope: Scope,
    pub(crate) requests: Requests,
    /// The last list of the scope.
    last: Mutex<Option<Listed>>,
}

impl Machines {
    pub(crate) fn new(client: Client, scope: Scope) -> Self {
        Self { client, requests: Requests::new(scope.documents()), scope, last: Mutex::default() }
    }

    /// What Muster has created for a scope, or for any.
    pub(crate) async fn entries(&self, scope: Option<&str>) -> Result<Listed> {
        let mut listed: Listed = self.client.call("list", json!({ "scope": scope })).await?;
        // In another account, the cluster would seem to be gone.
        if let Some(Location { account, .. }) = self.scope.recall::<Location>()?
            && account != listed.account
        {
            let message =
                format!("the cluster is in {account}, but the settings and credentials lead to {}", listed.account);
            return Err(ProviderError::permanent("list", message).hint("use those with which it was created"));
        }
        listed.machines.retain(|entry| entry.scope().is_some_and(|own| scope.is_none_or(|scope| scope == own)));
        let ids: BTreeSet<&str> = listed.machines.iter().map(|entry| entry.id.as_str()).collect();
        if ids.len() < listed.machines.len() || ids.contains("") {
            return Err(self.client.invalid("list", "an id is empty, or occurs twice"));
        }
        Ok(listed)
    }

    /// According to the last list.
    pub(crate) fn account(&self) -> Option<String> {
        self.last.lock().as_ref().map(|listed| listed.account.clone())
    }

    /// The parts of machines in the last list.
    pub(crate) fn unfinished(&self) -> Vec<Entry> {
        let last = self.last.lock();
        last.iter()
            .flat_map(|listed| &listed.machines)
            .filter(|entry| entry.state == State::Unfinished)
            .cloned()
            .collect()
    }

    /// Stores the account of the last list.
    pub(crate) fn remember(&self) -> Result<()> {
        let Some(account) = self.account() else { return Ok(()) };
        self.scope.remember(&Location { account, settings: self.client.settings.clone() })
    }

    /// `None` for a part of a machine.
    fn machine(&self, entry: &Entry) -> Result<Option<CloudMachine>> {
        let address = entry.address.or(entry.public_address);
        let state = match entry.state {
            State::Unfinished => return Ok(None),
            State::Running if address.is_some() => MachineState::Running,
            State::Starting | State::Running => MachineState::Creating,
            State::Stopped => MachineState::Stopped,
            State::Failed => MachineState::Failed,
            State::Removing => MachineState::Removing,
        };
        let name = entry.tags.get(NAME_TAG).and_then(|name| NodeName::new(name.as_str()).ok());
        let (Some(name), Some(token)) = (name, entry.tags.get(TOKEN_TAG)) else {
            return Err(self.client.invalid("list", &format!("{} lacks the tags of its request", entry.id)));
        };
        let machine = Machine {
            id: entry.id.clone(),
            name,
            token: ClientToken::new(token.as_str()),
            tags: entry.tags.clone(),
            state,
            addresses: address.into_iter().collect(),
            created_at: entry.tags.get(CREATED_TAG).and_then(|time| time.parse().ok()).unwrap_or(Timestamp::UNIX_EPOCH),
            detail: entry.detail.clone(),
            diagnosis: None,
            size: None,
        };
        Ok(Some(CloudMachine { machine, public: entry.public_address, brings_agent: false, is_stopping: false }))
    }

    /// Many clouds list no address for a machine that is off, but the files of other nodes still contain it.
    fn keep_addresses(&self, machines: &mut [CloudMachine]) -> Result<()> {
        let documents = self.scope.documents();
        let known: BTreeMap<MachineId, IpAddr> = documents.json(ADDRESSES)?.unwrap_or_default();
        let mut now = BTreeMap::new();
        for CloudMachine { machine, .. } in machines {
            let Some(&address) = machine.addresses.first().or(known.get(&machine.id)) else { continue };
            if machine.state != MachineState::Creating {
                machine.addresses = vec![address];
            }
            now.insert(machine.id.clone(), address);
        }
        if now != known && self.scope.recall::<Location>()?.is_some() {
            documents.put_json(ADDRESSES, &now)?;
        }
        Ok(())
    }
}

#[async_trait]
impl Source for Machines {
    async fn machines(&self) -> Result<Vec<CloudMachine>> {
        let listed = self.entries(Some(self.scope.id())).await?;
        let mut machines = Vec::new();
        for entry in &listed.machines {
            machines.extend(self.machine(entry)?);
        }
        let open = self.requests.open()?;
        for CloudMachine { machine, .. } in &machines {
            let name = machine_name(self.scope.id(), &machine.name, &machine.token);
            if open.contains(&name) {
                self.requests.close(&name)?;
            }
        }
        self.keep_addresses(&mut machines)?;
        *self.last.lock() = Some(listed);
        Ok(machines)
    }
}
