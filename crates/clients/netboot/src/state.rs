//! Holds the configuration and the status that all servers share, and decides what each machine boots.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnet::Ipv4AddrRange;
use muster_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::BootError;
use crate::folder::{Commitment, Folder, Orders, commitment};
use crate::holds::Holds;
use crate::loaders::Target;
use crate::{
    Addressing, Boot, BootConfig, BootMachine, BootStatus, Discovery, GRUB, Loader, Mac, MachineStatus, Report, Stage,
    UnknownMachine,
};

const UNKNOWN_MAX: usize = 1024;
const LAST_UNKNOWN_MAX: usize = 8;
const COMMITMENTS_MAX: usize = 16;

pub(crate) struct Shared {
    pub(crate) folder: Folder,
    state: Mutex<State>,
    pub(crate) counter: watch::Sender<u64>,
    /// Held while the folder and the state are changed together. Only threads that may block take it.
    pub(crate) writing: Mutex<()>,
}

#[derive(Default)]
pub(crate) struct State {
    /// The stored one with its extension.
    pub(crate) config: Option<Arc<BootConfig>>,
    stored: Option<Arc<BootConfig>>,
    /// What another command serves through this service, with the order that it holds.
    extension: Option<(String, BootConfig)>,
    pub(crate) holds: Holds,
    by_mac: HashMap<Mac, usize>,
    by_address: HashMap<Ipv4Addr, Mac>,
    orders: Orders,
    pub(crate) status: BootStatus,
    /// Listed machines that have sent something since this process started.
    pub(crate) seen: BTreeSet<Mac>,
    is_changed: bool,
}

impl Shared {
    pub(crate) fn new(folder: Folder, state: State) -> Self {
        let counter = watch::Sender::new(state.status.counter);
        Self { folder, state: Mutex::new(state), counter, writing: Mutex::default() }
    }

    /// Wakes those who wait for the status, if the work has changed it.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = work(&mut state);
        if std::mem::take(&mut state.is_changed) {
            state.status.counter = state.status.counter.wrapping_add(1);
            self.counter.send_replace(state.status.counter);
        }
        result
    }

    pub(crate) fn config(&self) -> Option<Arc<BootConfig>> {
        self.state.lock().config.clone()
    }

    pub(crate) fn status(&self) -> BootStatus {
        let state = self.state.lock();
        let mut status = BootStatus { time: Timestamp::now(), ..state.status.clone() };
        for (mac, machine) in &mut status.machines {
            machine.is_withdrawn = state.is_withdrawn(*mac);
        }
        status
    }

    /// Notes something that a machine has done.
    pub(crate) fn note(&self, mac: Mac, change: impl FnOnce(&mut MachineStatus, Timestamp)) {
        self.with(|state| state.note(mac, Timestamp::now(), change));
    }

    pub(crate) fn note_sent(&self, target: &Target, name: &str) {
        self.note(target.mac, |status, now| {
            status.observed.missing_files.remove(name);
            let Some(linux) = &target.linux else { return };
            let sent = &mut status.observed.sent_files;
            let stage = if linux.files().any(|own| own == name) {
                sent.insert(name.to_owned());
                // GRUB may finish a short initrd before a long one.
                let is_complete = linux.files().all(|own| sent.contains(own));
                if is_complete { Stage::InitramfsSent } else { Stage::KernelSent }
            } else if name == GRUB {
                Stage::LoaderStarted
            } else if target.is_loader(name) {
                Stage::LoaderSent
            } else {
                return;
            };
            status.reach(stage, now);
        });
    }

    /// Blocks until a commitment is on the disk. False if another boot has committed an order that allows only one.
    pub(crate) fn record(&self, mac: Mac, report: &Report) -> io::Result<bool> {
        let _writing = self.writing.lock();
        let found = self.with(|state| state.machine(mac).map(|it| (it.order.clone(), it.once, state.orders.clone())));
        let Some((order, once, mut orders)) = found else { return Ok(false) };
        let (commitments, is_installed) = (orders.entry(mac).or_default(), report.stage == Stage::Installed);
        match commitments.iter_mut().find(|commitment| commitment.order == order) {
            Some(known) if is_installed && !known.is_installed => known.is_installed = true,
            Some(known) => return Ok(is_installed || !once || known.boot_id == report.boot_id),
            None => commitments.push(Commitment { order, boot_id: report.boot_id.clone(), is_installed }),
        }
        commitments.drain(..commitments.len().saturating_sub(COMMITMENTS_MAX));
        self.folder.write_orders(&orders)?;
        self.with(|state| {
            state.orders = orders;
            state.change(mac, |status| (status.is_committed, status.is_installed) = (true, is_installed));
        });
        Ok(true)
    }
}

impl State {
    pub(crate) fn new(config: Option<BootConfig>, orders: Orders, mut status: BootStatus) -> Self {
        status.problems.clear();
        for machine in status.machines.values_mut() {
            (machine.resets, machine.reset_error) = (0, None);
        }
        let mut state = Self { orders, status, ..Self::default() };
        state.configure(config.map(Arc::new));
        state
    }

    pub(crate) fn extend(&mut self, order: String, extension: BootConfig) -> Result<(), BootError> {
        if self.extension.as_ref().is_some_and(|(other, _)| *other != order) {
            return Err(BootError::Config { reason: "another discovery or repair is using the service".to_owned() });
        }
        self.stored.as_ref().ok_or(BootError::Stopped)?.extended(&extension).validate()?;
        self.holds.insert(&order);
        self.extension = Some((order, extension));
        self.configure(self.stored.clone());
        Ok(())
    }

    pub(crate) fn drop_unheld_extension(&mut self) {
        if self.extension.take_if(|(order, _)| !self.holds.contains(order)).is_some() {
            self.configure(self.stored.clone());
        }
    }

    pub(crate) fn is_withdrawn(&self, mac: Mac) -> bool {
        self.machine(mac).is_some_and(|BootMachine { needs_holder, order, .. }| {
            *needs_holder && !self.holds.contains(order) && commitment(&self.orders, mac, order).is_none()
        })
    }

    pub(crate) fn configure(&mut self, stored: Option<Arc<BootConfig>>) {
        let extended = stored.as_ref().zip(self.extension.as_ref()).map(|(stored, (_, other))| stored.extended(other));
        let config = extended.filter(|all| all.validate().is_ok()).map(Arc::new).or_else(|| stored.clone());
        self.stored = stored;

        let machines = config.as_ref().map_or(&[][..], |config| &config.machines);
        self.by_mac = machines.iter().enumerate().map(|(index, machine)| (machine.mac, index)).collect();
        self.by_address = machines.iter().map(|machine| (machine.address, machine.mac)).collect();
        let mut before = std::mem::take(&mut self.status.machines);
        for machine in machines {
            let discovered = || Some(self.unknown(machine.mac)?.status.clone());
            let mut status =
                before.remove(&machine.mac).or_else(discovered).unwrap_or_default().for_order(&machine.order);
            let commitment = commitment(&self.orders, machine.mac, &machine.order);
            (status.is_committed, status.is_installed) =
                (commitment.is_some(), commitment.is_some_and(|it| it.is_installed));
            self.status.machines.insert(machine.mac, status);
        }
        let is_discovering = config.as_ref().is_some_and(|config| config.discovery != Discovery::Off);
        let subnet = config.as_ref().and_then(|config| config.subnet());
        self.status.unknown.retain(|unknown| is_discovering && !self.by_mac.contains_key(&unknown.mac));
        for unknown in &mut self.status.unknown {
            let is_outside = |address: &Ipv4Addr| subnet.is_some_and(|subnet| !subnet.contains(address));
            unknown.address.take_if(|address| self.by_address.contains_key(address) || is_outside(address));
        }
        self.status.last_unknown.retain(|mac, _| !self.by_mac.contains_key(mac));
        self.seen.retain(|mac| self.by_mac.contains_key(mac));
        (self.config, self.is_changed) = (config, true);
    }

    pub(crate) fn machine(&self, mac: Mac) -> Option<&BootMachine> {
        self.config.as_ref()?.machines.get(*self.by_mac.get(&mac)?)
    }

    fn unknown(&self, mac: Mac) -> Option<&UnknownMachine> {
        self.status.unknown.iter().find(|unknown| unknown.mac == mac)
    }

    /// `None` for a machine that gets no answer.
    pub(crate) fn target(&self, mac: Mac) -> Option<Target> {
        if let Some(machine) = self.machine(mac) {
            let is_done = machine.once && commitment(&self.orders, mac, &machine.order).is_some();
            let linux = match &machine.boot {
                Boot::Linux(linux) if !is_done && !self.is_withdrawn(mac) => Some(linux.clone()),
                _ => None,
            };
            let (name, loader) = (Some(machine.name.clone()), machine.loader.clone());
            return Some(Target { mac, name, address: machine.address, loader, linux });
        }
        let config = self.config.as_ref()?;
        let Discovery::Boot { linux, .. } = &config.discovery else { return None };
        let address = self.unknown(mac)?.address.or(config.subnet().is_none().then_some(Ipv4Addr::UNSPECIFIED))?;
        Some(Target { mac, name: None, address, loader: Loader::Auto, linux: Some(linux.clone()) })
    }

    /// The machine that has an address. With proxyDHCP, that may be one to which the site's server has given another address than
    /// it should: it can boot and report, which helps to explain the mistake.
    pub(crate) fn mac_at(&self, address: Ipv4Addr) -> Option<Mac> {
        if let Some(mac) = self.by_address.get(&address) {
            return Some(*mac);
        }
        let config = self.config.as_ref()?;
        let mut listed = self.status.machines.iter().filter(|_| config.addressing == Addressing::Proxy);
        let mut unknown = self.status.unknown.iter().filter(|_| matches!(config.discovery, Discovery::Boot { .. }));
        let misplaced = listed.find(|(_, status)| status.observed.other_address == Some(address)).map(|(mac, _)| *mac);
        misplaced.or_else(|| unknown.find(|unknown| unknown.address == Some(address)).map(|unknown| unknown.mac))
    }

    pub(crate) fn change_status(&mut self, change: impl FnOnce(&mut BootStatus)) {
        change(&mut self.status);
        self.is_changed = true;
    }

    pub(crate) fn change(&mut self, mac: Mac, change: impl FnOnce(&mut MachineStatus)) {
        let BootStatus { machines, unknown, .. } = &mut self.status;
        let discovered = unknown.iter_mut().filter(|unknown| unknown.mac == mac).map(|unknown| &mut unknown.status);
        if let Some(status) = machines.get_mut(&mac).into_iter().chain(discovered).next() {
            change(status);
            self.is_changed = true;
        }
    }

    pub(crate) fn note(&mut self, mac: Mac, now: Timestamp, change: impl FnOnce(&mut MachineStatus, Timestamp)) {
        if self.by_mac.contains_key(&mac) {
            self.seen.insert(mac);
        }
        self.change(mac, |status| {
            status.first_seen.get_or_insert(now);
            status.last_seen = Some(now);
            change(status, now);
        });
    }

    /// Notes the address that the site's server has given to a discovered machine.
    pub(crate) fn set_discovered_address(&mut self, mac: Mac, address: Ipv4Addr) {
        for unknown in &mut self.status.unknown {
            if unknown.mac == mac {
                unknown.address = Some(address);
            } else {
                unknown.address.take_if(|other| *other == address);
            }
        }
    }

    /// Notes that a machine which is not listed has asked to boot, and gives it an address if it is to boot.
    pub(crate) fn discover(&mut self, mac: Mac, server: Ipv4Addr, now: Timestamp) {
        let Some(config) = self.config.clone() else { return };
        self.is_changed = true;
        let last = &mut self.status.last_unknown;
        last.insert(mac, now);
        let oldest = last.iter().min_by_key(|(_, time)| **time).map(|(mac, _)| *mac);
        if let Some(oldest) = oldest.filter(|_| last.len() > LAST_UNKNOWN_MAX) {
            last.remove(&oldest);
        }
        if config.discovery == Discovery::Off {
            return;
        }
        if self.unknown(mac).is_none() {
            if self.status.unknown.len() >= UNKNOWN_MAX {
                let Some(stalest) = self.stalest(|_| true) else { return };
                self.status.unknown.remove(stalest);
            }
            self.status.unknown.push(UnknownMachine { mac, address: None, status: MachineStatus::default() });
        }
        let (Discovery::Boot { pool, .. }, Addressing::Own { gateway, dns, .. }) =
            (&config.discovery, &config.addressing)
        else {
            return;
        };
        if self.unknown(mac).is_some_and(|unknown| unknown.address.is_none()) {
            let discovered = self.status.unknown.iter().filter_map(|unknown| unknown.address);
            let taken: BTreeSet<Ipv4Addr> =
                discovered.chain([server]).chain(*gateway).chain(dns.iter().copied()).collect();
            let is_free = |address: &Ipv4Addr| !taken.contains(address) && !self.by_address.contains_key(address);
            let free = Ipv4AddrRange::new(pool.first, pool.last).find(is_free);
            let offered = || self.status.unknown[self.stalest(|unknown| unknown.address.is_some())?].address;
            if let Some(address) = free.or_else(offered) {
                self.set_discovered_address(mac, address);
            }
        }
    }

    /// Of the unknown machines that have accepted no offer, the one that has been silent for longest.
    fn stalest(&self, is_wanted: impl Fn(&UnknownMachine) -> bool) -> Option<usize> {
        let has_accepted = |status: &MachineStatus| status.stage.max(status.previous) > Some(Stage::DhcpRequest);
        let all = self.status.unknown.iter().enumerate();
        let idle = all.filter(|(_, unknown)| is_wanted(unknown) && !has_accepted(&unknown.status));
        idle.min_by_key(|(_, unknown)| unknown.status.last_seen).map(|(index, _)| index)
    }
}
