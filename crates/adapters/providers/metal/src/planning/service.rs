//! Plans the boot services that the machines need.

use std::net::Ipv4Addr;

use muster_netboot::{BootError, InterfaceChoice, ServerKind, SiteServer, site_setting};
use muster_provider::{BootChange, BootChangeKind, BootPlan, ProviderError};
use muster_types::{Mac, fold_names};

use super::{Listed, refused};
use crate::boot::link::Server;
use crate::boot::{services, temporary};
use crate::file::definition::Mode;
use crate::metal::Metal;

/// `machines`: those that one service has to serve, and all of the file.
pub(super) async fn plan_service(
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
    if status.is_some() || group.is_some() {
        check_neighbours(metal, None, &lacking).await?;
    }
    let head = || all.iter().find(|head| head.is_in(group))?.address();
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
    check_neighbours(metal, Some(address), machines).await?;
    if !metal.settings.proxy {
        let macs: Vec<Mac> = machines.iter().map(|listed| listed.definition.mac).collect();
        let others = muster_netboot::probe(&interface, &macs).await.map_err(failed)?;
        if let Some(other) = others.iter().find(|other| other.kind == ServerKind::GivesAddresses) {
            return Err(failed(BootError::OtherServer { interface: interface.name, address: other.address }));
        }
    }
    Ok(address)
}

/// Clusters share an interface, but neither machines nor a subnet, in which both would give the same addresses.
/// `address`: where a new service would run.
async fn check_neighbours(
    metal: &Metal,
    address: Option<Ipv4Addr>,
    machines: &[&Listed<'_>],
) -> Result<(), ProviderError> {
    let interface = metal.settings.interface.as_deref().unwrap_or_default();
    let mut others = temporary::running_on(interface, &metal.runtime_dir).await;
    others.retain(|(socket, _)| *socket != metal.own_service.socket);
    let is_taken = |mac: &Mac| others.iter().any(|(_, other)| other.machines.contains_key(mac));
    if let Some(mac) = machines.iter().map(|listed| listed.definition.mac).find(is_taken) {
        let message = format!("another of your clusters boots {mac}");
        return Err(refused(message, "correct `mac`, or remove the machine from that cluster"));
    }
    if let Some(address) = address.filter(|_| others.iter().any(|(_, other)| temporary::address_of(other) == address)) {
        let message = format!("another of your clusters has its boot service at {address}");
        let hint = format!(
            "give this cluster its own `subnet`, and this machine an address there: `ip address add ADDRESS/PREFIX dev {interface}`; \
             with `proxy`, give the diskless machines of the other cluster `boot_from`"
        );
        return Err(refused(message, &hint));
    }
    Ok(())
}
