//! What the service has seen of each machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};

use muster_stdx::chain;
use muster_types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{BootError, Mac};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BootStatus {
    /// Changes with every change of the rest.
    pub counter: u64,
    /// When the status was read, by the same clock as its other times.
    pub time: Timestamp,
    /// `None` while the service holds no port.
    pub serving: Option<Serving>,
    /// Every machine of the configuration.
    pub machines: BTreeMap<Mac, MachineStatus>,
    /// With discovery: other machines that have asked to boot, in the order of their first requests.
    pub unknown: Vec<UnknownMachine>,
    /// The last few of them, also without discovery: one may be a listed machine that uses another card.
    pub last_unknown: BTreeMap<Mac, Timestamp>,
    pub problems: Vec<Problem>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Serving {
    pub interface: String,
    /// Of HTTP; what `{server}` stands for.
    pub server: SocketAddrV4,
    pub has_link: bool,
    pub since: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub cause: String,
    pub remedy: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UnknownMachine {
    pub mac: Mac,
    /// From the pool, or from the site's server.
    pub address: Option<Ipv4Addr>,
    pub status: MachineStatus,
}

/// A new order resets everything but `firmware` and the facts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineStatus {
    pub order: String,
    /// How far the current boot has come.
    pub stage: Option<Stage>,
    pub stage_at: Option<Timestamp>,
    /// The last stage that the machine itself has reported, perhaps in an earlier boot.
    pub reported: Option<Stage>,
    /// Of that report, with control characters escaped.
    pub detail: String,
    pub boot_id: Option<String>,
    /// Whether it has reported these stages for this order. Both survive a crash of the service.
    pub is_committed: bool,
    pub is_installed: bool,
    /// Its order needs a holder, and has none.
    pub is_withdrawn: bool,
    pub first_seen: Option<Timestamp>,
    pub last_seen: Option<Timestamp>,
    /// How often it has begun to boot from the network.
    pub boots: u32,
    /// How far the boot before the current one came, and how many in a row ended there.
    pub previous: Option<Stage>,
    pub repeats: u32,
    pub firmware: Option<Firmware>,
    /// The last ones that were reported.
    pub facts: Option<serde_json::Value>,
    pub facts_at: Option<Timestamp>,
    /// Boot ids that `boot_id` has replaced, the last few.
    pub earlier_boot_ids: Vec<String>,
    /// A boot id that has reported at the same time as another: two machines use this MAC.
    pub second_boot_id: Option<String>,
    /// How often each document was sent.
    pub documents_sent: BTreeMap<String, u32>,
    pub observed: Observations,
    /// How often the service has reset the machine since it started, and why it last could not.
    pub resets: u32,
    pub reset_error: Option<Problem>,
}

/// Evidence for explanations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Observations {
    /// The boot file that the firmware was last told to load.
    pub loader: Option<String>,
    /// The other DHCP server whose offer the machine has taken, and the address in it.
    pub other_server: Option<Ipv4Addr>,
    pub other_address: Option<Ipv4Addr>,
    /// It has found its address in use.
    pub has_declined: bool,
    /// UEFI does so after PXE has failed, or if PXE is turned off.
    pub has_tried_http_boot: bool,
    /// Files that it needs and the service does not have.
    pub missing_files: BTreeSet<String>,
    /// Its kernel and initrds, as far as they were sent in this boot.
    pub sent_files: BTreeSet<String>,
    pub failed_transfer: Option<String>,
    /// A document that it has asked for too late.
    pub expired_document: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Firmware {
    Bios,
    /// For x86-64. A request does not show whether Secure Boot is on.
    Uefi,
    /// An architecture without a loader, by its number in DHCP option 93.
    Other(u16),
}

/// In the order of a boot. The service observes the stages before `FirstStage`; the machine reports the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    DhcpRequest,
    /// The machine has accepted the offer that names its loader.
    OfferAccepted,
    LoaderRequested,
    LoaderSent,
    /// iPXE has asked for an address, or shim has fetched GRUB.
    LoaderStarted,
    ConfigurationSent,
    KernelSent,
    InitramfsSent,
    /// The machine has asked to boot, and got no boot file.
    SentToDisk,
    FirstStage,
    WaitingForOrder,
    Committed,
    Downloading,
    Writing,
    Installed,
    Starting,
    Running,
    Failed,
}

impl Stage {
    pub fn is_reported(self) -> bool {
        self >= Self::FirstStage
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::DhcpRequest => "DHCP request",
            Self::OfferAccepted => "offer accepted",
            Self::LoaderRequested => "loader requested",
            Self::LoaderSent => "loader sent",
            Self::LoaderStarted => "loader started",
            Self::ConfigurationSent => "configuration sent",
            Self::KernelSent => "kernel sent",
            Self::InitramfsSent => "initramfs sent",
            Self::SentToDisk => "sent to its disk",
            Self::FirstStage => "first stage",
            Self::WaitingForOrder => "waiting for an order",
            Self::Committed => "installation begun",
            Self::Downloading => "downloading",
            Self::Writing => "writing the disk",
            Self::Installed => "installed",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Failed => "failed",
        })
    }
}

impl fmt::Display for Firmware {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bios => f.pad("BIOS"),
            Self::Uefi => f.pad("UEFI"),
            Self::Other(6 | 15) => f.pad("32-bit UEFI"),
            Self::Other(10 | 11 | 18 | 19) => f.pad("ARM"),
            Self::Other(number) => f.pad(&format!("architecture {number}")),
        }
    }
}

impl From<&BootError> for Problem {
    fn from(error: &BootError) -> Self {
        Self { cause: chain(error), remedy: error.hint() }
    }
}

impl From<&muster_bmc::BmcError> for Problem {
    fn from(error: &muster_bmc::BmcError) -> Self {
        Self { cause: chain(error), remedy: Some(error.hint().to_owned()) }
    }
}

impl MachineStatus {
    pub(crate) fn for_order(self, order: &str) -> Self {
        if self.order == order {
            return self;
        }
        let Self { firmware, facts, facts_at, .. } = self;
        Self { order: order.to_owned(), firmware, facts, facts_at, ..Self::default() }
    }

    /// Late or repeated packets do not take a boot back to an earlier stage.
    pub(crate) fn reach(&mut self, stage: Stage, now: Timestamp) {
        if self.stage < Some(stage) {
            (self.stage, self.stage_at) = (Some(stage), Some(now));
            self.observed.failed_transfer = None;
            if stage >= Stage::LoaderRequested {
                (self.observed.has_declined, self.observed.has_tried_http_boot) = (false, false);
            }
        }
    }

    /// Notes a request that begins a boot. Repetitions of the request belong to the same boot.
    pub(crate) fn begin_boot(&mut self, stage: Stage, now: Timestamp) {
        // Firmware repeats its request for about half a minute.
        let is_recent = self.stage_at.is_some_and(|at| now.duration_since(at).as_secs().abs() < 40);
        if self.stage == Some(stage) && is_recent {
            return;
        }
        self.repeats = match self.stage {
            None => 0,
            Some(_) if self.stage == self.previous => self.repeats.saturating_add(1),
            Some(_) => 1,
        };
        self.boots = self.boots.saturating_add(1);
        (self.previous, self.stage, self.stage_at) = (self.stage, Some(stage), Some(now));
        self.observed.sent_files.clear();
        if self.previous >= Some(Stage::InitramfsSent) {
            self.observed = Observations::default();
        }
    }

    pub(crate) fn report(&mut self, report: crate::Report, now: Timestamp) {
        if self.boot_id.as_ref() != Some(&report.boot_id) {
            // A first stage always follows a network boot, which would have changed the stage.
            let is_first = |stage| matches!(stage, Some(Stage::FirstStage | Stage::WaitingForOrder));
            let has_returned = self.earlier_boot_ids.contains(&report.boot_id);
            if has_returned || (is_first(self.stage) && is_first(Some(report.stage))) {
                self.second_boot_id.clone_from(&self.boot_id);
            }
            self.earlier_boot_ids.extend(self.boot_id.replace(report.boot_id));
            self.earlier_boot_ids.drain(..self.earlier_boot_ids.len().saturating_sub(4));
        }
        if self.stage != Some(report.stage) {
            self.stage_at = Some(now);
        }
        (self.stage, self.reported) = (Some(report.stage), Some(report.stage));
        self.detail = muster_types::Lines(&report.detail).to_string();
        if report.facts.is_some() {
            (self.facts, self.facts_at) = (report.facts, Some(now));
        }
    }
}
