//! Edits the file at each stage of a boot, with the real program and a scripted machine.

use muster_testkit::pxe::{Client, Link, Machine, MessageType};
use muster_testkit::{PATIENCE, wait_for};

use super::scripted::{FirstStage, entry};
use super::*;

fn file() -> String {
    format!("{HEAD}, subnet: 10.93.0.0/16 }}\ngroups: {{ db: {{ metal: {{ loader: auto }}, hosts: [{}] }} }}", entry(1))
}

pub(crate) fn with_image() -> (Sandbox, Link) {
    let sandbox = Sandbox::new(muster_testkit::stripped(PROGRAM, env!("CARGO_TARGET_TMPDIR"))).with_images();
    sandbox.write("cluster.yaml", &file());
    sandbox.write("answers", "echo ${server} http://${server}/\n");
    sandbox.start(&["image", "build", "--file", "cluster.yaml"]).wait_within(LONGEST).success();
    let link = Link::new(8);
    muster_testkit::pxe::ip(&link.machines, "link set eth0 address 52:54:00:93:01:01");
    link.plug_in();
    (sandbox.with_variable("BMC_PASSWORD", "rack-test".to_owned()), link)
}

const INSTALLER: &str = "preseed: answers, kernel: answers, initrd: answers";
/// The old and the new text, and what the plan says without and with a system on the disk.
const EDITS: [[&str; 4]; 9] = [
    ["loader: auto", "diskless: true", "replace 1", "allow-destroy"],
    ["loader: auto", INSTALLER, "replace 1", "allow-destroy"],
    ["db: {", "db: { image: debian-13,", "replace 1", "allow-destroy"],
    ["93:01:01", "93:01:02", "replace 1", "db-1"],
    ["10.93.0.0/16", "10.92.0.0/15", "boots again", "+Address=10.93.1.1/15"],
    ["/16", "/16, gateway: 10.93.0.9", "boots again", "+Gateway=10.93.0.9"],
    ["/16", "/16, drivers: hello", "a new image", "new value of `drivers`"],
    ["loader: auto", "arguments: iommu=pt", "boots again", "new value of `arguments`"],
    ["loader: auto", "mtu: 9000", "boots again", "+MTUBytes=9000"],
];

#[test]
#[ignore = "soak metal-scripted"]
fn a_machine_follows_the_file_until_its_disk_is_written() {
    let (sandbox, link) = with_image();
    let (_inside, machine) = (link.server.enter(), FirstStage(&link, 1));
    for stage in ["silent", "first_stage", "order", "committed", "installed"] {
        sandbox.write("cluster.yaml", &file());
        let up = sandbox.start(&["up", "--yes"]);
        wait_for(stage, PATIENCE / 4, || match stage {
            "silent" => machine.document("boot"),
            "order" => machine.order(),
            _ => machine.report(stage),
        });
        up.kill();

        let is_written = ["committed", "installed"].contains(&stage);
        for [old, new, without, with] in EDITS {
            sandbox.write("cluster.yaml", &file().replace(old, new));
            let plan = sandbox.muster(&["plan"]).to_string();
            assert!(plan.contains(if is_written { with } else { without }), "{stage}, {new}: {plan}");
            let begins_again = plan.contains("replace 1") || plan.contains("boots again");
            assert!(begins_again != is_written && !plan.contains("db-2"), "{stage}, {new}: {plan}");
        }
        assert!(stage != "order" || machine.report("committed").is_none());
    }
}

#[test]
#[ignore = "soak metal-scripted"]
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
    assert_prints(&sandbox.muster(&["status"]), "an open order lets db-1");
    up.kill();
    assert_prints(&sandbox.muster(&["status"]), "its order has ended");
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
    assert_prints(&sandbox.muster(&["plan", "--name", "second"]), "another of your clusters");
    let discovery = sandbox.start(&["metal", "discover", "--interface", "boot0", "--count", "1"]);
    wait_for("the new machine", PATIENCE / 4, || {
        let _inside = link.machines.enter();
        muster_testkit::pxe::send(&Machine(7).request(MessageType::Discover, Client::Uefi));
        discovery.stderr().contains("93:01:07").then_some(())
    });
    discovery.wait().success();
}

#[test]
#[ignore = "soak metal-scripted"]
fn a_router_admits_nobody_also_after_its_removal() {
    let script = muster_testkit::guide::scripts(&["recipes/site/functions", "metal/router"]);
    let sources = concat!(env!("CARGO_MANIFEST_DIR"), "/../adapters/providers/metal/src/node_network");
    muster_testkit::guide::run_script(&Sandbox::new(PROGRAM).with_images(), &format!("sources={sources}\n{script}"));
}
