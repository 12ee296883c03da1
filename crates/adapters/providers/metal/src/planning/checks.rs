//! Refuses files whose machines cannot be booted as they say.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use muster_netboot::Addressing;
use muster_provider::{ProviderError, WantedMachine};

use super::{Listed, refused};
use crate::boot::config;
use crate::file::definition::Mode;
use crate::metal::Metal;
use crate::record::Record;

pub(super) fn check_file(metal: &Metal, all: &[Listed<'_>]) -> Result<(), ProviderError> {
    let (mut seen, recorded) = (BTreeMap::new(), metal.records.all()?);
    for listed @ Listed { wanted: WantedMachine { name, .. }, definition, .. } in all {
        check_mode(listed, all)?;
        let values = [
            Some(definition.mac.to_string()),
            definition.address.map(|address| address.to_string()),
            definition.boot.bmc.as_ref().map(ToString::to_string),
        ];
        for value in values.into_iter().flatten().chain(further_addresses(listed)?) {
            if let Some(other) = seen.insert(value.clone(), name) {
                return Err(refused(format!("{other} and {name} both have {value}"), "correct one of the two entries"));
            }
        }
        if let Some(own) = listed.own().filter(|own| definition.address.is_some_and(|address| address != own.address)) {
            let hint = format!("write that as its `address`, or set it up anew with `muster node replace {name}`");
            return Err(refused(format!("{name} has {}, and nodes keep their addresses", own.address), &hint));
        }
        let stays = |record: &&Record| {
            record.name != *name && all.iter().any(|other| other.own().is_some_and(|own| own.mac == record.mac))
        };
        if let Some(other) = recorded.iter().filter(stays).find(|record| Some(record.address) == definition.address) {
            return Err(refused(
                format!("{name} cannot have {}, since {} has it", other.address, other.name),
                "choose another address",
            ));
        }
        match (
            config::addressing(&metal.settings)?,
            definition.address.or(listed.address().filter(|_| !metal.settings.proxy)),
        ) {
            (Addressing::Proxy, None) => {
                let hint = "reserve an address for it at the site's DHCP server, and write that as `address` next to its `mac`";
                return Err(refused(format!("{name} needs an address, since nodes must keep theirs"), hint));
            }
            (Addressing::Own { subnet, gateway, .. }, Some(address))
                if address <= subnet.network()
                    || address >= subnet.broadcast()
                    || gateway == Some(address) && !definition.settings.router =>
            {
                return Err(refused(
                    format!("{address} of {name} is no address for a machine in {subnet}"),
                    "correct `address` or `subnet`; a machine that is the `gateway` needs `router: true`",
                ));
            }
            _ => {}
        }
        let is_diskless = |other: &Listed<'_>| other.definition.mode == Mode::Diskless;
        let mut heads = all.iter().filter(|other| other.is_in(definition.boot.boot_from.as_deref()));
        if let Some(head) = heads.find(|other| is_diskless(other)) {
            let message = format!("{name} cannot boot from {}, which has no disk for the files", head.wanted.name);
            return Err(refused(message, "let it boot from a group that is not `diskless`"));
        }
    }
    Ok(())
}

/// Refuses settings that the machine's way to run would ignore.
fn check_mode(Listed { wanted, definition, .. }: &Listed<'_>, all: &[Listed<'_>]) -> Result<(), ProviderError> {
    let (name, settings) = (&wanted.name, &definition.settings);
    if definition.mode == Mode::Installer {
        if settings.mtu.is_some() || settings.router || !settings.cards.is_empty() {
            let hint = "configure the network in its template, and write those settings in the other groups";
            return Err(refused(format!("{name} has an installer, which ignores `cards`, `mtu` and `router`"), hint));
        }
        return Ok(());
    }
    if settings.router && settings.gateway.is_some() && all.iter().all(|other| other.address() != settings.gateway) {
        return Err(refused(
            format!("{name} is a router, but no machine has the address of `gateway`"),
            "write that as its `address`",
        ));
    }
    let is_own = wanted.settings.as_ref().is_some_and(|own| own.get("kernel").or(own.get("initrd")).is_some());
    let is_unused = || all.iter().all(|other| other.definition.mode != Mode::Installer);
    if (settings.kernel.is_some() || settings.initrd.is_some()) && (is_own || is_unused()) {
        let message =
            format!("{name} has `kernel` or `initrd`, but no installer, and so boots the kernel of its image");
        return Err(refused(message, "remove them, or add `preseed` or `kickstart`"));
    }
    Ok(())
}

/// Its addresses in further networks, as far as they are known.
fn further_addresses(listed: &Listed<'_>) -> Result<Vec<String>, ProviderError> {
    let network = listed.definition.network(listed.address().unwrap_or(Ipv4Addr::UNSPECIFIED))?;
    let addresses = network.addresses.values().filter_map(|text| text.parse::<Ipv4Net>().ok());
    Ok(addresses.filter(|it| it.addr() != it.network()).map(|it| it.addr().to_string()).collect())
}
