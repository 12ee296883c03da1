//! The disks, networks and repairs of a real rack, on emulated machines.

use std::os::unix::fs::MetadataExt as _;

use muster_testkit::{PATIENCE, wait_for};

use super::soaks::{OWN_DHCP, with_file};
use super::*;

#[test]
#[ignore = "soak metal"]
fn the_right_volume_gets_the_system_and_boots_before_an_older_one() {
    let file =
        format!("{HEAD}, {OWN_DHCP}, disk: smallest }}\ngroups: {{ db: {{ hosts: [{}] }} }}", host(1, "ipmi", ""));
    let owner = with_file(&file, "--machine uefi,memory=2048,raid,old-system,order=disk");
    // The older system is a boot loader that waits at its prompt.
    let install = r#"install -D "$(find "$MUSTER_IMAGES/metal" -name grubx64.efi -print -quit)""#;
    muster_testkit::guide::run_script(
        &owner.sandbox,
        &format!("{install} {}", owner.rack.file(1, "old/EFI/BOOT/BOOTX64.EFI").display()),
    );
    owner.rack.order("on 1");
    wait_for("the older system", 2 * PATIENCE, || owner.rack.order("console 1").contains("grub>").then_some(()));
    let data = owner.data_disk(1);

    assert_says(&owner.muster("up --yes").exits(1), "no plan has shown its smallest disk");
    assert_says(&owner.muster("up --yes").success(), "db-1/0x5000000000000001");
    assert!(fs_err::metadata(owner.rack.file(1, "volume")).unwrap().blocks() == 0 && owner.data_disk(1) == data);

    let entries = owner.on("db-1", "efibootmgr -v").success().stdout;
    let order = entries.lines().find_map(|line| line.strip_prefix("BootOrder: ")).unwrap().split(',');
    let mut order =
        order.map(|number| entries.lines().find(|line| line.starts_with(&format!("Boot{number}"))).unwrap());
    assert!(order.find(|entry| !entry.contains("MAC(")).unwrap().contains("Muster"), "{entries}");
    let initramfs = owner.on("db-1", "lsinitramfs /boot/initrd.img-*").success();
    for file in ["GenuineIntel.bin", "AuthenticAMD.bin", "firmware/bnx2x/", "firmware/qed/", "ice.pkg"] {
        assert!(initramfs.stdout.contains(file), "{file}");
    }

    muster_testkit::recovery::survives_the_loss_of_its_state(&owner.sandbox);
    assert_eq!(owner.rack.order("power 1"), "off");
}

#[test]
#[ignore = "soak metal"]
fn a_diskless_node_uses_a_vlan_and_the_head_as_its_gateway_and_both_are_edited() {
    let file = format!(
        "{HEAD}, {OWN_DHCP}, gateway: 10.93.0.5 }}
groups:
  head:
    hosts: [{}]
    metal:
      router: true
      cards:
        public: {{ card: [enp0s16, enp0s17], address: 10.95.0.2/24 }}
        storage: {{ card: public, vlan: 20, mtu: 1400, address: 10.96.0.0/24 }}
  compute:
    hosts: [{}]
    metal:
      diskless: true
      boot_from: head
      cards: {{ storage: {{ card: enp0s16, vlan: 20, mtu: 1400, address: 10.96.0.0/24 }} }}",
        host(1, "ipmi", "node: master, address: 10.93.0.5"),
        host(2, "ipmi", "node: cn01")
    );
    let owner = with_file(&file, "--machine bios,memory=2048,cards=2 --machine bios,memory=2048,cards=1");
    let up = |file: &str| {
        owner.sandbox.write("cluster.yaml", file);
        owner.muster("up --yes")
    };
    let reaches = |address: &str| owner.on("cn01", &format!("ping -c 1 -w 8 {address}")).code == 0;
    up(&file).success();
    assert_eq!(owner.on("cn01", "hostname; cat /sys/class/net/storage/mtu").success().stdout, "cn01\n1400\n");
    assert!(reaches("10.96.0.5") && reaches("10.95.0.1"));
    owner.muster("plan --detailed-exitcode").success();

    let changed = file.replace("vlan: 20, mtu: 1400", "vlan: 30").replace("10.93.0.0/16", "10.92.0.0/15, mtu: 1450");
    assert_says(&up(&changed).success(), "-Id=20 +Id=30");
    assert_says(&owner.on("cn01", "ip -d address").success(), "802.1Q id 30");
    assert!(reaches("10.96.0.5") && reaches("10.95.0.1"));

    assert_says(&up(&changed.replace("card: enp0s16", "card: enp0s2")), "no further card `enp0s2`");
    owner.on("master", "systemctl start nftables && systemctl reload nftables").success();
    wait_for("the router's rules", PATIENCE, || reaches("10.95.0.1").then_some(()));

    // The head would leave the VLAN of the other node. The rest of the file is applied all the same.
    let wrong =
        changed.replacen("vlan: 30", "vlan: 31", 1).replace("  compute:", "  compute:\n    files: { /srv/new: text }");
    assert_says(&up(&wrong).exits(1), "returns to its old settings");
    owner.on("cn01", "cat /srv/new").success();
    wait_for("the old settings", PATIENCE, || reaches("10.96.0.5").then_some(()));

    let plain = file.lines().filter(|line| !line.contains("card") && !line.contains("router"));
    up(&plain.collect::<Vec<_>>().join("\n").replace(", gateway: 10.93.0.5", "")).success();
    let left = owner.on("*", "ip address; ip route; nft list tables; sysctl net.ipv4.ip_forward").success().stdout;
    for text in ["storage", "public", "mtu 1450", "/15", "default via", "muster_router", "ip_forward = 1"] {
        assert!(!left.contains(text), "{text}: {left}");
    }
}

#[test]
#[ignore = "soak metal"]
fn a_node_keeps_its_data_with_a_new_card_and_after_a_lost_state() {
    let file = format!("{HEAD}, {OWN_DHCP} }}\ngroups: {{ db: {{ hosts: [{}] }} }}", host(1, "redfish", ""));
    let owner = with_file(&file, "--machine bios,memory=2048,order=disk");
    let is_intact = || {
        assert_eq!(owner.on("db-1", "cat /srv/file").success().stdout, "kept\n");
        owner.muster("plan --detailed-exitcode").success();
    };
    owner.muster("up --yes").success();
    owner.on("db-1", "echo kept >/srv/file; sync").success();

    // The power is cut during the trial of a wrong gateway.
    owner.sandbox.write("cluster.yaml", &file.replace("subnet", "gateway: 10.93.0.9, subnet"));
    let up = owner.start("up --yes");
    let has_gateway = || owner.on("db-1", "grep Gateway /etc/systemd/network/10-muster.network").code == 0;
    wait_for("the trial", PATIENCE, || has_gateway().then_some(()));
    up.kill();
    owner.sandbox.write("cluster.yaml", &file.replace("93:00:01", "93:00:11"));
    assert_says(&owner.muster("plan").exits(1), "still answers");
    owner.rack.order("off 1");
    owner.rack.order("new-card 1");
    assert_says(&owner.muster("up").exits(64), "becomes 52:54:00:93:00:11");
    owner.muster("up --yes").success();
    is_intact();

    assert!(!has_gateway());

    fs_err::remove_dir_all(owner.sandbox.state()).unwrap();
    let events = owner.rack.events(1);
    owner.muster("state adopt --file cluster.yaml").exits(64);
    assert_eq!(owner.rack.events(1), events);
    owner.muster("state adopt --file cluster.yaml --yes").success();
    assert!(!owner.rack.events(1)[events.len()..].iter().any(|event| event.starts_with("Force")));
    is_intact();

    // Only the keys are lost.
    owner.muster("up").success();
    owner.sandbox.documents().at("clusters/rack/pki").clear().unwrap();
    owner.muster("state adopt --file cluster.yaml --yes").success();
    is_intact();
}

#[test]
#[ignore = "soak metal"]
fn debian_13_gets_the_time_from_the_head_and_a_takeover_finds_secrets_and_missed_edits() {
    let file = format!(
        "{HEAD}, {OWN_DHCP}, dns: 10.93.0.53 }}
vars: {{ time_group: head }}
groups:
  head: {{ image: debian-13, recipe: [baseline], hosts: [{}] }}
  compute: {{ image: debian-13, recipe: baseline, metal: {{ diskless: true }}, hosts: [{}] }}",
        host(1, "ipmi", "address: 10.93.0.5"),
        host(2, "ipmi", "")
    );
    let owner = with_file(&file, "--machine bios,memory=2048,order=disk --machine bios,memory=2048");
    let recipe = "secrets: { password: { bytes: 24 } }\nfiles: { /etc/ledger.conf: { template: conf } }";
    owner.sandbox.write("recipes/ledger/recipe.yaml", recipe);
    owner.sandbox.write("recipes/ledger/conf", "password={{ secrets.password }}\n");
    let file = file.replace("[baseline]", "[baseline, ledger]");
    owner.sandbox.write("cluster.yaml", &file);
    owner.muster("up --yes").success();
    assert_says(&owner.on("compute-1", "chronyc waitsync 30; chronyc -n sources"), "^* 10.93.0.5");
    let initramfs = owner.on("head-1", "lsinitramfs /boot/initrd.img-* | grep -e firmware/ -e microcode/").success();
    for name in ["GenuineIntel.bin", "AuthenticAMD.bin", "firmware/bnx2x/", "firmware/qed/", "ice.pkg"] {
        assert_says(&initramfs, name);
    }
    let password = owner.on("head-1", "cat /etc/ledger.conf").success().stdout;

    // As in a record of version 0.3, the new state has a `dns` that the node has never got.
    let without_compute = file.rsplit_once('\n').unwrap().0;
    owner.sandbox.write("cluster.yaml", without_compute);
    owner.muster("up --yes").success();
    fs_err::remove_dir_all(owner.sandbox.state()).unwrap();
    owner.sandbox.write("cluster.yaml", &without_compute.replace("10.93.0.53", "10.93.0.54"));
    owner.muster("state adopt --file cluster.yaml --yes").success();
    assert_says(&owner.muster("up --yes").success(), "does not match `dns`");
    assert_says(&owner.on("head-1", "cat /etc/resolv.conf; echo '# replace' >>/etc/resolv.conf"), "10.93.0.53");
    assert_says(&owner.muster("up --yes").success(), "+nameserver 10.93.0.54");
    let files = owner.on("head-1", "cat /etc/ledger.conf /etc/resolv.conf").success().stdout;
    assert_eq!(files, password + "nameserver 10.93.0.54\n");
    assert!(!owner.muster("plan --detailed-exitcode").success().to_string().contains("does not match"));
}
