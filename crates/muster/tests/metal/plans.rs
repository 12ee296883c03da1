//! What is planned and refused before any machine is touched.

use muster_testkit::pxe::{Client, Link, Machine, MessageType};
use muster_testkit::scenarios;

use super::*;

fn with_hosts(options: &str, settings: &str, group: &str) -> Owner {
    let owner = Owner::new(Sandbox::new(muster_testkit::program!()), options);
    owner.sandbox.write("cluster.yaml", &format!("{HEAD}, {settings} }}\ngroups: {{ db: {{ {group} }} }}"));
    owner
}

scenarios! {
    "plans.scenarios.md":
    a_kernel_without_an_installer_is_refused,
    what_would_depend_on_the_order_of_labels_or_lead_nowhere_is_refused,
}

#[test]
fn the_example_and_the_guide_are_valid() {
    let sandbox = Sandbox::new(muster_testkit::program!());
    let guide = muster_testkit::guide::blocks(include_str!("../../../../docs/guides/metal.md"));
    let networks = guide.iter().find(|block| block.text.contains("router: true")).unwrap();
    let networks = format!("cluster: rack\nprovider: metal\n{}", networks.text);
    for file in [include_str!("../../../../examples/metal/cluster.yaml"), &guide[0].text, &networks] {
        sandbox.write("cluster.yaml", file);
        assert_says(&sandbox.muster(&["validate"]).success(), "2 nodes");
    }
}

#[test]
fn a_plan_names_disks_and_running_machines_and_touches_none() {
    let owner =
        with_hosts("--machine bmc-only --machine bmc-only", "subnet: 10.93.0.0/16", "hosts: { inventory: rack.csv }");
    let table =
        "MAC;BMC;Disk\r\n5254.0093.0001;ipmi://10.94.0.11;SYSTEM-1\r\n52-54-00-93-00-02;redfish://10.94.0.12;\r\n";
    owner.sandbox.write("rack.csv", table);
    owner.rack.order("on 2");
    let plan = owner.muster("plan --json").json();
    let changes = plan["changes"].as_array().unwrap().iter();
    let changes: Vec<String> =
        changes.map(|it| format!("{} {} {}", it["kind"], it["name"], it["risk"]["interrupts_work"])).collect();
    for expected in [
        r#""disk" "db-1/SYSTEM-1" false"#,
        r#""disk" "db-2" false"#,
        r#""host" "db-2" true"#,
        r#""network" "boot/boot0" false"#,
    ] {
        assert!(changes.iter().any(|change| change == expected), "{expected}: {changes:?}");
    }
    let refused = owner.muster("up");
    assert!(refused.code != 0, "{refused}");
    assert_says(&refused, "--yes");
    assert_eq!(owner.rack.events(1), [""; 0]);
    assert_eq!(owner.rack.order("power 2"), "on");

    // With its machines off, only the enrolment by MAC address asks.
    let question = "only its MAC address identifies it";
    owner.rack.order("off 2");
    assert_says(&owner.muster("up").exits(64), question);
    let settings = "subnet: 10.93.0.0/16, verify_console: true";
    let groups = "groups: { db: { hosts: { inventory: rack.csv } } }";
    owner.sandbox.write("cluster.yaml", &format!("{HEAD}, {settings} }}\n{groups}"));
    let verified = owner.muster("plan").success();
    assert!(!verified.to_string().contains(question), "{verified}");
}

#[test]
fn a_bmc_that_controls_another_listed_machine_is_refused() {
    let hosts = "hosts: [{ mac: '52:54:00:93:00:01', bmc: 'redfish://10.94.0.12' }, { mac: '52:54:00:93:00:02' }]";
    let owner = with_hosts("--machine bmc-only --machine bmc-only", "subnet: 10.93.0.0/16", hosts);
    assert_says(&owner.muster("up --yes").exits(1), "controls the machine of db-2");
}

#[test]
fn beside_the_site_s_server_the_plan_refuses_or_prints_its_setting() {
    let hosts = "hosts: [{ mac: '52:54:00:93:00:01', address: 10.93.2.1, loader: grub }]";
    let owner = with_hosts("--site-dhcp", "subnet: 10.93.0.0/16", hosts);
    assert_says(&owner.muster("up --yes").exits(1), "another DHCP server, 10.93.0.2");
    owner.sandbox.write("cluster.yaml", &format!("{HEAD}, proxy: true }}\ngroups: {{ db: {{ {hosts} }} }}"));
    assert_says(&owner.muster("plan"), "dhcp-boot=tag:muster,,,10.93.0.1");
}

#[test]
fn an_installer_always_needs_consent() {
    let group = "metal: { preseed: answers, kernel: answers, initrd: answers }, hosts: [{ mac: '52:54:00:93:00:01', address: 10.93.2.1 }]";
    let owner = with_hosts("--no-redfish", "proxy: true", group);
    owner.sandbox.write("answers", "d-i netcfg/hostname string {{ name }}\n");
    let refused = owner.muster("up --yes");
    assert!(refused.code != 0, "{refused}");
    assert_says(&refused, "--allow-destroy=db-1");
}

#[test]
fn discovery_lists_machines_in_the_order_of_their_requests() {
    let (sandbox, link) = (Sandbox::new(muster_testkit::program!()), Link::new(0));
    link.plug_in();
    let inside = link.server.enter();
    let discovery = sandbox.start(&["metal", "discover", "--interface", "boot0", "--count", "2", "--json"]);
    drop(inside);
    let _inside = link.machines.enter();
    for (machine, client) in [(Machine(7), Client::Uefi), (Machine(3), Client::Bios)] {
        muster_testkit::wait_for("the machine to be listed", muster_testkit::PATIENCE, || {
            muster_testkit::pxe::send(&machine.request(MessageType::Discover, client));
            discovery.stderr().contains(&format!("52:54:00:93:01:0{}", machine.0)).then_some(())
        });
    }
    let found = discovery.wait().success().json();
    let found: Vec<String> =
        found["machines"].as_array().unwrap().iter().map(|it| format!("{} {}", it["mac"], it["firmware"])).collect();
    assert_eq!(found, [r#""52:54:00:93:01:07" "UEFI""#, r#""52:54:00:93:01:03" "BIOS""#]);
}

#[test]
fn a_bmc_that_lists_only_other_cards_needs_a_confirmation_and_can_be_described() {
    let pair = r#"confirmed_bmcs: { "52:54:00:93:00:07": "redfish://10.94.0.11" }"#;
    let hosts = "hosts: [{ mac: '52:54:00:93:00:07', address: 10.93.2.1, bmc: 'redfish://10.94.0.11' }]";
    let owner = with_hosts("--machine bmc-only", "proxy: true", hosts);
    assert_says(&owner.muster("up --yes --allow-destroy=db-1").exits(1), pair);
    owner.sandbox.write("cluster.yaml", &format!("{HEAD}, proxy: true, {pair} }}\ngroups: {{ db: {{ {hosts} }} }}"));
    owner.muster("plan").success();

    let report = owner.muster("metal bmc redfish://10.94.0.11 --json").success().json();
    assert_eq!((&report["facts"]["Cards"], &report["facts"]["Power"]), (&"52:54:00:93:00:01".into(), &"Off".into()));
    assert_says(&owner.muster("metal bmc ipmi://10.94.0.11").success(), "IPMI Version: 2.0");
    assert_eq!(owner.rack.events(1), [""; 0]);
}

#[test]
fn the_plan_shows_the_rows_of_a_table_under_the_names_on_the_labels() {
    let owner = with_hosts("--no-redfish", "proxy: true", "hosts: { inventory: rack.csv, names: label }");
    owner.sandbox.write("rack.csv", "Label,MAC,IP,Disk\ncn01,5254.0093.0001,10.93.2.1,smallest\n");
    assert_says(&owner.muster("plan").success(), "cn01: MAC 52:54:00:93:00:01, address 10.93.2.1, disk smallest");
    owner.sandbox.write("rack.csv", "MAC\n5254.0093.0001\n");
    assert_says(&owner.muster("plan").exits(65), "no column of names");

    let example = include_str!("../../../../examples/metal/cluster.yaml");
    owner.sandbox.write(
        "cluster.yaml",
        &example.replace("93:00:01\"", "93:00:01\", node: mgmt-1").replace("93:00:02\"", "93:00:02\", node: cn01"),
    );
    assert_says(&owner.muster("plan"), "cn01: MAC");
}
