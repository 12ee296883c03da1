//! Plans what happens to the disks, the power and the images of machines, and checks that they can boot. Changes nothing.

mod checks;
mod service;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;

use futures_util::future::try_join_all;
use muster_bmc::{BmcAddress, BmcError, Power};

use muster_provider::{BootChange, BootChangeKind, BootPlan, MachineState, ProviderError, WantedMachine};
use muster_stdx::chain;
use muster_types::{Mac, fold_names};

use crate::boot::config;
use crate::file::definition::{Definition, Mode, subnet_in};
use crate::file::installer::Target;
use crate::hardware::{Marks, rule};
use crate::metal::Metal;
use crate::network::has_agent;
use crate::observe;
use crate::record::migrations;
use crate::record::{Progress, Record};

/// A machine of the file, with its record. That of a new one belongs to the node that has had the machine until now.
struct Listed<'a> {
    wanted: &'a WantedMachine,
    definition: Definition,
    record: Option<Record>,
}

/// The entries for one machine.
#[derive(Default)]
struct Entries {
    changes: Vec<(BootChangeKind, String, String)>,
    warnings: Vec<String>,
    /// Its BMC lists only other cards.
    mismatch: Option<(Mac, BmcAddress)>,
}

pub(crate) async fn plan(metal: &Metal, wanted: &[WantedMachine]) -> Result<BootPlan, ProviderError> {
    let records = metal.records.all()?;
    let all: Vec<Listed<'_>> =
        wanted.iter().map(|wanted| Listed::new(metal, wanted, &records)).collect::<Result<_, _>>()?;
    checks::check_file(metal, &all)?;
    let selected: Vec<&Listed<'_>> = all.iter().filter(|listed| listed.wanted.is_selected).collect();
    let entries = try_join_all(selected.iter().map(|listed| Box::pin(listed.entries(metal, &all)))).await?;
    let mismatches: Vec<_> = entries.iter().filter_map(|entries| entries.mismatch.clone()).collect();
    if !mismatches.is_empty() {
        return Err(crate::power::mismatch(&mismatches));
    }
    let (mut plan, mut warnings) = (BootPlan::default(), BTreeMap::<String, Vec<&str>>::new());
    for (listed, entries) in selected.iter().zip(entries) {
        let node = Some(listed.wanted.name.clone());
        let changes = entries.changes.into_iter();
        plan.changes.extend(changes.map(|(kind, name, reason)| BootChange { kind, node: node.clone(), name, reason }));
        for warning in entries.warnings {
            warnings.entry(warning).or_default().push(listed.wanted.name.as_str());
        }
    }
    plan.warnings.extend(warnings.into_iter().map(|(warning, nodes)| format!("{}: {warning}", fold_names(nodes))));
    let mut groups: BTreeMap<Option<&str>, Vec<&Listed<'_>>> = BTreeMap::new();
    for listed in
        selected.into_iter().filter(|listed| listed.wanted.is_new || listed.own().is_some_and(Record::is_served))
    {
        groups.entry(listed.definition.boot.boot_from.as_deref()).or_default().push(listed);
    }
    for (group, machines) in groups {
        Box::pin(service::plan_service(metal, group, (&machines, &all), &mut plan)).await?;
    }
    Ok(plan)
}

/// The record of a machine of the file, with the parts that were not recorded. For a new node, that of its predecessor.
pub(crate) fn record_of(
    wanted: &WantedMachine,
    definition: &Definition,
    records: &[Record],
) -> Result<Option<Record>, ProviderError> {
    let is_own = |record: &&Record| {
        let is_same = record.mac == definition.mac;
        if wanted.is_new { is_same } else { record.name == wanted.name && (is_same || wanted.made_from.is_some()) }
    };
    let Some(mut record) = records.iter().find(is_own).cloned() else { return Ok(None) };
    record.network =
        Some(migrations::network_of(&record, &definition.settings, wanted.made_from.as_deref().and_then(subnet_in))?);
    record.boot.drivers.get_or_insert_with(|| definition.settings.drivers.clone());
    Ok(Some(record))
}

fn refused(message: String, hint: &str) -> ProviderError {
    ProviderError::permanent("plan", message).hint(hint)
}

impl<'a> Listed<'a> {
    fn new(metal: &Metal, wanted: &'a WantedMachine, records: &[Record]) -> Result<Self, ProviderError> {
        let definition = Definition::new(metal.block.as_ref(), wanted.settings.as_ref())?;
        let record = record_of(wanted, &definition, records)?;
        Ok(Self { wanted, definition, record })
    }

    /// The record, unless the node gets a new one.
    fn own(&self) -> Option<&Record> {
        self.record.as_ref().filter(|_| !self.wanted.is_new)
    }

    /// Whether `boot_from` with this value means its group.
    fn is_in(&self, group: Option<&str>) -> bool {
        group.is_some_and(|group| group == self.wanted.group || group == self.wanted.name.group().as_str())
    }

    fn is_before(&self, progress: Progress) -> bool {
        self.wanted.is_new || self.own().is_some_and(|record| record.progress < progress)
    }

    fn address(&self) -> Option<Ipv4Addr> {
        self.own().map(|record| record.address).or(self.definition.address)
    }

    async fn entries(&self, metal: &Metal, all: &[Listed<'_>]) -> Result<Entries, ProviderError> {
        let (mut entries, boot) = (Entries::default(), &self.definition.boot);
        let name = self.wanted.name.to_string();
        if Path::new(&boot.loader).is_absolute() && self.wanted.is_new {
            config::own_loader(Path::new(&boot.loader))?;
        }
        if self.wanted.is_new {
            entries.changes.push((BootChangeKind::Settings, name.clone(), self.description()));
            entries
                .changes
                .extend(self.enrolment_risk().map(|reason| (BootChangeKind::Unverified, name.clone(), reason)));
        }
        // A protected machine stays as it is until it may be replaced.
        let is_other_mode = self.own().is_some_and(|record| record.mode != self.definition.mode);
        if !is_other_mode {
            self.plan_edits(metal, &mut entries).await?;
        }
        self.plan_power(metal, all, &mut entries).await?;
        match self.definition.mode {
            _ if is_other_mode => {}
            Mode::Diskless => self.plan_diskless(metal, &mut entries)?,
            _ if !self.is_before(Progress::Installed) || self.has_finished(metal).await => {}
            Mode::Disk => self.plan_disk(&mut entries),
            Mode::Installer => {
                let target = Target {
                    definition: &self.definition,
                    name: &self.wanted.name,
                    address: self.address().unwrap_or(Ipv4Addr::UNSPECIFIED),
                };
                target.files().and_then(|_| target.answers())?;
                let reason = "its installer may erase any of its disks; Muster cannot guard them".to_owned();
                entries.changes.push((BootChangeKind::Overwrite(None), format!("{name}/*"), reason));
            }
        }
        entries.changes.extend(self.plan_settings().map(|(kind, reason)| (kind, name, reason)));
        Ok(entries)
    }

    /// Why another machine could be enrolled in the place of this one, and get its secrets.
    fn enrolment_risk(&self) -> Option<String> {
        let Definition { mode, boot, .. } = &self.definition;
        let risk = "only its MAC address identifies it, which any machine on the boot network can claim";
        match mode {
            Mode::Installer => Some(format!("with an installer, {risk}")),
            Mode::Disk | Mode::Diskless if boot.verify_console => None,
            Mode::Disk | Mode::Diskless => {
                Some(format!("unless its BMC shows its console, {risk}; `verify_console: true` refuses that"))
            }
        }
    }

    /// Its entry, as it was read from the file or a table.
    fn description(&self) -> String {
        let Definition { mac, address, boot, settings, .. } = &self.definition;
        let mut parts = vec![format!("MAC {mac}")];
        parts.extend(address.map(|address| format!("address {address}")));
        parts.extend(boot.bmc.as_ref().map(|bmc| format!("BMC {bmc}")));
        parts.extend(boot.disk.as_ref().map(|disk| format!("disk {disk}")));
        parts.extend((boot.loader != "auto").then(|| format!("loader {}", boot.loader)));
        parts.extend(settings.cards.iter().map(|entry| format!("{} on {}", entry.name, entry.cards.join("+"))));
        parts.extend(settings.router.then(|| "router of the boot network".to_owned()));
        let may_restart = boot.bmc.is_some() && boot.boot_mode.is_none();
        parts.join(", ")
            + if may_restart { "; if it stays silent, it may be restarted in the other boot mode" } else { "" }
    }

    /// A machine without a system boots again as the file says. One with a system is changed in place.
    async fn plan_edits(&self, metal: &Metal, entries: &mut Entries) -> Result<(), ProviderError> {
        let Some(record) = self.own() else { return Ok(()) };
        let mut add = |kind, reason: &str| entries.changes.push((kind, record.name.to_string(), reason.to_owned()));
        let new = Definition { mac: record.mac, ..self.definition.clone() }.network(record.address)?;

        if observe::is_unwritten(metal, record).await {
            let request = metal.image_request(self.wanted.image.as_ref(), &self.wanted.content);
            let has_old_image = metal.images.current(&request)?.is_none_or(|image| image != record.image);
            if has_old_image && record.mode != Mode::Diskless {
                add(BootChangeKind::Image, "it gets a new image");
            }
            // A first stage that waits for its order needs no new boot for these.
            let is_late = |key: &String| {
                !record.has_order_to_write() && ["`disk`", "`verify_console`", "`bmc_user`"].contains(&key.as_str())
            };
            let has_old_network = record.network.as_ref() != Some(&new);
            if has_old_image || has_old_network || !record.boot.differences(&self.definition.boot).iter().all(is_late) {
                add(BootChangeKind::Restart, "it has no system yet, and boots again as the file says");
            }
            return Ok(());
        }

        if record.mac != self.definition.mac {
            if has_agent(record.address).await {
                let message = format!(
                    "{} still answers, so its card {} has not become {}",
                    record.name, record.mac, self.definition.mac
                );
                return Err(refused(
                    message,
                    &format!("correct `mac`, or run `muster node stop {}` first", record.name),
                ));
            }
            let way = if record.mode == Mode::Disk {
                "it is shut down and booted from the network, and only that address is changed on its disk"
            } else {
                "correct the network of its system by hand"
            };
            add(BootChangeKind::Card, &format!("its card {} becomes {}; {way}", record.mac, self.definition.mac));
        }
        let record = &mut record.clone();
        entries.warnings.extend(crate::repair::network::compare(metal, record).await);
        let old = record.network.clone().unwrap_or_default();
        if old != new {
            add(BootChangeKind::Network, &format!("its network changes: {}", old.differences(&new)));
            let problem = crate::repair::network::check(metal, record, &new).await.err();
            entries
                .warnings
                .extend(problem.map(|it| format!("no network will change because of {}; {}", it.message, it.hint)));
        }
        let subnet = self.wanted.made_from.as_deref().and_then(subnet_in).filter(|_| record.mode == Mode::Installer);
        let subnet = subnet.filter(|subnet| Some(*subnet) != self.definition.settings.subnet);
        entries
            .warnings
            .extend(subnet.map(|subnet| format!("its installer has set up {subnet}; change that on the node")));
        Ok(())
    }

    fn plan_settings(&self) -> Option<(BootChangeKind, String)> {
        let boot = &self.definition.boot;
        let record = self.own().filter(|record| record.boot != *boot)?;
        let keys = record.boot.differences(boot);
        let among = |names: &[&str]| {
            let found = keys.iter().filter(|key| names.contains(&key.trim_matches('`'))).map(String::as_str);
            Some(found.collect::<Vec<_>>().join(", ")).filter(|found| !found.is_empty() && !record.is_unfinished())
        };
        let mut parts = vec![format!("new value of {}", keys.join(", "))];
        if record.mode != Mode::Diskless {
            let of_network: &[&str] = if record.mode == Mode::Installer { &["gateway", "dns"] } else { &[] };
            let late = among(&[&["disk", "arguments", "console", "drivers"], of_network].concat());
            parts.extend(late.map(|keys| format!("its installed system keeps the old {keys}")));
        } else if among(&["boot_from", "boot_interface", "http_port"]).is_some() {
            parts.push("until `muster node reboot`, it needs `muster up` after a power cut".to_owned());
        }
        let new_bmc = among(&["bmc"]).and(boot.bmc.as_ref());
        parts.extend(new_bmc.map(|bmc| format!("`stop` and healing switch the machine that {bmc} controls")));
        Some((if new_bmc.is_some() { BootChangeKind::Bmc } else { BootChangeKind::Settings }, parts.join("; ")))
    }

    async fn has_finished(&self, metal: &Metal) -> bool {
        let Some(record) = self.own() else { return false };
        observe::has_finished(metal, record).await
    }

    /// Whether the run tells the machine to boot, although it may run a system that is not Muster's.
    async fn is_booted_anew(&self, metal: &Metal, entries: &Entries) -> bool {
        let Some(record) = self.own() else { return self.wanted.is_new };
        record.is_unfinished()
            && !self.has_finished(metal).await
            && (record.attempt.begun_at.is_none()
                || entries.changes.iter().any(|(kind, ..)| *kind == BootChangeKind::Restart)
                || observe::observe(metal, record).await.state == MachineState::Failed)
    }

    /// A BMC that cannot be used is a problem of its machine only.
    async fn plan_power(&self, metal: &Metal, all: &[Listed<'_>], entries: &mut Entries) -> Result<(), ProviderError> {
        let (name, is_untouched) = (self.wanted.name.to_string(), self.is_before(Progress::Started));
        let Some(bmc) = metal.bmcs.of(&self.definition.boot)? else {
            entries.warnings.extend(is_untouched.then(|| {
                "there is no `bmc`, so Wake-on-LAN is tried; otherwise you are asked to turn on the power".to_owned()
            }));
            return Ok(());
        };
        let is_own = |record: &Record| {
            !record.is_unfinished() && record.mac == self.definition.mac && record.boot.bmc == self.definition.boot.bmc
        };
        if let Some(record) = self.own().filter(|record| is_own(record))
            && (has_agent(record.address).await || metal.bmcs.for_observing(&record.boot).is_none())
        {
            return Ok(());
        }
        match bmc.power().await {
            Ok(Power::On) if !self.record.as_ref().is_some_and(is_own) && self.is_booted_anew(metal, entries).await => {
                let reason = format!("it is running, and is reset through {} without a shutdown", bmc.address());
                entries.changes.push((BootChangeKind::Reset, name.clone(), reason));
            }
            Ok(_) => {}
            Err(error @ BmcError::CertificateChanged { .. }) => {
                entries.changes.push((
                    BootChangeKind::Certificate,
                    format!("{name}/bmc"),
                    format!("{error}; it gets the password from now on"),
                ));
                return Ok(());
            }
            Err(error) => {
                entries.warnings.push(format!("{}; {}", chain(&error), error.hint()));
                return Ok(());
            }
        }
        let macs = metal.bmcs.other_cards(&bmc, self.definition.mac).await.unwrap_or_default();
        if macs.is_empty() {
            return Ok(());
        }
        if let Some(other) = all.iter().find(|other| macs.contains(&other.definition.mac)) {
            let message =
                format!("{} controls the machine of {}, not that of {name}", bmc.address(), other.wanted.name);
            return Err(refused(message, "correct `bmc` or `mac` of the two entries"));
        }
        // A BMC that has booted the node is the right one.
        if !self.own().is_some_and(is_own) {
            entries.mismatch = Some((self.definition.mac, bmc.address().clone()));
        }
        Ok(())
    }

    fn plan_disk(&self, entries: &mut Entries) {
        let (node, named) = (&self.wanted.name, self.definition.boot.disk.as_deref());
        let image = self.wanted.image.as_deref().unwrap_or(muster_images::DEBIAN_12);
        let known = self.record.as_ref().and_then(|record| {
            let hardware = record.hardware.as_ref()?;
            hardware.choose(named).ok().map(|disk| (record, disk, hardware.id_of(disk)))
        });
        let rule = named.and_then(rule);
        let named = named.filter(|_| rule.is_none());
        let (id, content) = match known {
            Some((record, _, id))
                if self.wanted.is_new && !record.is_unfinished() && record.disk.as_deref() == Some(id) =>
            {
                (Some(id), Some(format!("the system and the data of {}", record.name)))
            }
            Some((record, disk, id)) => {
                let is_own = !self.wanted.is_new && disk.mark == Marks::of(&record.token).unfinished;
                (Some(id), (!disk.content.is_empty() && !is_own).then(|| disk.to_string()))
            }
            None => (named, (self.wanted.may_destroy && named.is_some()).then(|| "whatever is on it".to_owned())),
        };
        let name = id.map_or_else(|| node.to_string(), |id| format!("{node}/{id}"));
        entries.changes.push(match content {
            Some(content) => {
                (BootChangeKind::Overwrite(id.map(str::to_owned)), name, format!("{image} overwrites {content}"))
            }
            None if let Some(rule) = rule => match known {
                Some((_, disk, id)) => (
                    BootChangeKind::InstallOn(id.to_owned()),
                    name,
                    format!("{image} is written to its {rule} disk, {disk}"),
                ),
                None => (
                    BootChangeKind::Install,
                    name,
                    format!("its disks are only read, so that the next plan can show the {rule}"),
                ),
            },
            None if id.is_some() => (BootChangeKind::Install, name, format!("{image} is written to it if it is blank")),
            None => (BootChangeKind::Install, name, format!("{image} is written to its only disk if that is blank")),
        });
    }

    fn plan_diskless(&self, metal: &Metal, entries: &mut Entries) -> Result<(), ProviderError> {
        let (name, boot) = (self.wanted.name.to_string(), &self.definition.boot);
        let Some(record) = self.own() else {
            let reason = "it runs from memory, and keeps a key in its TPM or else in a UEFI variable; with neither, it waits for \
                          `muster up` or `muster serve` after each boot";
            entries.changes.push((BootChangeKind::Settings, name, reason.to_owned()));
            let warning = match &boot.boot_from {
                None => {
                    "without `boot_from`, a boot needs the boot service on this machine, which `muster up` or `muster serve` starts"
                }
                Some(_) if boot.power_from_head && boot.bmc.is_some() => return Ok(()),
                Some(_) => {
                    "after a power cut, the firmware must turn the power on and repeat its network boot until the head is up; \
                            with `power_from_head: true`, the head does that through the BMCs"
                }
            };
            entries.warnings.push(warning.to_owned());
            return Ok(());
        };
        entries.warnings.extend(observe::without_key(record).map(str::to_owned));
        match metal.images.current(&metal.image_request(self.wanted.image.as_ref(), &self.wanted.content))? {
            Some(image) if image == record.image => {}
            Some(image) if record.rejected_image.as_ref() == Some(&image.id) => entries.warnings.push(format!(
                "the image {} was rolled back, so {} stays until the file or `muster image build --refresh` gives another one",
                image.id, record.image.id
            )),
            _ => {
                let reason = format!("it gets a new image, which it takes at its next reboot: `muster node reboot @{} --batch 1`", self.wanted.group);
                entries.changes.push((BootChangeKind::Image, name, reason));
            }
        }
        Ok(())
    }
}
