//! A machine of the fake provider.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use muster_stdx::Supervisor;
use muster_types::{MachineId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::{Machine, MachineRequest, MachineState};

/// Most lines that a console keeps.
const CONSOLE_LINES_MAX: usize = 1000;

/// Data that a machine keeps across stops and reboots, until it is destroyed.
#[derive(Debug, Clone, Default)]
pub struct Disk {
    files: Arc<Mutex<BTreeMap<String, String>>>,
}

impl Disk {
    pub fn put(&self, name: impl Into<String>, text: impl Into<String>) {
        self.files.lock().insert(name.into(), text.into());
    }

    pub fn get(&self, name: &str) -> Option<String> {
        self.files.lock().get(name).cloned()
    }
}

#[derive(Debug)]
pub(super) struct Guest {
    pub(super) machine: Machine,
    pub(super) request: MachineRequest,
    pub(super) disk: Disk,
    /// The number of boots; 0 before the first.
    pub(super) boot: u32,
    /// The number of lists before it becomes visible.
    pub(super) hidden_lists: usize,
    /// It is invisible until then.
    pub(super) hidden_until: Option<Instant>,
    /// The number of lists that still include it after it was destroyed.
    pub(super) lingers: Option<usize>,
    pub(super) cut_off: bool,
    /// Set while it is paused or cut off: its connections are frozen.
    pub(super) frozen: watch::Sender<bool>,
    /// Runs the machine's connections, and ends them when it powers off.
    pub(super) power: Supervisor,
    console: VecDeque<String>,
}

impl Guest {
    pub(super) fn new(number: u32, address: Ipv4Addr, request: &MachineRequest) -> Self {
        let machine = Machine {
            id: MachineId::new(format!("fake-{number}")),
            name: request.name.clone(),
            token: request.token.clone(),
            tags: request.tags.clone(),
            state: MachineState::Creating,
            addresses: vec![IpAddr::V4(address)],
            created_at: Timestamp::now(),
            detail: None,
            diagnosis: None,
            size: None,
        };
        Self {
            machine,
            request: request.clone(),
            disk: Disk::default(),
            boot: 0,
            hidden_lists: 0,
            hidden_until: None,
            lingers: None,
            cut_off: false,
            frozen: watch::Sender::new(false),
            power: Supervisor::new(),
            console: VecDeque::new(),
        }
    }

    /// Completes a boot, successfully or not.
    pub(super) fn boot(&mut self, fails: bool) {
        self.boot += 1;
        self.say(format!("boot {} of {}", self.boot, self.machine.name));
        if fails {
            self.say("panic: the fake was told to fail".to_owned());
            self.power_off(MachineState::Failed, Some("it failed to boot, as the fake was told"));
        } else {
            self.enter(MachineState::Running, None);
        }
    }

    /// Ends everything that runs on the machine.
    pub(super) fn power_off(&mut self, state: MachineState, detail: Option<&str>) {
        self.power.token().cancel();
        self.power = Supervisor::new();
        self.enter(state, detail);
    }

    pub(super) fn enter(&mut self, state: MachineState, detail: Option<&str>) {
        self.machine.state = state;
        self.machine.detail = detail.map(str::to_owned);
        self.thaw();
    }

    pub(super) fn cut(&mut self, cut_off: bool) {
        self.cut_off = cut_off;
        self.thaw();
    }

    pub(super) fn say(&mut self, line: String) {
        if self.console.len() == CONSOLE_LINES_MAX {
            self.console.pop_front();
        }
        self.console.push_back(line);
    }

    pub(super) fn console(&self, lines: usize) -> Vec<String> {
        self.console.iter().skip(self.console.len().saturating_sub(lines)).cloned().collect()
    }

    fn thaw(&self) {
        self.frozen.send_replace(self.cut_off || self.machine.state == MachineState::Paused);
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        self.power.token().cancel();
    }
}
