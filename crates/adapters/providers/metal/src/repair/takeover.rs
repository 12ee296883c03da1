//! Makes records of installed machines after a lost state, and gives their agents the files of the new owner.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use async_trait::async_trait;
use ipnet::Ipv4AddrRange;
use muster_api::{BOOTSTRAP_FILE, Bootstrap};
use muster_provider::{ClaimedHosts, Handover, HostClaim, MachineBatch, ProviderError};
use muster_types::{ClientToken, Mac, NodeName, Redacted};
use parking_lot::Mutex;

use super::rescue::{Rescue, interface, problem, wait_for_agent};
use crate::claim::new_record;
use crate::discovery::free_pool;
use crate::file::definition::{Definition, Mode};
use crate::file::installer::Target;
use crate::hardware::Marks;
use crate::messages::{Facts, FoundSystem, RescueOrder};
use crate::metal::Metal;
use crate::node_network::BOOT_FILE;
use crate::record::{Progress, Record};

const AGENT_FOLDER: &str = "/var/lib/muster/";

pub(crate) struct InstalledMachines<'a> {
    metal: &'a Metal,
    rescue: Rescue<'a>,
    /// The machines that are not taken over yet, with the addresses that they boot with.
    unknown: BTreeMap<Mac, Record>,
    /// Those of them that wait in the first stage, as the nodes that their disks show.
    waiting: Mutex<BTreeMap<Mac, (Record, Facts)>>,
}

impl<'a> InstalledMachines<'a> {
    /// Checks all entries before any machine is touched.
    pub(crate) async fn open(metal: &'a Metal, hosts: &[MachineBatch]) -> Result<Self, ProviderError> {
        let mut free = Vec::new();
        if let Some(subnet) = metal.settings.subnet.filter(|_| !metal.settings.proxy) {
            let pool = free_pool(interface(metal)?, subnet).await?;
            free.extend(Ipv4AddrRange::new(pool.first, pool.last));
        }
        let mut machines =
            Self { metal, rescue: Rescue::start(metal).await?, unknown: BTreeMap::new(), waiting: Mutex::default() };
        let definitions: Vec<_> = hosts.iter().map(|host| machines.definition(host)).collect::<Result<_, _>>()?;
        free.retain(|address| definitions.iter().all(|definition| definition.address != Some(*address)));

        for definition in &definitions {
            let refused = |text: &str| ProviderError::permanent("take over", format!("{} {text}", definition.mac));
            let recorded = machines.recorded(definition.mac)?;
            let is_taken_over = recorded.as_ref().is_some_and(|record| !record.found_files.is_empty());
            if definition.mode == Mode::Diskless || is_taken_over {
                continue;
            }
            if definition.mode == Mode::Installer {
                return Err(refused("has the system of an installer").hint("restore a backup, or leave its group out"));
            }
            if let Some(bmc) = metal.bmcs.of(&definition.boot)? {
                metal.bmcs.require_match(&bmc, definition.mac).await?;
            }
            let address = definition.address.or_else(|| free.pop());
            let address = address.ok_or_else(|| refused("gets no address").hint("write its `address`"))?;
            let name =
                NodeName::new(definition.mac.to_string().replace(':', "-")).expect("it has only letters and dashes");
            let (target, image) = (Target { definition, name: &name, address }, machines.rescue.image.clone());
            let record = new_record(metal, &target, ClientToken::new(""), image).await?;
            machines
                .unknown
                .insert(definition.mac, Record { first_mac: recorded.and_then(|it| it.first_mac), ..record });
        }
        Ok(machines)
    }

    fn definition(&self, host: &MachineBatch) -> Result<Definition, ProviderError> {
        Definition::new(self.metal.block.as_ref(), host.settings.as_ref())
    }

    fn recorded(&self, mac: Mac) -> Result<Option<Record>, ProviderError> {
        Ok(self.metal.records.all()?.into_iter().find(|record| record.mac == mac))
    }

    /// `None` unless the system is a node of this cluster.
    fn node(&self, booted: &Record, system: FoundSystem) -> Option<Record> {
        let bootstrap: Bootstrap = serde_json::from_str(system.files.get(BOOTSTRAP_FILE)?.expose()).ok()?;
        let address = system.files.get(BOOT_FILE).and_then(|text| address_in(text.expose()));
        let first_line = |text: &Redacted<String>| Redacted::new(text.expose().lines().take(1).collect());
        let files = system
            .files
            .iter()
            .filter_map(|(path, text)| Some((path.strip_prefix(AGENT_FOLDER)?.to_owned(), first_line(text))));
        let mut record = Record {
            name: bootstrap.node,
            token: Marks::token_in(&system.mark)?,
            address: address.unwrap_or(booted.address),
            is_network_known: false,
            found_files: files.collect(),
            disk: Some(system.disk),
            progress: Progress::Ready,
            ..booted.clone()
        };
        record.attempt.is_done = true;
        (bootstrap.cluster.as_str() == self.metal.scope).then_some(record)
    }
}

fn address_in(text: &str) -> Option<Ipv4Addr> {
    text.lines().find_map(|line| line.strip_prefix("Address=")?.split('/').next()?.parse().ok())
}

fn claim(record: Record) -> HostClaim {
    HostClaim {
        node: Some(record.name),
        owner: "its installation".to_owned(),
        tags: record.tags,
        files: record.found_files,
    }
}

#[async_trait]
impl ClaimedHosts for InstalledMachines<'_> {
    async fn inspect(&self, host: &MachineBatch, files: &[&str]) -> Result<Option<HostClaim>, ProviderError> {
        let definition = self.definition(host)?;
        let Some(booted) = self.unknown.get(&definition.mac) else {
            return Ok(self.recorded(definition.mac)?.filter(|record| !record.found_files.is_empty()).map(claim));
        };
        let facts = self.rescue.boot(booted).await?;
        let read = files.iter().map(|name| format!("{AGENT_FOLDER}{name}")).chain([BOOT_FILE.to_owned()]).collect();
        let system = self.rescue.order(booted, &facts, RescueOrder { read, ..RescueOrder::default() }).await?;
        let Some(mut record) = system.and_then(|system| self.node(booted, system)) else {
            tracing::warn!("{} is no node of this cluster, and boots its disk again", booted.mac);
            self.rescue.order(booted, &facts, RescueOrder { is_last: true, ..RescueOrder::default() }).await?;
            return Ok(None);
        };
        (record.network, record.hardware) = (Some(definition.network(record.address)?), Some(facts.hardware.clone()));
        self.waiting.lock().insert(record.mac, (record.clone(), facts));
        Ok(Some(claim(record)))
    }

    async fn reconnect(&self, host: &MachineBatch) -> Result<(), ProviderError> {
        let Some(record) = self.recorded(self.definition(host)?.mac)? else { return Ok(()) };
        wait_for_agent(self.metal, record.address).await
    }

    async fn take_over(&self, host: &MachineBatch, handover: &Handover) -> Result<(), ProviderError> {
        let mac = self.definition(host)?.mac;
        let Some((mut record, facts)) = self.waiting.lock().remove(&mac) else {
            let Some(record) = self.recorded(mac)?.filter(|_| !handover.files.is_empty()) else { return Ok(()) };
            self.metal.records.update(&record.id(), |record| record.found_files.clear())?;
            return Err(problem(&record, "it has the keys of an earlier takeover").hint("run the command again"));
        };
        let order = RescueOrder {
            mark: Some(Marks::of(&record.token).finished),
            write: handover.files.iter().map(|(name, text)| (format!("{AGENT_FOLDER}{name}"), text.clone())).collect(),
            is_last: true,
            ..RescueOrder::default()
        };
        self.rescue.order(&record, &facts, order).await?.ok_or_else(|| problem(&record, "its disk has gone"))?;
        record.tags.clone_from(&handover.tags);
        // Services know a node with a replaced card by its first id.
        let known = handover.id.as_ref().and_then(|id| id.as_str().split('-').next()?.parse().ok());
        record.first_mac = record.first_mac.or(known);
        self.metal.records.put(&record)?;

        // Diskless nodes of the lost keys must not keep their machines from becoming new nodes.
        let is_foreign = |other: &Record| record.tags.iter().any(|(key, value)| other.tags.get(key) != Some(value));
        let mut lost =
            self.metal.records.all()?.into_iter().filter(|other| other.mode == Mode::Diskless && is_foreign(other));
        lost.try_for_each(|other| self.metal.records.remove(other.first_mac()))
    }
}
