//! Tests many machines at once, and machines that flood the service.

use std::net::SocketAddrV4;
use std::sync::atomic::{AtomicBool, Ordering};

use muster_netboot::{BootConfig, Discovery, Mac, Stage, dhcp};
use muster_testkit::pxe::{Client, Machine, SERVER};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::{ONE, World, content};
use crate::{PORT, config_of};

/// Half of them use each loader. Returns whether all have got their files.
fn boot_together(numbers: std::ops::RangeInclusive<u8>) -> bool {
    let [shim, grub, kernel, initrd, extra] = ["shimx64.efi", "grubx64.efi", "vmlinuz", "initrd", "extra"].map(content);
    let expected = &[[&*shim, &grub, &kernel, &initrd, &extra].concat(), [shim, kernel, initrd, extra].concat()];
    let boot = |number: u8| {
        let (machine, mut files) = (Machine(number), Vec::new());
        if number.is_multiple_of(2) { machine.boot_with_grub(&mut files) } else { machine.boot_with_ipxe(&mut files) }
            .unwrap();
        files == expected[usize::from(number % 2)]
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = numbers.map(|number| scope.spawn(move || boot(number))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap_or(false)).filter(|has_files| !has_files).count() == 0
    })
}

#[test]
fn two_hundred_machines_get_their_files_at_once() {
    muster_sys::limits::raise_open_files().unwrap();
    let world = World::new(&config_of(200));
    assert!(boot_together(1..=200));
    world.host.until("all stages", |status| status.machines.values().all(|it| it.stage == Some(Stage::InitramfsSent)));
}

#[test]
fn floods_and_bad_packets_of_one_machine_do_not_keep_others_from_booting() {
    let world = World::new(&BootConfig { discovery: Discovery::List, ..config_of(8) });
    let idle: Vec<_> = (0..300).map(|_| ONE.connect(SocketAddrV4::new(SERVER, PORT)).unwrap()).collect();
    let (socket, mut random) = (ONE.udp_socket().unwrap(), StdRng::seed_from_u64(1));
    let mut burst = move || {
        let mut noise = [0; 400];
        random.fill_bytes(&mut noise);
        let stranger = Mac::new([2, 1, noise[0], noise[1], noise[2], noise[3]]).unwrap();
        let requests = [crate::mac_of(ONE), stranger].map(|mac| {
            let mut request = dhcp::Packet::new(dhcp::Kind::Discover, mac, [0; 4]);
            request.set(dhcp::option::VENDOR_CLASS, "PXEClient");
            request.to_bytes()
        });
        let damaged = [&requests[0][..243], &noise].concat();
        for port in [67, 69, 4011] {
            for packet in
                [&noise, &b"\0\x01vmlinuz\0octet\0windowsize\x0032\0"[..], &requests[0], &requests[1], &damaged, &[]]
            {
                socket.send_to(packet, (SERVER, port)).ok();
            }
        }
    };
    let is_over = AtomicBool::new(false);
    (0..500).for_each(|_| burst());
    let have_booted = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                burst();
            }
        });
        let have_booted = boot_together(2..=8);
        is_over.store(true, Ordering::Relaxed);
        have_booted
    });
    assert!(have_booted && world.host.service.status().unknown.len() <= 1024);
    let descriptors = fs_err::read_to_string("/proc/thread-self/net/tcp").unwrap();
    let established = descriptors.lines().filter(|line| line.split_whitespace().nth(3) == Some("01")).count();
    assert!(established <= 16, "{established} of {} connections are open", idle.len());
    assert_eq!(ONE.lease(Client::Uefi).yiaddr(), ONE.address());
}
