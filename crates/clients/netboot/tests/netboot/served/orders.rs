//! Tests orders, reports, documents and sealed data.

use std::io::{Read as _, Write as _};
use std::net::SocketAddrV4;
use std::os::unix::fs::PermissionsExt as _;

use muster_netboot::{BootConfig, BootService, Document, Receipt, Stage, read_status, routes};
use muster_testkit::pxe::{Client, SERVER, boot_file};
use muster_types::Timestamp;

use super::{ONE, TWO, World, call, fetch, report};
use crate::{PORT, config_of, mac_of};

fn installation(order: &str) -> BootConfig {
    let mut config = config_of(2);
    (config.machines[0].order, config.machines[0].once) = (order.to_owned(), true);
    config
}

fn boots_its_disk() -> bool {
    let leases = [Client::Bios, Client::Uefi, Client::Ipxe].map(|client| ONE.lease(client));
    assert!(leases.iter().all(|lease| lease.yiaddr() == ONE.address()));
    let script = call(ONE, "GET", &routes::ipxe_script(mac_of(ONE)), b"").1;
    let signs = [
        leases.iter().all(|lease| boot_file(lease).is_empty()),
        script.ends_with("exit 1\n"),
        fetch(ONE, "grub.cfg").unwrap().ends_with(b"exit 1\n"),
        fetch(ONE, "vmlinuz").is_err(),
    ];
    assert!(signs == [true; 4] || signs == [false; 4], "{signs:?}");
    signs[0]
}

#[test]
fn one_order_allows_one_installation_also_after_a_crash() {
    let mut world = World::new(&installation("first"));
    assert_eq!(report(ONE, "a", Stage::WaitingForOrder), 200);
    assert!(!boots_its_disk());
    assert_eq!([report(ONE, "b", Stage::Committed), report(ONE, "b", Stage::Committed)], [200, 200]);
    world.host = world.host.crash_and_start();
    assert!(boots_its_disk());
    assert!(world.explain_after(ONE, 0).cause.contains("one order allows only one installation"));
    assert_eq!(report(ONE, "c", Stage::Committed), 409);
    world.host.apply(&installation("second")).unwrap();
    assert_eq!((world.of(ONE).stage, world.of(ONE).is_committed), (None, false));
    assert!(!boots_its_disk());
    // Neither leaving the configuration nor another order makes the first one valid again.
    world.host.apply(&BootConfig { machines: config_of(2).machines.split_off(1), ..config_of(0) }).unwrap();
    world.host.apply(&installation("first")).unwrap();
    assert!(boots_its_disk());
}

#[test]
fn a_commitment_that_cannot_be_recorded_is_not_confirmed() {
    let world = World::new(&installation("first"));
    let folder = world.host.folder.path();
    fs_err::create_dir(folder.join("orders.json")).unwrap();
    assert_eq!(report(ONE, "a", Stage::Committed), 500);
    fs_err::remove_dir(folder.join("orders.json")).unwrap();
    assert_eq!([report(ONE, "a", Stage::Committed), report(ONE, "a", Stage::Installed)], [200, 200]);
    assert_eq!(world.host.run(BootService::start(folder)).err().unwrap().code(), "already_running");
    world.host.run(world.host.service.stop());
    let status = read_status(folder).unwrap();
    let machine = &status.machines[&mac_of(ONE)];
    assert!(status.serving.is_none() && machine.is_installed && machine.stage == Some(Stage::Installed));
    fs_err::write(folder.join("orders.json"), "{").unwrap();
    assert!(world.host.run(BootService::start(folder)).err().unwrap().to_string().contains("damaged"));
}

#[test]
fn reports_are_bounded_and_two_machines_with_one_mac_are_shown() {
    let world = World::new(&config_of(2));
    let path = routes::report(mac_of(ONE));
    let detail = format!("\x1b[2J{}", "é".repeat(5000));
    let long =
        serde_json::json!({ "boot_id": "a", "stage": "first_stage", "detail": detail, "facts": [1] }).to_string();
    let receipt: Receipt = serde_json::from_str(&call(ONE, "POST", &path, long.as_bytes()).1).unwrap();
    let status = world.of(ONE);
    assert!(status.detail.starts_with("\\x1b[2Jé") && status.detail.len() < 4200);
    assert!(Timestamp::now().duration_since(receipt.time).as_hours() == 0, "a wrong clock can be set from it");
    assert_eq!(
        [report(ONE, "a", Stage::KernelSent), report(ONE, "", Stage::Running), call(ONE, "POST", &path, b"{").0],
        [400; 3]
    );
    assert_eq!(call(TWO, "POST", &path, long.as_bytes()).0, 403);
    ONE.lease(Client::Uefi);
    report(ONE, "b", Stage::FirstStage);
    assert_eq!((world.of(ONE).second_boot_id, world.of(ONE).facts), (None, Some(serde_json::json!([1]))));
    report(ONE, "a", Stage::Downloading);
    assert!(world.explain_after(ONE, 0).cause.starts_with("two machines"));
}

#[test]
fn documents_and_sealed_data_go_only_to_their_machine() {
    let mut config = config_of(2);
    let document = |until| Document { text: "from {server}".to_owned(), until };
    config.machines[0].documents =
        [("a".to_owned(), document(None)), ("old".to_owned(), document(Some(Timestamp::UNIX_EPOCH)))].into();
    let mut world = World::new(&config);
    let (path, sealed) = (|name| routes::document(mac_of(ONE), name), routes::sealed(mac_of(ONE)));
    assert_eq!(call(ONE, "GET", &path("a"), b""), (200, "from 10.93.0.1:8080".to_owned()));
    assert_eq!(
        [(TWO, "a"), (ONE, "b"), (ONE, "old")].map(|(from, name)| call(from, "GET", &path(name), b"").0),
        [403, 404, 410]
    );
    assert_eq!(world.of(ONE).documents_sent, [("a".to_owned(), 1)].into());
    assert_eq!(
        [(ONE, "GET"), (ONE, "PUT"), (TWO, "GET"), (TWO, "PUT")]
            .map(|(from, method)| call(from, method, &sealed, b"").0),
        [404, 204, 403, 403]
    );
    assert_eq!(call(ONE, "PUT", &sealed, b"kept").0, 204);
    for (length, status) in [(10, "500"), (routes::SEALED_BYTES_MAX + 1, "413")] {
        let (mut stream, mut answer) = (ONE.connect(SocketAddrV4::new(SERVER, PORT)).unwrap(), String::new());
        stream.write_all(format!("PUT {sealed} HTTP/1.1\r\nContent-Length: {length}\r\n\r\nhalf").as_bytes()).unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        stream.read_to_string(&mut answer).unwrap();
        assert_eq!(answer.split(' ').nth(1), Some(status));
    }
    assert_eq!(call(ONE, "GET", &sealed, b""), (200, "kept".to_owned()));
    for name in ["config.json".to_owned(), format!("sealed/{}", mac_of(ONE))] {
        assert_eq!(fs_err::metadata(world.host.folder.path().join(name)).unwrap().permissions().mode() & 0o777, 0o600);
    }
    config.machines.remove(0);
    world.host.apply(&config).unwrap();
    world.host = world.host.crash_and_start();
    assert_eq!(fs_err::read_dir(world.host.folder.path().join("sealed")).unwrap().count(), 0);
}
