//! Decides the reply to a DHCP request, and notes what the request shows. Machines are known by their MAC alone: firmware, loader
//! and Linux send different client ids.

use std::net::SocketAddrV4;

use muster_types::Timestamp;

use super::{Kind, MARK, Packet, option};
use crate::loaders::Target;
use crate::state::State;
use crate::{Addressing, Firmware, MachineStatus, Stage, routes};

const PXE: &[u8] = b"PXEClient";
/// Sub-option 6, discovery control: load the boot file without searching for boot servers.
const LOAD_AT_ONCE: [u8; 4] = [6, 1, 8, 255];
/// Sub-option 176 of iPXE: do not wait for a proxy's offer, which takes two seconds.
const NO_PROXY: [u8; 3] = [176, 1, 1];
/// Addresses are fixed, and machines must keep them while no service runs.
const INFINITE: [u8; 4] = [255; 4];

#[derive(Clone, Copy)]
pub(super) struct Context {
    /// Of HTTP.
    pub(super) server: SocketAddrV4,
    pub(super) is_proxy_port: bool,
    pub(super) now: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Client {
    Pxe(Firmware),
    /// In the card's ROM, or loaded from the service.
    Ipxe(Firmware),
    HttpBoot,
    /// An operating system or an installer.
    System,
}

pub(super) fn answer(state: &mut State, context: Context, request: &Packet) -> Option<Packet> {
    let config = state.config.clone()?;
    let is_request = matches!(request.kind, Kind::Discover | Kind::Request | Kind::Decline);
    // A relayed request comes from another network.
    if !is_request || !request.relay.is_unspecified() {
        return None;
    }
    let (client, mac, is_proxy) = (Client::of(request), request.mac, config.addressing == Addressing::Proxy);
    let is_probe = request.option(option::MARK) == Some(MARK);
    if !is_probe && client != Client::System && request.kind == Kind::Discover && state.machine(mac).is_none() {
        state.discover(mac, *context.server.ip(), context.now);
    }
    let target = state.target(mac);
    let file = target.as_ref().and_then(|target| boot_file(target, client, context.server, is_proxy));
    let reply = target.as_ref().and_then(|target| match &config.addressing {
        Addressing::Own { .. } if !context.is_proxy_port => lease(&config.addressing, context, request, target),
        _ => proxy_reply(context, request, client).filter(|_| file.is_some()),
    });
    if !is_probe {
        let other_server = request.address(option::SERVER_ID).filter(|id| id != context.server.ip());
        let taken = request.address(option::REQUESTED_ADDRESS).or(Some(request.client_address));
        let taken = taken.filter(|address| request.kind == Kind::Request && !address.is_unspecified());
        let taken = taken.filter(|_| is_proxy || other_server.is_some());
        if let Some(address) = taken.filter(|_| is_proxy && state.machine(mac).is_none()) {
            state.set_discovered_address(mac, address);
        }
        let is_accepted = reply.as_ref().is_some_and(|reply| reply.kind == Kind::Ack);
        state.note(mac, context.now, |status, now| {
            note_stage(status, request.kind, client, target.as_ref(), now);
            if (is_accepted || (is_proxy && taken.is_some())) && file.is_some() {
                status.reach(Stage::OfferAccepted, now);
            }
            let observed = &mut status.observed;
            observed.has_declined |= request.kind == Kind::Decline;
            if taken.is_some() || (is_accepted && !is_proxy) {
                observed.other_address = taken;
                observed.other_server = other_server.or(observed.other_server.filter(|_| is_proxy));
            }
            if matches!(client, Client::Pxe(_)) {
                observed.loader.clone_from(&file);
            }
        });
    }
    let mut reply = reply?;
    if let Some(file) = file.filter(|_| reply.kind != Kind::Nak) {
        (reply.next_server, reply.file) = (*context.server.ip(), file.into_bytes());
    }
    if !is_proxy && matches!(client, Client::Ipxe(_)) {
        reply.set(option::IPXE, NO_PROXY);
    }
    Some(reply)
}

impl Client {
    fn of(request: &Packet) -> Self {
        let class = request.option(option::VENDOR_CLASS).unwrap_or_default();
        let in_option =
            request.option(option::ARCHITECTURE).and_then(<[u8]>::first_chunk).copied().map(u16::from_be_bytes);
        // The class is `PXEClient:Arch:00007:UNDI:003016`.
        let in_class = || std::str::from_utf8(class).ok()?.split(':').nth(2)?.parse().ok();
        let firmware = match in_option.or_else(in_class).unwrap_or(0) {
            0 => Firmware::Bios,
            7 | 9 => Firmware::Uefi,
            other => Firmware::Other(other),
        };
        if request.option(option::USER_CLASS).is_some_and(|class| class.ends_with(b"iPXE")) {
            Self::Ipxe(firmware)
        } else if class.starts_with(PXE) {
            Self::Pxe(firmware)
        } else if class.starts_with(b"HTTPClient") {
            Self::HttpBoot
        } else {
            Self::System
        }
    }
}

fn boot_file(target: &Target, client: Client, server: SocketAddrV4, is_proxy: bool) -> Option<String> {
    target.linux.as_ref()?;
    match client {
        Client::Pxe(firmware) => target.loader_file(firmware, is_proxy).map(str::to_owned),
        Client::Ipxe(_) => Some(format!("http://{server}{}", routes::ipxe_script(target.mac))),
        Client::HttpBoot | Client::System => None,
    }
}

fn note_stage(status: &mut MachineStatus, kind: Kind, client: Client, target: Option<&Target>, now: Timestamp) {
    let is_for_disk = target.is_some_and(|target| target.linux.is_none());
    let is_loaded = matches!(status.stage, Some(Stage::LoaderRequested | Stage::LoaderSent | Stage::LoaderStarted));
    match client {
        _ if kind != Kind::Discover => {}
        Client::Ipxe(_) if is_loaded && !is_for_disk => status.reach(Stage::LoaderStarted, now),
        Client::Pxe(firmware) | Client::Ipxe(firmware) => {
            status.firmware = Some(firmware);
            status.begin_boot(if is_for_disk { Stage::SentToDisk } else { Stage::DhcpRequest }, now);
        }
        Client::HttpBoot => {
            status.firmware.get_or_insert(Firmware::Uefi);
            status.observed.has_tried_http_boot = true;
        }
        Client::System => {}
    }
}

fn reply(kind: Kind, context: Context, request: &Packet) -> Packet {
    let mut reply = Packet::new(kind, request.mac, request.transaction);
    reply.wants_broadcast = request.wants_broadcast;
    if kind == Kind::Ack {
        reply.client_address = request.client_address;
    }
    reply.set(option::SERVER_ID, context.server.ip().octets());
    reply.set(option::MARK, MARK);
    if let Some(id) = request.option(option::MACHINE_ID).filter(|id| id.len() == 17) {
        reply.set(option::MACHINE_ID, id);
    }
    reply
}

fn lease(addressing: &Addressing, context: Context, request: &Packet, target: &Target) -> Option<Packet> {
    let Addressing::Own { subnet, gateway, dns } = addressing else { return None };
    let is_for_other = request.address(option::SERVER_ID).is_some_and(|id| id != *context.server.ip());
    let wanted = request.address(option::REQUESTED_ADDRESS).unwrap_or(request.client_address);
    let mut reply = match request.kind {
        Kind::Discover => reply(Kind::Offer, context, request),
        Kind::Request if is_for_other => return None,
        Kind::Request if wanted == target.address => reply(Kind::Ack, context, request),
        Kind::Request => return Some(reply(Kind::Nak, context, request)),
        _ => return None,
    };
    reply.your_address = target.address;
    if reply.client_address != target.address {
        reply.client_address = std::net::Ipv4Addr::UNSPECIFIED;
    }
    reply.set(option::SUBNET_MASK, subnet.netmask().octets());
    reply.set(option::LEASE_TIME, INFINITE);
    if let Some(gateway) = gateway.filter(|gateway| *gateway != target.address) {
        reply.set(option::ROUTER, gateway.octets());
    }
    if !dns.is_empty() {
        reply.set(option::NAME_SERVERS, dns.iter().flat_map(std::net::Ipv4Addr::octets).collect::<Vec<_>>());
    }
    if let Some(name) = target.name.as_ref().filter(|name| crate::is_plain_name(name)) {
        reply.set(option::HOST_NAME, name);
    }
    Some(reply)
}

/// Some UEFI firmware ignores an offer with vendor options. Without them, all of it asks again on port 4011.
fn proxy_reply(context: Context, request: &Packet, client: Client) -> Option<Packet> {
    let is_for_us = context.is_proxy_port || request.address(option::SERVER_ID) == Some(*context.server.ip());
    let mut reply = match request.kind {
        Kind::Discover if !context.is_proxy_port => reply(Kind::Offer, context, request),
        Kind::Request if is_for_us => reply(Kind::Ack, context, request),
        _ => return None,
    };
    reply.set(option::VENDOR_CLASS, PXE);
    if matches!(client, Client::Pxe(Firmware::Bios) | Client::Ipxe(_)) {
        reply.set(option::VENDOR, LOAD_AT_ONCE);
    }
    Some(reply)
}
