//! Plans what happens to the disks, the power and the images of machines, and checks that they can boot. Changes nothing.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;

use futures_util::future::try_join_all;
use muster_bmc::{BmcError, Power};
use muster_netboot::{Addressing, BootError, InterfaceChoice, ServerKind, SiteServer, site_setting};
use muster_provider::{BootChange, BootChangeKind, BootPlan, MachineState, ProviderError, WantedMachine};
use muster_stdx::chain;
use muster_types::{Mac, fold_names};

use crate::boot::link::Server;
use crate::boot::{config, services};
use crate::file::definition::{Definition, Mode};
use crate::file::installer::Target;
use crate::hardware::Marks;
use crate::metal::Metal;
use crate::network::has_agent;
use crate::observe;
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
}

pub(crate) async fn plan(metal: &Metal, wanted: &[WantedMachine]) -> Result<BootPlan, ProviderError> {
    let all: Vec<Listed<'_>> = wanted.iter().map(|wanted| Listed::new(metal, wanted)).collect::<Result<_, _>>()?;
    check_file(metal, &all)?;
    let selected: Vec<&Listed<'_>> = all.iter().filter(|listed| listed.wanted.is_selected).collect();
    let entries = try_join_all(selected.iter().map(|listed| Box::pin(listed.entries(metal, &all)))).await?;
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
        Box::pin(plan_service(metal, group, (&machines, &all), &mut plan)).await?;
    }
    Ok(plan)
}

fn refused(message: String, hint: &str) -> ProviderError {
    ProviderError::permanent("plan", message).hint(hint)
}

fn check_file(metal: &Metal, all: &[Listed<'_>]) -> Result<(), ProviderError> {
    let (mut seen, recorded) = (BTreeMap::new(), metal.records.all()?);
    for listed @ Listed { wanted: WantedMachine { name, .. }, definition, .. } in all {
        let addresses = [Some(definition.mac.to_string()), definition.address.map(|address| address.to_string())];
        for value in addresses.into_iter().chain([definition.boot.bmc.as_ref().map(ToString::to_string)]).flatten() {
            if let Some(other) = seen.insert(value.clone(), name) {
                return Err(refused(format!("{other} and {name} both have {value}"), "correct one of the two entries"));
            }
        }
        if let Some(own) = listed.own().filter(|own| definition.address.is_some_and(|address| address != own.address)) {
            let hint = format!("write that as its `address`, or set it up anew with `muster node replace {name}`");
            return Err(refused(format!("{name} has {}, and nodes keep their addresses", own.address), &hint));
        }
        let stays = |record: &&Record| {
            record.mac != definition.mac && all.iter().any(|other| other.own().is_some_and(|own| own.mac == record.mac))
        };
        if let Some(other) = recorded.iter().filter(stays).find(|record| Some(record.address) == definition.address) {
            return Err(refused(
                format!("{name} cannot have {}, since {} has it", other.address, other.name),
                "choose another address",
            ));
        }
        match (config::addressing(&metal.settings)?, definition.address) {
            (Addressing::Proxy, None) => {
                let hint = "reserve an address for it at the site's DHCP server, and write that as `address` next to its `mac`";
                return Err(refused(format!("{name} needs an address, since nodes must keep theirs"), hint));
            }
            (Addressing::Own { subnet, gateway, .. }, Some(address))
                if address <= subnet.network() || address >= subnet.broadcast() || gateway == Some(address) =>
            {
                return Err(refused(
                    format!("{address} of {name} is no address for a machine in {subnet}"),
                    "correct `address`",
                ));
            }
            _ => {}
        }
        let is_diskless = |other: &Listed<'_>| other.definition.mode == Mode::Diskless;
        let mut heads =
            all.iter().filter(|other| definition.boot.boot_from.as_deref() == Some(other.wanted.name.group().as_str()));
        if let Some(head) = heads.find(|other| is_diskless(other)) {
            let message = format!("{name} cannot boot from {}, which has no disk for the files", head.wanted.name);
            return Err(refused(message, "let it boot from a group that is not `diskless`"));
        }
    }
    Ok(())
}

impl<'a> Listed<'a> {
    fn new(metal: &Metal, wanted: &'a WantedMachine) -> Result<Self, ProviderError> {
        let definition = Definition::new(metal.block.as_ref(), wanted.settings.as_ref())?;
        let record = metal.records.of_mac(definition.mac)?.filter(|record| wanted.is_new || record.name == wanted.name);
        Ok(Self { wanted, definition, record })
    }

    /// The record, unless the node gets a new one.
    fn own(&self) -> Option<&Record> {
        self.record.as_ref().filter(|_| !self.wanted.is_new)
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
        self.plan_power(metal, all, &mut entries).await?;
        match self.own().map_or(self.definition.mode, |record| record.mode) {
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
            let late = among(&["disk", "arguments", "console", "gateway", "dns"]);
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
    async fn is_booted_anew(&self, metal: &Metal) -> bool {
        let Some(record) = self.own() else { return self.wanted.is_new };
        record.is_unfinished()
            && !self.has_finished(metal).await
            && (record.attempt.begun_at.is_none()
                || record.boot.bmc != self.definition.boot.bmc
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
        let is_own = |record: &Record| !record.is_unfinished() && record.boot.bmc == self.definition.boot.bmc;
        if let Some(record) = self.own().filter(|record| is_own(record))
            && (has_agent(record.address).await || metal.bmcs.for_observing(&record.boot).is_none())
        {
            return Ok(());
        }
        match bmc.power().await {
            Ok(Power::On) if !self.record.as_ref().is_some_and(is_own) && self.is_booted_anew(metal).await => {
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
        let macs: Vec<Mac> =
            bmc.macs().await.unwrap_or_default().into_iter().filter_map(|mac| Mac::new(mac).ok()).collect();
        if macs.is_empty() || macs.contains(&self.definition.mac) {
            return Ok(());
        }
        if let Some(other) = all.iter().find(|other| macs.contains(&other.definition.mac)) {
            let message =
                format!("{} controls the machine of {}, not that of {name}", bmc.address(), other.wanted.name);
            return Err(refused(message, "correct `bmc` or `mac` of the two entries"));
        }
        entries
            .warnings
            .push(format!("its BMC does not list {}; check that `mac` and `bmc` belong together", self.definition.mac));
        Ok(())
    }

    fn plan_disk(&self, entries: &mut Entries) {
        let (node, named) = (&self.wanted.name, self.definition.boot.disk.as_deref());
        let image = self.wanted.image.as_deref().unwrap_or(muster_images::DEBIAN_12);
        let known =
            self.record.as_ref().and_then(|record| Some((record, record.hardware.as_ref()?.choose(named).ok()?)));
        let (id, content) = match known {
            Some((record, disk)) if self.wanted.is_new && record.disk.as_deref() == Some(disk.id()) => {
                (Some(disk.id()), Some(format!("the system and the data of {}", record.name)))
            }
            Some((record, disk)) => {
                let is_own = !self.wanted.is_new && disk.mark == Marks::of(&record.token).unfinished;
                (Some(disk.id()), (!disk.content.is_empty() && !is_own).then(|| disk.to_string()))
            }
            None => (named, (self.wanted.may_destroy && named.is_some()).then(|| "whatever is on it".to_owned())),
        };
        let name = id.map_or_else(|| node.to_string(), |id| format!("{node}/{id}"));
        entries.changes.push(match content {
            Some(content) => {
                (BootChangeKind::Overwrite(id.map(str::to_owned)), name, format!("{image} overwrites {content}"))
            }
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
                let reason = format!("it gets a new image, which it takes at its next reboot: `muster node reboot @{} --batch 1`", record.name.group());
                entries.changes.push((BootChangeKind::Image, name, reason));
            }
        }
        Ok(())
    }
}

/// `machines`: those that one service has to serve, and all of the file.
async fn plan_service(
    metal: &Metal,
    group: Option<&str>,
    (machines, all): (&[&Listed<'_>], &[Listed<'_>]),
    plan: &mut BootPlan,
) -> Result<(), ProviderError> {
    let server = services::server_of(metal, group).await?;
    let status = match &server {
        Some(server) => services::status(metal, server).await.ok().filter(|status| status.serving.is_some()),
        None => None,
    };
    let is_served = |listed: &Listed<'_>| {
        status.as_ref().zip(listed.own()).is_some_and(|(status, record)| status.machines.contains_key(&record.mac))
    };
    let lacking: Vec<&Listed<'_>> = machines.iter().copied().filter(|listed| !is_served(listed)).collect();
    if lacking.is_empty() {
        return Ok(());
    }
    let head = || all.iter().find(|head| Some(head.wanted.name.group().as_str()) == group)?.address();
    let address = match (&status, group) {
        (Some(status), _) => status.serving.as_ref().map(|serving| *serving.server.ip()),
        (None, None) => Some(check_own_link(metal, &lacking).await?),
        (None, Some(_)) => head(),
    };
    let protocols = if metal.settings.proxy { "proxyDHCP, TFTP and HTTP" } else { "DHCP, TFTP and HTTP" };
    let nodes = fold_names(lacking.iter().map(|listed| listed.wanted.name.as_str()));
    let lasts = lacking.iter().any(|listed| listed.definition.mode == Mode::Diskless);
    let has_passwords = group.is_some() && lacking.iter().any(|listed| listed.definition.boot.power_from_head);
    let place =
        server.map_or_else(|| format!("the first node of {}", group.unwrap_or_default()), |server| server.to_string());
    let reason = format!(
        "{place} serves {protocols} to {nodes}{}{}",
        if lasts { "" } else { " during the installation" },
        if has_passwords { ", and stores the passwords of their BMCs" } else { "" }
    );
    let name = format!("boot/{}", group.or(metal.settings.interface.as_deref()).unwrap_or_default());
    plan.changes.push(BootChange { kind: BootChangeKind::Service, node: None, name, reason });
    let with_grub = lacking.iter().filter(|listed| metal.settings.proxy && listed.definition.boot.loader == "grub");
    let with_grub: Vec<(Mac, Ipv4Addr)> =
        with_grub.filter_map(|listed| Some((listed.definition.mac, listed.address()?))).collect();
    if let Some(address) = address.filter(|_| !with_grub.is_empty()) {
        let settings =
            SiteServer::ALL.map(|site| format!("\n{site}:\n{}", site_setting(site, address, &with_grub).trim_end()));
        plan.warnings.push(format!(
            "GRUB asks the site's DHCP server for its files, so that server needs a setting:{}",
            settings.concat()
        ));
    } else if metal.settings.proxy {
        plan.warnings.push(format!("{nodes}: Secure Boot refuses iPXE; for such machines, set `loader: grub`"));
    }
    Ok(())
}

/// Returns the address from which this machine would serve.
async fn check_own_link(metal: &Metal, machines: &[&Listed<'_>]) -> Result<Ipv4Addr, ProviderError> {
    let failed = |error| services::failed(&Server::Own, &error);
    let name = metal.settings.interface.clone().ok_or_else(|| {
        refused(
            "the file does not say on which network card this machine serves".to_owned(),
            "set `interface` under `metal`",
        )
    })?;
    let interface = muster_netboot::interface(&InterfaceChoice::Name(name)).map_err(failed)?;
    let address = interface.address_in(metal.settings.subnet.filter(|_| !metal.settings.proxy)).map_err(failed)?;
    if !metal.settings.proxy {
        let macs: Vec<Mac> = machines.iter().map(|listed| listed.definition.mac).collect();
        let others = muster_netboot::probe(&interface, &macs).await.map_err(failed)?;
        if let Some(other) = others.iter().find(|other| other.kind == ServerKind::GivesAddresses) {
            return Err(failed(BootError::OtherServer { interface: interface.name, address: other.address }));
        }
    }
    Ok(address)
}
