//! Tests DHCP, proxyDHCP, discovery, and the behaviour beside other servers.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command, Stdio};

use muster_netboot::{
    AddressPool, Addressing, BootConfig, BootError, Discovery, Firmware, InterfaceChoice, Loader, ServerKind,
    SiteServer, interface, probe, routes, site_setting,
};
use muster_testkit::pxe::{
    Client, DhcpOption, Link, Machine, MessageType, OptionCode, SERVER, boot_file, broadcast, exchange, ip, tool,
};
use muster_testkit::{Network, PATIENCE, wait_for};

use super::{Host, ONE, TWO, World, call, content, fetch, output, url};
use crate::{config_of, linux, mac_of};

/// dnsmasq gives out no address that its own interface has.
const RESERVED: Ipv4Addr = Ipv4Addr::new(10, 93, 2, 1);

/// dnsmasq as the site's server, with the setting that the service recommends for the first machine.
struct Site(Child);

impl Site {
    fn start(network: &Network, folder: &std::path::Path) -> Self {
        let setting = site_setting(SiteServer::Dnsmasq, SERVER, &[(mac_of(ONE), RESERVED)]);
        let path = folder.join("site.conf");
        fs_err::write(&path, format!("port=0\nno-ping\nleasefile-ro\ndhcp-range=10.93.8.1,10.93.8.9\n{setting}"))
            .unwrap();
        let _inside = network.enter();
        let child = Command::new(tool("dnsmasq")).args(["-d", "-C"]).arg(path).stderr(Stdio::null()).spawn().unwrap();
        let has_port = || fs_err::read_to_string("/proc/thread-self/net/udp").unwrap().contains(":0043 ");
        wait_for("dnsmasq", PATIENCE, || has_port().then_some(()));
        Self(child)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).unwrap();
    }
}

/// The server answers in order, so the reply to the second machine shows that none has come to the request.
fn is_ignored(request: muster_testkit::pxe::Message) -> bool {
    let replies = broadcast(&[request, TWO.request(MessageType::Discover, Client::Uefi)], |_| true);
    replies.iter().all(|reply| reply.chaddr() == TWO.mac())
}

#[test]
fn udhcpc_gets_its_address_and_its_loader() {
    let world = World::new(&config_of(1));
    ip(&world.machines, &format!("address flush dev eth0\nlink set eth0 address {}", mac_of(ONE)));
    let script = world.host.folder.path().join("script");
    let text = "#!/bin/sh\n[ $1 != bound ] || echo $ip/$mask $router $dns $hostname $siaddr $boot_file\n";
    fs_err::write(&script, text).unwrap();
    fs_err::set_permissions(&script, std::fs::Permissions::from_mode(0o700)).unwrap();
    let arguments =
        ["udhcpc", "-fqn", "-t", "30", "-T", "1", "-V", "PXEClient", "-x", "93:0007", "-s", script.to_str().unwrap()];
    let printed = String::from_utf8(output("busybox", &arguments)).unwrap();
    assert_eq!(printed, "10.93.1.1/16 10.93.0.254 10.93.0.53 m1 10.93.0.1 shimx64.efi\n");
    assert_eq!(world.of(ONE).firmware, Some(Firmware::Uefi));
}

#[test]
fn all_clients_of_a_machine_get_one_address_and_each_its_own_file() {
    let mut config = config_of(3);
    (config.machines[1].loader, config.machines[2].loader) = (Loader::Ipxe, Loader::File("own.efi".to_owned()));
    let world = World::new(&config);
    let script = url(&routes::ipxe_script(mac_of(ONE)));
    for (machine, client, file) in [
        (ONE, Client::Bios, "undionly.kpxe"),
        (ONE, Client::Uefi, "shimx64.efi"),
        (ONE, Client::Ipxe, &script),
        (ONE, Client::Arm, ""),
        (ONE, Client::Linux, ""),
        (TWO, Client::Uefi, "snponly.efi"),
        (Machine(3), Client::Uefi, "own.efi"),
    ] {
        let lease = machine.lease(client);
        assert_eq!((lease.yiaddr(), boot_file(&lease).as_str()), (machine.address(), file), "{client:?}");
    }
    world.host.put("own.efi", b"own");
    assert_eq!(fetch(Machine(3), "own.efi").unwrap(), b"own");
    let mut stale = ONE.request(MessageType::Request, Client::Linux);
    stale.opts_mut().insert(DhcpOption::RequestedIpAddress(TWO.address()));
    assert!(broadcast(&[stale], |_| true)[0].opts().has_msg_type(MessageType::Nak));
}

#[test]
fn unknown_machines_and_other_networks_get_no_answer() {
    let world = World::new(&config_of(2));
    assert!(is_ignored(Machine(5).request(MessageType::Discover, Client::Uefi)));
    let mut relayed = ONE.request(MessageType::Discover, Client::Uefi);
    relayed.set_giaddr(TWO.address());
    assert!(is_ignored(relayed));
    assert_eq!(call(Machine(5), "GET", "/files/vmlinuz", b"").0, 403);
    let stranger = Machine(5).udp_socket().unwrap();
    stranger.send_to(b"\0\x01shimx64.efi\0octet\0", (SERVER, 69)).unwrap();
    assert_eq!(fetch(ONE, "shimx64.efi").unwrap(), content("shimx64.efi"));
    stranger.set_nonblocking(true).unwrap();
    assert!(stranger.recv(&mut [0; 8]).is_err());
    assert!(world.host.service.status().unknown.is_empty());
    // The machines' cable becomes another interface, on which the service's address can still be reached.
    ip(&world.host.network, "link set boot0 down\nlink set boot0 name boot1\nlink set boot1 up");
    ip(&world.host.network, &format!("link add boot0 up type veth peer name spare\naddress add {SERVER}/32 dev boot0"));
    world.host.apply(&config_of(2)).unwrap();
    let refused = ONE.connect(SocketAddrV4::new(SERVER, crate::PORT)).unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
}

#[test]
fn discovery_keeps_the_order_of_first_requests_and_gives_free_addresses() {
    let world = World::new(&BootConfig { discovery: Discovery::List, ..config_of(2) });
    for (number, client) in [(7, Client::Bios), (6, Client::Linux), (5, Client::Uefi), (7, Client::Bios)] {
        assert!(is_ignored(Machine(number).request(MessageType::Discover, client)));
    }
    let listed = || world.host.service.status().unknown.iter().map(|it| it.mac.bytes()[5]).collect::<Vec<_>>();
    assert_eq!(listed(), [7, 5]);
    let pool = AddressPool { first: TWO.address(), last: Machine(4).address() };
    let mut config = BootConfig { discovery: Discovery::Boot { linux: linux(), pool }, ..config_of(2) };
    world.host.apply(&config).unwrap();
    Machine(3).boot_with_ipxe(&mut Vec::new()).unwrap();
    assert_eq!(Machine(5).lease(Client::Uefi).yiaddr(), Machine(4).address());
    assert!(is_ignored(Machine(7).request(MessageType::Discover, Client::Bios)), "the pool is used up");
    let (mac, facts) = (mac_of(Machine(3)), br#"{"boot_id":"a","stage":"first_stage","facts":{"cpus":2}}"#);
    assert_eq!(call(Machine(3), "POST", &routes::report(mac), facts).0, 200);
    assert_eq!(call(Machine(3), "PUT", &routes::sealed(mac), b"data").0, 403);
    assert_eq!(listed(), [7, 5, 3]);
    config.machines = config_of(3).machines;
    world.host.apply(&config).unwrap();
    assert_eq!((listed(), world.of(Machine(3)).facts), (vec![7, 5], Some(serde_json::json!({ "cpus": 2 }))));
}

#[test]
fn beside_the_sites_server_only_proxy_dhcp_starts() {
    let link = Link::new(8);
    link.plug_in();
    let host = Host::new(link.server);
    let _site = Site::start(&link.machines, host.folder.path());
    let error = host.apply(&config_of(2)).unwrap_err();
    assert!(matches!(error, BootError::OtherServer { .. }) && error.hint().unwrap().contains("proxyDHCP"), "{error}");
    assert!(host.service.config().is_none() && host.service.status().serving.is_none());
    host.apply(&BootConfig { addressing: Addressing::Proxy, ..config_of(2) }).unwrap();
    let _inside = link.machines.enter();
    let proxy_offer = |client| {
        broadcast(&[ONE.request(MessageType::Discover, client)], |offer| offer.yiaddr().is_unspecified()).pop().unwrap()
    };
    let (of_bios, of_uefi) = (proxy_offer(Client::Bios), proxy_offer(Client::Uefi));
    assert!(of_bios.opts().contains(OptionCode::VendorExtensions) && boot_file(&of_bios) == "undionly.kpxe");
    assert!(
        !of_uefi.opts().contains(OptionCode::VendorExtensions) && of_uefi.opts().contains(OptionCode::ClassIdentifier)
    );
    let lease = ONE.lease(Client::Uefi);
    assert_eq!((lease.yiaddr(), lease.siaddr()), (RESERVED, SERVER), "the setting for the site works");
    let mut request = ONE.request(MessageType::Request, Client::Uefi);
    request.set_ciaddr(ONE.address());
    assert_eq!(boot_file(&exchange(SocketAddrV4::new(SERVER, 4011), &[request], |_| true)[0]), "snponly.efi");
    let given = TWO.lease(Client::Uefi).yiaddr();
    let status = host.until("the lease", |status| status.machines[&mac_of(TWO)].observed.other_address == Some(given));
    let explanation = muster_netboot::explain(&status, mac_of(TWO), PATIENCE, &host.service.config().unwrap());
    assert!(explanation.remedy.unwrap().starts_with("reserve 10.93.1.2 for"));
}

#[test]
fn a_server_that_appears_later_is_reported() {
    let link = Link::new(8);
    let mut host = Host::new(link.server);
    host.apply(&config_of(1)).unwrap();
    let _site = Site::start(&link.machines, host.folder.path());
    let link = Link { server: host.network, machines: link.machines };
    link.plug_in();
    host.network = link.server;
    let status = host.until("the problem", |status| !status.problems.is_empty());
    assert!(status.problems[0].cause.starts_with("another DHCP server, 10.93.1.") && status.serving.is_some());
}

#[test]
fn another_boot_service_competes_only_for_its_own_machines() {
    let world = World::new(&config_of(1));
    let eth0 = interface(&InterfaceChoice::Name("eth0".to_owned())).unwrap();
    assert_eq!(interface(&InterfaceChoice::Mac(eth0.mac.unwrap())).unwrap(), eth0);
    let (own, other) = ([mac_of(ONE)], [mac_of(TWO)]);
    let (same, different) =
        world.host.runtime.block_on(async { tokio::join!(probe(&eth0, &own), probe(&eth0, &other)) });
    let found: Vec<_> = same.unwrap().iter().map(|server| (server.address, server.kind)).collect();
    assert_eq!((found, different.unwrap()), (vec![(SERVER, ServerKind::Muster)], Vec::new()));
    assert_eq!(world.of(ONE).last_seen, None, "a search is no boot");
}

#[test]
fn what_prevents_serving_is_named_and_the_previous_configuration_stays() {
    let link = Link::new(0);
    let host = Host::new(link.server);
    let hint = |config: BootConfig| host.apply(&config).unwrap_err().hint().unwrap();
    let taken = host.run(async { UdpSocket::bind("0.0.0.0:69").unwrap() });
    assert!(hint(config_of(1)).contains("ss -tulpn"));
    drop(taken);
    host.apply(&config_of(1)).unwrap();
    assert!(
        hint(BootConfig { interface: InterfaceChoice::Name("eno9".to_owned()), ..config_of(2) }).ends_with("boot0")
    );
    let elsewhere = Addressing::Own { subnet: "10.92.0.0/24".parse().unwrap(), gateway: None, dns: Vec::new() };
    assert!(
        hint(BootConfig { addressing: elsewhere, ..config_of(0) }).ends_with("ip address add 10.92.0.1/24 dev boot0")
    );
    assert_eq!((*host.service.config().unwrap()).clone(), config_of(1));
    ip(&host.network, "address flush dev boot0");
    let host = host.crash_and_start();
    host.until("the problem", |status| status.problems.iter().any(|problem| problem.cause.contains("no IPv4 address")));
    ip(&host.network, &format!("address add {SERVER}/16 dev boot0"));
    host.until("the service", |status| status.serving.is_some() && status.problems.is_empty());
}
