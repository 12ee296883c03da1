//! Explains how far a machine has come, why it probably goes no further, and what to do. It reads no clock and no file.

use std::time::Duration;

use muster_types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Addressing, BootConfig, BootMachine, BootStatus, Firmware, IPXE_UEFI, Mac, MachineStatus, SHIM, Stage};

/// The self-test of a large server.
const SELF_TEST: Duration = Duration::from_mins(5);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explanation {
    /// `None` if nothing was seen since the machine was turned on.
    pub stage: Option<Stage>,
    /// What the machine is doing, or the likely reason why it has stopped.
    pub cause: String,
    /// `None` while nothing is known to be wrong.
    pub remedy: Option<String>,
}

/// Cause and remedy.
type Finding = (String, String);

struct Case<'a> {
    status: &'a BootStatus,
    own: &'a MachineStatus,
    machine: &'a BootMachine,
    is_proxy: bool,
    since_power_on: Duration,
}

/// What is older than `since_power_on` belongs to an earlier boot. Pass `Duration::MAX` if that time is unknown.
pub fn explain(status: &BootStatus, mac: Mac, since_power_on: Duration, config: &BootConfig) -> Explanation {
    let Some(machine) = config.machine(mac) else {
        let cause = format!("the boot service does not list {mac}");
        return Explanation { stage: None, cause, remedy: Some("run `muster up`".to_owned()) };
    };
    let unseen = MachineStatus::default();
    let own = status.machines.get(&mac).unwrap_or(&unseen);
    let case = Case { status, own, machine, is_proxy: config.addressing == Addressing::Proxy, since_power_on };
    let stage = own.stage.filter(|_| own.stage_at.max(own.last_seen).is_some_and(|at| case.is_since_power_on(at)));
    let finding = match stage {
        Some(Stage::Running) => None,
        None => case.service().or_else(|| case.nothing_seen()),
        Some(stage) => case.evidence(stage).or_else(|| case.boot_loop(stage)).or_else(|| {
            let is_late = case.age(own.stage_at?) > patience(stage)?;
            let of_service = || case.service().filter(|_| stage < Stage::SentToDisk);
            is_late.then(|| of_service().unwrap_or_else(|| case.stopped_at(stage)))
        }),
    };
    match finding {
        Some((cause, remedy)) => Explanation { stage, cause, remedy: Some(remedy) },
        None => Explanation { stage, cause: case.activity(stage), remedy: None },
    }
}

/// How long a stage usually lasts at most. `None` if it has no usual length.
fn patience(stage: Stage) -> Option<Duration> {
    match stage {
        Stage::DhcpRequest
        | Stage::OfferAccepted
        | Stage::LoaderRequested
        | Stage::LoaderSent
        | Stage::LoaderStarted => Some(Duration::from_mins(1)),
        Stage::ConfigurationSent | Stage::InitramfsSent => Some(Duration::from_mins(3)),
        Stage::KernelSent | Stage::SentToDisk | Stage::Starting => Some(SELF_TEST),
        Stage::Installed => Some(2 * SELF_TEST),
        _ => None,
    }
}

fn finding(cause: impl Into<String>, remedy: impl Into<String>) -> Finding {
    (cause.into(), remedy.into())
}

impl Case<'_> {
    fn age(&self, time: Timestamp) -> Duration {
        self.status.time.duration_since(time).try_into().unwrap_or_default()
    }

    fn is_since_power_on(&self, time: Timestamp) -> bool {
        self.age(time) <= self.since_power_on
    }

    fn boots_disk(&self) -> bool {
        self.machine.boot == crate::Boot::Disk || (self.machine.once && self.own.is_committed)
    }

    fn activity(&self, stage: Option<Stage>) -> String {
        let doing = match stage {
            None if self.boots_disk() => "it boots from its disk",
            None => "it has not asked to boot yet; a server's self-test can take five minutes",
            Some(Stage::DhcpRequest) => "it is asking for an address",
            Some(Stage::OfferAccepted | Stage::LoaderRequested) => "it is fetching its boot loader",
            Some(Stage::LoaderSent | Stage::LoaderStarted) => "its boot loader is starting",
            Some(Stage::ConfigurationSent) => "it is fetching the kernel",
            Some(Stage::KernelSent) => "it is fetching the initramfs",
            Some(Stage::InitramfsSent) => "Linux is starting",
            Some(Stage::SentToDisk) => "it is booting from its disk",
            Some(reported) if self.own.detail.is_empty() => return reported.to_string(),
            Some(reported) => return format!("{reported}: {}", self.own.detail),
        };
        doing.to_owned()
    }

    fn service(&self) -> Option<Finding> {
        if self.boots_disk() {
            return None;
        }
        match (&self.status.serving, self.status.problems.first()) {
            (_, Some(problem)) => {
                Some(finding(&problem.cause, problem.remedy.as_deref().unwrap_or("look at the boot service's log")))
            }
            (None, None) => Some(finding("the boot service is not running", "run `muster up`")),
            // A direct cable has no link while the machine is off.
            (Some(serving), None) => (!serving.has_link && self.since_power_on > Duration::from_secs(30)).then(|| {
                finding(
                    format!("the interface {} has no link", serving.interface),
                    "check its cable and the switch port",
                )
            }),
        }
    }

    fn nothing_seen(&self) -> Option<Finding> {
        let is_alive = self.own.last_seen.is_some_and(|at| self.is_since_power_on(at));
        if let Some(error) = &self.own.reset_error {
            return Some(finding(
                format!("it is silent and cannot be reset: {}", error.cause),
                error.remedy.clone().unwrap_or_default(),
            ));
        }
        if self.boots_disk() {
            return self.interrupted();
        }
        if is_alive && self.own.observed.has_tried_http_boot {
            return Some(finding(
                "the firmware asks only for HTTP boot",
                "enable PXE over IPv4 for this card in the firmware's settings",
            ));
        }
        if is_alive {
            return Some(finding(
                "it has started the system on its disk instead of booting from the network",
                "put the network first in the firmware's boot order; installations often change that order",
            ));
        }
        if self.since_power_on <= SELF_TEST {
            return None;
        }
        let others = self.status.last_unknown.iter().filter(|(_, at)| self.is_since_power_on(**at));
        let others: Vec<String> = others.map(|(mac, _)| mac.to_string()).collect();
        if !others.is_empty() {
            return Some(finding(
                format!("no request has come from {}, but from {}", self.machine.mac, others.join(", ")),
                "if one of these is another card of the machine, or the MAC is mistyped, correct `mac`",
            ));
        }
        Some(finding(
            "no request has arrived: the machine is off, boots from its disk, or does not reach the boot network",
            "look at its console; check the boot order, that PXE is enabled for this card, the cable and the VLAN; make the switch \
             port an edge port (PortFast), because spanning tree blocks it for longer than firmware waits; let this machine's \
             firewall accept UDP port 67",
        ))
    }

    /// What is certainly wrong, however little time has passed.
    fn evidence(&self, stage: Stage) -> Option<Finding> {
        let (own, seen, address) = (self.own, &self.own.observed, self.machine.address);
        if let Some(other) = &own.second_boot_id {
            return Some(finding(
                format!(
                    "two machines, or two boots at once, have reported as {} (one has the boot id {other})",
                    self.machine.mac
                ),
                "find the second machine with this MAC in the switch's table, and disconnect it",
            ));
        }
        if stage == Stage::Failed {
            return Some(self.reported_failure());
        }
        if let Some(name) = seen.missing_files.first() {
            return Some(finding(
                format!("the boot service does not have the file {name}"),
                "run `muster up`, which sends it again",
            ));
        }
        if let Some(name) = &seen.expired_document {
            return Some(finding(format!("it has asked for `{name}` after the time allowed"), "run `muster up` again"));
        }
        if let Some(other) = seen.other_address.filter(|other| self.is_proxy && *other != address && !self.boots_disk())
        {
            return Some(finding(
                format!("the site's DHCP server has given it {other} instead of {address}"),
                format!("reserve {address} for {} on that server, or change the machine's address", self.machine.mac),
            ));
        }
        match (stage, own.firmware, seen.other_server) {
            (Stage::SentToDisk, ..) => self.interrupted(),
            (Stage::DhcpRequest, _, Some(server)) if !self.is_proxy => Some(finding(
                format!("it has taken an address from another DHCP server, {server}"),
                "remove that server from the boot network, or use proxyDHCP",
            )),
            (Stage::DhcpRequest | Stage::OfferAccepted, ..) if seen.has_declined => Some(finding(
                format!("it has found that another device uses its address {address}"),
                "give one of the two another address",
            )),
            (Stage::DhcpRequest, Some(firmware @ Firmware::Other(_)), _) if seen.loader.is_none() => Some(finding(
                format!("there is no boot loader for its firmware ({firmware})"),
                "only x86-64 with BIOS or 64-bit UEFI can boot; check the firmware's boot mode",
            )),
            (Stage::LoaderSent, ..) if seen.has_tried_http_boot => Some(self.loader_stopped()),
            _ => None,
        }
    }

    fn interrupted(&self) -> Option<Finding> {
        let own = self.own;
        (self.machine.once && own.is_committed && !own.is_installed && own.reported < Some(Stage::Installed)).then(|| {
            finding(
                "it has restarted without reporting the end of its installation, and one order allows only one installation",
                "if it does not come up from its disk, order the installation again",
            )
        })
    }

    fn reported_failure(&self) -> Finding {
        let detail = &self.own.detail;
        let is_clock =
            ["not valid yet", "not yet valid", "certificate expired", "clock"].iter().any(|sign| detail.contains(sign));
        let remedy = if is_clock {
            "check the clock of the machine that runs the boot service, from which booting machines take the time"
        } else {
            "remove the cause, and run `muster up` again; the machine's console may show more"
        };
        finding(format!("it has failed: {detail}"), remedy)
    }

    /// A machine that has come further than before is no longer in its loop.
    fn boot_loop(&self, stage: Stage) -> Option<Finding> {
        let previous = self.own.previous.filter(|previous| self.own.repeats >= 2 && stage <= *previous)?;
        let is_normal =
            previous == Stage::Running || (previous == Stage::SentToDisk && self.since_power_on > 3 * SELF_TEST);
        (!is_normal && previous != Stage::Starting).then(|| {
            let (cause, remedy) = self.stopped_at(previous);
            (format!("{} boots in a row have ended at the stage `{previous}`: {cause}", self.own.repeats), remedy)
        })
    }

    fn stopped_at(&self, stage: Stage) -> Finding {
        let server = self.status.serving.as_ref().map(|serving| serving.server);
        let port = server.map_or_else(|| "for HTTP".to_owned(), |server| server.port().to_string());
        if let Some(transfer) = self.own.observed.failed_transfer.as_ref().filter(|_| stage < Stage::InitramfsSent) {
            return finding(
                format!("a download has failed: {transfer}"),
                "the loader prints the cause on the console and tries again; check the cable, the MTU and the machine's memory",
            );
        }
        match stage {
            Stage::DhcpRequest if self.is_proxy => finding(
                "it gets no address from the site's DHCP server",
                format!("add a reservation for {} there", self.machine.mac),
            ),
            Stage::DhcpRequest => finding(
                "it asks for an address, but does not take the offer",
                "if the switch has DHCP snooping, make the boot service's port a trusted one",
            ),
            Stage::OfferAccepted | Stage::LoaderRequested => finding(
                "it has an address, but has not fetched its boot loader",
                format!(
                    "let the firewall accept UDP ports 69 and 4011 and TCP port {port}; check that no other server names a boot file"
                ),
            ),
            Stage::LoaderSent | Stage::LoaderStarted => self.loader_stopped(),
            Stage::ConfigurationSent => finding(
                "the loader has its configuration, but has not fetched the kernel",
                "the loader prints the cause on the console and tries again; check the cable and the MTU",
            ),
            Stage::KernelSent => finding(
                "the loader has the kernel, but has not fetched the initramfs: Secure Boot refuses the kernel, or memory is short",
                "look at the console; use a signed kernel, or turn Secure Boot off",
            ),
            Stage::InitramfsSent => finding(
                "Linux was loaded but has not reported: it may have no driver or firmware for the network card, or too little memory",
                format!(
                    "the console lists PCI devices without a driver; add it to the image; let the firewall accept TCP port {port}"
                ),
            ),
            Stage::SentToDisk | Stage::Installed => finding(
                "it should boot from its disk, but its system has not come up",
                "put that disk next after the network in the firmware's boot order, and keep the boot mode (BIOS or UEFI); look at the console",
            ),
            Stage::Failed => self.reported_failure(),
            _ => finding(
                format!("it has come no further than `{stage}`"),
                "look at its console; check its memory and its watchdog",
            ),
        }
    }

    fn loader_stopped(&self) -> Finding {
        let (loader, has_started) = (self.own.observed.loader.as_deref(), self.own.stage == Some(Stage::LoaderStarted));
        let has_started = has_started
            || (self.own.stage < Some(Stage::LoaderSent) && self.own.previous == Some(Stage::LoaderStarted));
        let address =
            self.status.serving.as_ref().map_or("the boot service".to_owned(), |it| it.server.ip().to_string());
        match loader {
            Some(SHIM) if has_started && self.is_proxy => finding(
                "GRUB asks the site's DHCP server for its configuration",
                format!("set the next server of this machine to {address} there; `muster plan` prints the setting"),
            ),
            Some(SHIM) if has_started => finding(
                "shim has fetched GRUB, which has not asked for its configuration: it may be revoked",
                "build the image again for current loaders; without Secure Boot, choose the loader `ipxe`",
            ),
            Some(SHIM) => finding(
                "shim was sent, but has not asked for GRUB: the firmware may not trust the Microsoft CA that has signed it (2011 or \
                 2023), or has revoked it",
                "allow the third-party UEFI CA in the firmware's settings, update the firmware, or build the image again for a current shim",
            ),
            _ if has_started => finding(
                "iPXE has started, but has not fetched its script",
                "let the firewall accept the boot service's HTTP port; if iPXE was built without HTTP, choose another loader",
            ),
            Some(IPXE_UEFI) if self.own.observed.has_tried_http_boot => finding(
                "the firmware has refused iPXE, which is not signed for Secure Boot",
                format!(
                    "choose the loader `grub`; with proxyDHCP, also set the next server to {address} on the site's DHCP server"
                ),
            ),
            _ => finding(
                "iPXE was sent, but has not asked for an address: spanning tree blocks the port after iPXE has reset the link, iPXE \
                 does not work with this card, or Secure Boot has refused it",
                "make the switch port an edge port (PortFast); otherwise choose the loader `grub` (UEFI), or a newer build of iPXE",
            ),
        }
    }
}
