//! Lets scripted machines stop as real ones are reported to, and checks the explanation of each.

use muster_netboot::{Addressing, Boot, BootConfig, Loader, Stage, explain, files_folder, routes};
use muster_testkit::pxe::{Client, DhcpOption, Machine, MessageType, SERVER, boot_file, broadcast, exchange};

use super::{ONE, TWO, World, call, fetch, report};
use crate::{config_of, mac_of};

/// Both texts must be in the cause or the remedy.
fn says(world: &World, machine: Machine, minutes: u64, texts: [&str; 2]) {
    let explanation = world.explain_after(machine, minutes);
    let all = format!("{}; {}", explanation.cause, explanation.remedy.as_deref().unwrap_or("(no remedy)"));
    assert!(texts.iter().all(|text| all.contains(text)), "{all}");
}

fn load(world: &World, machine: Machine, client: Client) {
    fetch(machine, &boot_file(&machine.lease(client))).unwrap();
    world.reaches(machine, Stage::LoaderSent);
}

#[test]
fn nothing_is_seen_of_a_machine_that_boots_its_disk_or_uses_another_card() {
    let world = World::new(&config_of(3));
    says(&world, ONE, 1, ["self-test", "(no remedy)"]);
    says(&world, ONE, 6, ["boot order", "PortFast"]);
    broadcast(
        &[Machine(7).request(MessageType::Discover, Client::Uefi), TWO.request(MessageType::Discover, Client::Linux)],
        |_| true,
    );
    says(&world, ONE, 6, ["but from 52:54:00:93:01:07", "another card"]);
    says(&world, TWO, 0, ["started the system on its disk", "installations often change that order"]);
    Machine(3).lease(Client::HttpBoot);
    says(&world, Machine(3), 0, ["only for HTTP boot", "enable PXE"]);
}

#[test]
fn a_stage_of_an_earlier_boot_is_not_shown() {
    let world = World::new(&config_of(1));
    report(ONE, "a", Stage::Running);
    says(&world, ONE, 600, ["running", "(no remedy)"]);
    let mut status = world.host.service.status();
    status.time += std::time::Duration::from_hours(1);
    assert_eq!(explain(&status, mac_of(ONE), std::time::Duration::from_secs(5), &config_of(1)).stage, None);
}

#[test]
fn ipxe_is_silent_behind_spanning_tree_with_a_card_it_does_not_know_or_with_secure_boot() {
    let mut config = config_of(2);
    config.machines[1].loader = Loader::Ipxe;
    let world = World::new(&config);
    load(&world, ONE, Client::Bios);
    says(&world, ONE, 0, ["boot loader is starting", "(no remedy)"]);
    says(&world, ONE, 2, ["PortFast", "does not work with this card"]);
    ONE.lease(Client::Ipxe);
    says(&world, ONE, 2, ["has not fetched its script", "HTTP port"]);
    load(&world, TWO, Client::Uefi);
    TWO.lease(Client::HttpBoot);
    says(&world, TWO, 0, ["not signed for Secure Boot", "`grub`"]);
}

#[test]
fn shim_is_not_trusted() {
    let world = World::new(&config_of(1));
    load(&world, ONE, Client::Uefi);
    says(&world, ONE, 2, ["Microsoft CA", "third-party UEFI CA"]);
}

#[test]
fn grub_asks_the_wrong_server_with_proxy_dhcp() {
    let mut config = BootConfig { addressing: Addressing::Proxy, ..config_of(1) };
    config.machines[0].loader = Loader::Grub;
    let world = World::new(&config);
    broadcast(&[ONE.request(MessageType::Discover, Client::Uefi)], |_| true);
    says(&world, ONE, 2, ["no address from the site's", "reservation"]);
    let reply =
        exchange(std::net::SocketAddrV4::new(SERVER, 4011), &[ONE.request(MessageType::Request, Client::Uefi)], |_| {
            true
        });
    fetch(ONE, &boot_file(&reply[0])).and_then(|_| fetch(ONE, "grubx64.efi")).unwrap();
    world.reaches(ONE, Stage::LoaderStarted);
    says(&world, ONE, 2, ["GRUB asks the site's", "next server of this machine to 10.93.0.1"]);
}

#[test]
fn a_download_fails() {
    let world = World::new(&config_of(2));
    load(&world, ONE, Client::Uefi);
    fetch(ONE, "grub.cfg").unwrap();
    world.reaches(ONE, Stage::ConfigurationSent);
    let socket = ONE.udp_socket().unwrap();
    socket.set_read_timeout(None).unwrap();
    socket.send_to(b"\0\x01vmlinuz\0octet\0", (SERVER, 69)).unwrap();
    socket.send_to(b"\0\x05\0\x03out of memory\0", socket.recv_from(&mut [0; 4]).unwrap().1).unwrap();
    world.host.until("the failure", |status| status.machines[&mac_of(ONE)].observed.failed_transfer.is_some());
    says(&world, ONE, 4, ["vmlinuz by TFTP: error 3 (out of memory)", "tries again"]);
    fs_err::remove_file(files_folder(world.host.folder.path()).join("extra")).unwrap();
    TWO.boot_with_ipxe(&mut Vec::new()).unwrap_err();
    says(&world, TWO, 0, ["does not have the file extra", "muster up"]);
}

#[test]
fn linux_has_no_driver_and_boots_again_and_again() {
    let world = World::new(&config_of(1));
    for _ in 0..2 {
        ONE.boot_with_ipxe(&mut Vec::new()).unwrap();
        world.reaches(ONE, Stage::InitramfsSent);
        says(&world, ONE, 0, ["Linux is starting", "(no remedy)"]);
        says(&world, ONE, 4, ["no driver", "PCI devices"]);
    }
    ONE.lease(Client::Uefi);
    says(&world, ONE, 0, ["2 boots in a row have ended at the stage `initramfs sent`", "no driver"]);
    report(ONE, "a", Stage::FirstStage);
    says(&world, ONE, 0, ["first stage", "(no remedy)"]);
}

#[test]
fn an_installed_disk_does_not_start() {
    let mut config = config_of(1);
    config.machines[0].boot = Boot::Disk;
    let world = World::new(&config);
    ONE.lease(Client::Uefi);
    says(&world, ONE, 1, ["booting from its disk", "(no remedy)"]);
    says(&world, ONE, 6, ["its system has not come up", "boot mode"]);
}

#[test]
fn a_wrong_clock_another_server_and_another_architecture_are_named() {
    let world = World::new(&config_of(3));
    call(
        ONE,
        "POST",
        &routes::report(mac_of(ONE)),
        br#"{"boot_id":"a","stage":"failed","detail":"certificate not valid yet"}"#,
    );
    says(&world, ONE, 0, ["it has failed: certificate", "check the clock"]);
    let mut taken = TWO.request(MessageType::Request, Client::Uefi);
    taken.opts_mut().insert(DhcpOption::ServerIdentifier([10, 93, 0, 2].into()));
    taken.opts_mut().insert(DhcpOption::RequestedIpAddress([10, 93, 8, 1].into()));
    let of_arm = Machine(3).request(MessageType::Discover, Client::Arm);
    broadcast(&[TWO.request(MessageType::Discover, Client::Uefi), taken, of_arm], |_| true);
    says(&world, TWO, 0, ["another DHCP server, 10.93.0.2", "proxyDHCP"]);
    says(&world, Machine(3), 0, ["(ARM)", "only x86-64"]);
}
