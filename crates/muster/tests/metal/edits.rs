//! Edits the file at each stage of a boot, with the real program and a scripted machine.

use muster_testkit::pxe::{self, Client, Link, Machine, MessageType};
use muster_testkit::{PATIENCE, program, wait_for};

use super::scripted::{FirstStage, entry};
use super::*;

fn file() -> String {
    format!("{HEAD}, subnet: 10.93.0.0/16 }}\ngroups: {{ db: {{ metal: {{ loader: auto }}, hosts: [{}] }} }}", entry(1))
}

pub(crate) fn with_image() -> (Sandbox, Link) {
    let sandbox = Sandbox::new(muster_testkit::stripped(program!(), env!("CARGO_TARGET_TMPDIR"))).with_images();
    sandbox.write("cluster.yaml", &file());
    sandbox.write("answers", "echo ${server} http://${server}/\n");
    sandbox.start(&["image", "build", "--file", "cluster.yaml"]).wait_within(LONGEST).success();
    let link = Link::new(8);
    pxe::ip(&link.machines, "link set eth0 address 52:54:00:93:01:01");
    link.plug_in();
    (sandbox.with_variable("BMC_PASSWORD", "rack-test".to_owned()), link)
}

const INSTALLER: &str = "preseed: answers, kernel: answers, initrd: answers";
/// The old and the new text, what the plan says without and with a system on the disk, and what a blank machine then gets.
const EDITS: [[&str; 5]; 9] = [
    ["loader: auto", "diskless: true", "replace 1", "allow-destroy", "\"is_diskless\":true"],
    ["loader: auto", INSTALLER, "replace 1", "allow-destroy", "installer"],
    ["db: {", "db: { image: debian-13,", "replace 1", "allow-destroy", "kernel"],
    ["93:01:01", "93:01:02", "replace 1", "db-1", "93:01:02"],
    ["10.93.0.0/16", "10.92.0.0/15", "boots again", "+Address=10.93.1.1/15", "Address=10.93.1.1/15"],
    ["/16", "/16, gateway: 10.93.0.9", "boots again", "+Gateway=10.93.0.9", "Gateway=10.93.0.9"],
    ["/16", "/16, drivers: hello", "a new image", "`drivers`", "kernel"],
    ["loader: auto", "arguments: iommu=pt", "boots again", "`arguments`", "iommu=pt"],
    ["loader: auto", "mtu: 9000", "boots again", "+MTUBytes=9000", "MTUBytes=9000"],
];

fn with_all_images() -> (Sandbox, Link) {
    let (sandbox, link) = with_image();
    for [old, new, ..] in EDITS {
        sandbox.write("cluster.yaml", &file().replace(old, new));
        sandbox.start(&["image", "build", "--file", "cluster.yaml"]).wait_within(LONGEST).success();
    }
    // The machine's card must not count as another user of its address when `mac` is edited.
    pxe::ip(
        &link.server,
        "address flush dev boot0\naddress add 10.93.0.1/24 dev boot0\nroute add 10.93.1.0/24 dev boot0",
    );
    (sandbox, link)
}

/// What the machine gets at this path, with either of its cards.
fn served(link: &Link, path: &str) -> String {
    [1, 2].into_iter().filter_map(|card| FirstStage(link, 1).ask_as(card, "GET", path, "")).collect()
}

/// Starts `up`, and returns when it only waits for the machine, or has ended.
fn apply(sandbox: &Sandbox, file: &str, options: &[&str]) -> Running {
    sandbox.write("cluster.yaml", file);
    let mut up = sandbox.start(&[&["up", "--yes", "--jsonl"], options].concat());
    up.wait_line(PATIENCE / 4, |line| line.contains("let it boot from the network"));
    up
}

#[test]
#[ignore = "soak metal"]
fn a_machine_follows_the_file_until_its_disk_is_written() {
    let (sandbox, link) = with_all_images();
    let (_inside, machine, mut original) = (link.server.enter(), FirstStage(&link, 1), None);
    for stage in ["silent", "first_stage", "order"] {
        for [old, new, planned, _, expected] in EDITS {
            let up = apply(&sandbox, &file(), &[]);
            let script = served(&link, "boot.ipxe");
            assert_eq!(*original.get_or_insert(script.clone()), script, "{stage}, before {new}: {}", up.stderr());
            let document = served(&link, "documents/boot");
            wait_for(stage, PATIENCE / 4, || match stage {
                "silent" => machine.document("boot"),
                "order" => machine.order(),
                _ => machine.report(stage),
            });
            up.kill();

            let edited = file().replace(old, new);
            sandbox.write("cluster.yaml", &edited);
            let plan = sandbox.muster(&["plan"]).to_string();
            assert!(plan.contains(planned) && !plan.contains("db-2"), "{stage}, {new}: {plan}");
            assert!(stage != "order" || machine.report("committed").is_none());

            let up = apply(&sandbox, &edited, if new == INSTALLER { &["--allow-destroy=db-1"] } else { &[] });
            let got = served(&link, "boot.ipxe") + &served(&link, "documents/boot");
            let is_new = if expected == "kernel" { !got.starts_with(&script) } else { !document.contains(expected) };
            assert!(is_new && got.contains(expected), "{stage}, {new}: {got}{}", up.stderr());
            assert_eq!(served(&link, "documents/order"), "");
            up.kill();
        }
    }
}

#[test]
#[ignore = "soak metal"]
fn no_edit_writes_a_disk_again() {
    let (sandbox, link) = with_all_images();
    let (_inside, machine) = (link.server.enter(), FirstStage(&link, 1));
    let up = apply(&sandbox, &file(), &[]);
    wait_for("the order", PATIENCE / 4, || machine.order());
    machine.report("committed").unwrap();
    up.kill();
    let record = || -> serde_json::Value {
        sandbox.documents().at("clusters/rack/metal/machines").json("52:54:00:93:01:01").unwrap().unwrap()
    };
    let first = record();

    for stage in ["committed", "installed"] {
        machine.report(stage).unwrap();
        for [old, new, _, planned, _] in EDITS {
            sandbox.write("cluster.yaml", &file().replace(old, new));
            let plan = sandbox.muster(&["plan"]).to_string();
            let begins_again = ["replace 1", "boots again", "db-2"].iter().any(|text| plan.contains(text));
            assert!(plan.contains(planned) && !begins_again, "{stage}, {new}: {plan}");

            let mut up = sandbox.start(&["up", "--yes", "--jsonl"]);
            // It refuses the edit, or applies it and waits for the machine.
            up.wait_line(PATIENCE / 4, |line| line.contains("\"booting\""));
            let script = served(&link, "boot.ipxe");
            let up = up.kill();
            assert!(!script.contains("kernel"), "{stage}, {new}: {up}");
            for key in ["/token", "/mac", "/mode", "/image", "/network", "/attempt/id"] {
                assert_eq!(record().pointer(key), first.pointer(key), "{stage}, {new}: {up}");
            }
        }
    }
}

#[test]
#[ignore = "soak metal"]
fn two_clusters_share_a_card_but_no_subnet_and_no_machine() {
    let (sandbox, link) = with_image();
    let _inside = link.server.enter();
    apply(&sandbox, &file(), &[]).kill();
    assert_says(&sandbox.muster(&["plan", "--name", "second"]).exits(1), "clusters boots 52:54:00:93:01:01");
    let second = file().replace("rack", "second").replace(&entry(1), &entry(2));
    sandbox.write("cluster.yaml", &second);
    assert_says(&sandbox.muster(&["plan"]).exits(1), "give this cluster its own `subnet`");

    pxe::ip(&link.server, "address add 10.97.0.1/16 dev boot0");
    apply(&sandbox, &second.replace("10.93.", "10.97."), &[]).kill();
    let offer = |number| {
        let _inside = link.machines.enter();
        let offer = pxe::broadcast(&[Machine(number).request(MessageType::Discover, Client::Uefi)], |_| true).remove(0);
        format!("{} {} {}", offer.yiaddr(), offer.siaddr(), pxe::boot_file(&offer))
    };
    assert_eq!([offer(1), offer(2)], ["10.93.1.1 10.93.0.1 shimx64.efi", "10.97.1.2 10.97.0.1 shimx64.efi"]);
    sandbox.write("cluster.yaml", &file().replace(&entry(1), &format!("{}, {}", entry(1), entry(2))));
    assert_says(&sandbox.muster(&["plan"]).exits(1), "clusters boots 52:54:00:93:01:02");
    let discovery = sandbox.muster(&["metal", "discover", "--interface", "boot0", "--hardware", "--yes"]);
    assert_says(&discovery.exits(1), "would also boot");

    sandbox.muster(&["down", "rack", "--yes"]).success();
    assert!(offer(2).starts_with("10.97.1.2"));
}

#[test]
#[ignore = "soak metal"]
fn an_installer_is_armed_only_while_its_run_lasts() {
    let (sandbox, link) = with_image();
    let (_inside, machine) = (link.server.enter(), FirstStage(&link, 1));
    let is_armed = || machine.ask("GET", "boot.ipxe", "").is_some_and(|script| script.contains("installer"));
    let arm = || {
        sandbox.write("cluster.yaml", &file().replace("loader: auto", INSTALLER));
        let up = sandbox.start(&["up", "--yes", "--allow-destroy=db-1"]);
        wait_for("the installer", PATIENCE / 4, || is_armed().then_some(()));
        up
    };
    let up = arm();
    assert_says(&sandbox.muster(&["status"]), "an open order lets db-1");
    up.kill();
    assert_says(&sandbox.muster(&["status"]), "its order has ended");
    assert!(!is_armed() && machine.document("answers").is_none());

    sandbox.write("cluster.yaml", &file());
    let up = sandbox.start(&["up", "--yes"]);
    wait_for("the image", PATIENCE / 4, || machine.document("boot"));
    up.kill();

    // One that has begun may finish.
    let up = arm();
    let answers = machine.document("answers").unwrap();
    assert!(
        answers.starts_with("echo ${server} http://${server}/") && answers.contains("//10.93.0.1:7382/"),
        "{answers}"
    );
    up.kill();
    sandbox.muster(&["status"]);
    assert!(machine.document("join").is_some() && !is_armed());

    // The cluster's service still has the ports.
    let discovery = sandbox.start(&["metal", "discover", "--interface", "boot0", "--count", "1"]);
    wait_for("the new machine", PATIENCE / 4, || {
        let _inside = link.machines.enter();
        pxe::send(&Machine(7).request(MessageType::Discover, Client::Uefi));
        discovery.stderr().contains("93:01:07").then_some(())
    });
    discovery.wait().success();
}

#[test]
#[ignore = "soak metal"]
fn a_router_admits_nobody_also_after_its_removal() {
    let script = muster_testkit::guide::scripts(&["recipes/site/functions", "metal/router"]);
    let sources = concat!(env!("CARGO_MANIFEST_DIR"), "/../adapters/providers/metal/src/node_network");
    muster_testkit::guide::run_script(&Sandbox::new(program!()).with_images(), &format!("sources={sources}\n{script}"));
}
