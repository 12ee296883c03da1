//! Blank machines with real firmware. Each test takes many minutes in an emulator.

use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;

use muster_testkit::{figure, program, wait_for};

use super::*;

pub(crate) const OWN_DHCP: &str =
    "subnet: 10.93.0.0/16, arguments: no_timer_check mitigations=off norandmaps cryptomgr.notests";

/// Builds the images first, since the rack has no way out.
pub(crate) fn with_file(file: &str, options: &str) -> Owner {
    let sandbox = Sandbox::new(muster_testkit::stripped(program!(), env!("CARGO_TARGET_TMPDIR"))).with_images();
    sandbox.write("cluster.yaml", file);
    sandbox.start(&["image", "build", "--file", "cluster.yaml"]).wait_within(LONGEST).success();
    Owner::new(sandbox, options)
}

impl Owner {
    pub(crate) fn on(&self, node: &str, command: &str) -> Output {
        self.sandbox.start(&["exec", node, "--", "sh", "-c", command]).wait_within(LONGEST)
    }

    pub(crate) fn data_disk(&self, machine: usize) -> Vec<u8> {
        fs_err::read(self.rack.file(machine, "data")).unwrap()
    }

    fn address_of(&self, node: usize) -> Ipv4Addr {
        self.muster("status --json").json()["nodes"][node]["addresses"][0].as_str().unwrap().parse().unwrap()
    }

    /// Kills the command as soon as it waits for this.
    fn kill_at(&self, line: &str, stage: &str) {
        let mut up = self.start(&format!("{line} --jsonl"));
        assert!(up.wait_line(LONGEST, |event| event.contains(stage)).is_some(), "{stage}: {}", up.wait());
        up.kill();
    }
}

#[test]
#[ignore = "soak metal"]
fn slurm_runs_on_a_diskless_node_and_again_after_a_power_cut() {
    let file =
        include_str!("../../../../examples/metal/cluster.yaml").replace("ipmi://10.94.0.11", "redfish://10.94.0.11");
    let machines = "--router --machine bios,memory=2048,etag --machine uefi,memory=2048,clock=2010-01-01,stays-off";
    let owner = with_file(&file, machines);
    let data = [owner.data_disk(1), owner.data_disk(2)];
    let up = owner.muster("up --yes --profile emulated").success();
    assert!(!up.stderr.contains("only its MAC address was checked"), "{up}");
    figure("up_s", up.elapsed.as_secs());
    assert_eq!(owner.on("head-1", "srun hostname").success().stdout, "compute-1\n");
    let key =
        owner.on("compute-1", "cat /etc/ssh/*.pub; stat -c %a /sys/firmware/efi/efivars/MusterKey-*").success().stdout;
    assert!(key.ends_with("\n600\n"), "{key}");

    let addresses = [owner.address_of(0), owner.address_of(1)];
    owner.rack.order("cut-power");
    owner.rack.order("restore-power");
    let begun = std::time::Instant::now();
    for address in addresses {
        wait_for("the agent", LONGEST, || {
            TcpStream::connect_timeout(&(address, 7374).into(), Duration::from_secs(2)).ok()
        });
    }
    let job = wait_for("a job", LONGEST, || {
        Some(owner.on("head-1", "srun --immediate=20 hostname")).filter(|job| job.code == 0)
    });
    assert_eq!(job.stdout, "compute-1\n");
    figure("after_power_cut_s", begun.elapsed().as_secs());
    assert_eq!(
        owner.on("compute-1", "cat /etc/ssh/*.pub; stat -c %a /sys/firmware/efi/efivars/MusterKey-*").success().stdout,
        key
    );

    owner.muster("down --yes").success();
    assert_eq!([owner.rack.order("power 1"), owner.rack.order("power 2")], ["off", "off"]);
    assert!([owner.data_disk(1), owner.data_disk(2)] == data);
    assert_eq!(std::os::unix::fs::MetadataExt::blocks(&fs_err::metadata(owner.rack.file(2, "system")).unwrap()), 0);
}

#[test]
#[ignore = "soak metal"]
fn an_installation_with_secure_boot_continues_after_each_kill_and_is_never_repeated() {
    let file = format!("{HEAD}, {OWN_DHCP} }}\ngroups: {{ db: {{ hosts: [{}] }} }}", host(1, "ipmi", ""));
    let owner = with_file(&file, "--machine secure,memory=2048,order=disk");
    let data = owner.data_disk(1);
    let stages = [
        "\"booting\"",
        "not asked to boot",
        "it is fetching",
        "Linux is starting",
        "downloading",
        "copying the system",
        "installed",
    ];
    for stage in stages {
        owner.kill_at("up --yes", stage);
    }
    figure("kills", stages.len());
    owner.muster("up --yes").success();
    assert_says(
        &owner.on("db-1", "dmesg | grep -i 'secure boot'; echo kept >/srv/file; sync").success(),
        "Secure boot enabled",
    );
    assert_says(&owner.muster("logs db-1 --console -n 1000").success(), "installing the boot loader");
    owner.muster("node stop db-1 --yes").success();
    assert_eq!(owner.rack.order("power 1"), "off");
    owner.muster("node start db-1").success();
    assert_eq!(owner.on("db-1", "cat /srv/file").success().stdout, "kept\n");

    // A new cluster knows nothing of the old one, as after a lost state.
    assert_says(&owner.muster("down --yes").success(), "what is listed above is left");
    let written = || fs_err::metadata(owner.rack.file(1, "system")).unwrap().modified().unwrap();
    let before = written();
    assert_says(&owner.muster("up --yes").exits(1), "its disk is not blank, and was not written: SYSTEM-1");
    assert_says(&owner.muster("up --yes"), "--allow-destroy=db-1");
    assert!(written() == before && owner.data_disk(1) == data);
}

#[test]
#[ignore = "soak metal"]
fn a_diskless_node_takes_a_new_image_and_goes_back() {
    let file = |more: &str| {
        let settings = OWN_DHCP.replace("subnet: 10.93.0.0/16", "proxy: true");
        let hosts = host(1, "redfish", "address: 10.93.2.1");
        format!("{HEAD}, {settings}, diskless: true, {more} }}\ngroups: {{ web: {{ hosts: [{hosts}] }} }}")
    };
    let changed = file("drivers: [firmware-ath9k-htc]");
    drop(with_file(&changed, "--no-redfish"));
    let owner = with_file(
        &file(""),
        "--site-dhcp --site-setting dhcp-host=52:54:00:93:00:01,10.93.2.1 --machine bios,tpm,memory=2048",
    );
    figure("first_boot_s", owner.muster("up --yes").success().elapsed.as_secs());
    let has_firmware = || owner.on("web-1", "test -e /run/muster-metal/lower/lib/firmware/ath9k_htc").code == 0;
    owner.sandbox.write("cluster.yaml", &changed);
    assert_says(&owner.muster("up --yes").success(), "it gets a new image");
    assert!(!has_firmware());
    owner.muster("access rotate --yes").success();
    figure("reboot_s", owner.muster("node reboot @web --batch 1 --yes").success().elapsed.as_secs());
    assert!(has_firmware());
    owner.muster("metal rollback @web --json").success().json();
    assert_says(&owner.muster("up --yes").success(), "was rolled back");
    owner.muster("node reboot @web --batch 1 --yes").success();
    assert!(!has_firmware());
    // The key in the TPM has restored its identity, so no later boot has waited for an order.
    let console = owner.rack.order("console 1");
    let keys = console.lines().filter_map(|line| line.split_once("key of this boot: ")).map(|(_, key)| key);
    assert_eq!(keys.collect::<std::collections::BTreeSet<_>>().len(), 1);
}

#[test]
#[ignore = "soak metal"]
fn a_diskless_machine_is_installed_before_it_holds_data() {
    let file = |more: &str| {
        let hosts = host(1, "redfish", "");
        format!("{HEAD}, {OWN_DHCP}, boot_timeout: 2s }}\ngroups: {{ db: {{ hosts: [{hosts}], {more} }} }}")
    };
    let owner = with_file(&file("metal: { diskless: true }"), "--machine bmc-only");
    // The machine is recorded, but never boots.
    assert_ne!(owner.muster("up --yes").code, 0);

    for more in ["", "keep: true"] {
        owner.sandbox.write("cluster.yaml", &file(more));
        assert_eq!(owner.muster("plan --json").json()["summary"]["replace"], 1, "{more}");
    }

    let machines = owner.sandbox.documents().at("clusters/rack/metal/machines");
    machines
        .update_json("52:54:00:93:00:01", |record: &mut serde_json::Value| record["progress"] = "ready".into())
        .unwrap();
    // Version 0.3 has protected such a machine, and left it in memory.
    let state = rusqlite::Connection::open(owner.sandbox.state().join("muster.db")).unwrap();
    assert_eq!(state.execute("UPDATE node SET record = json_set(record, '$.keep', json('true'))", []), Ok(1));
    assert_says(&owner.muster("up --yes").exits(64), "db-1 would keep running from memory");
}

#[test]
#[ignore = "soak metal"]
fn a_discovered_machine_without_bmc_and_key_store_is_woken_and_enrolled_at_each_boot() {
    let file = format!(
        "{HEAD}, {OWN_DHCP}, diskless: true, drivers: hello }}\ngroups: {{ web: {{ hosts: [{{ mac: '52:54:00:93:00:01' }}] }} }}"
    );
    let owner = with_file(&file, "--machine bios,memory=2048");
    let discovery = owner.start(
        "metal discover --interface boot0 --hardware --drivers hello --yes --count 1 --arguments no_timer_check",
    );
    wait_for("the boot service", LONGEST, || discovery.stderr().contains("Waiting for machines").then_some(()));
    owner.rack.order("on 1");
    let found = discovery.wait_within(LONGEST).success();
    figure("discovery_s", found.elapsed.as_secs());
    for expected in ["- { mac: \"52:54:00:93:00:01\" }", "disk SYSTEM-1 (", "blank)", "ext4 \"keep\"", "(e1000)"] {
        assert_says(&found, expected);
    }
    wait_for("the power to be off", LONGEST, || (owner.rack.order("power 1") == "off").then_some(()));
    assert_says(&owner.muster("up --yes").success(), "neither a TPM nor UEFI variables");
    owner.rack.order("reset 1");
    wait_for("the remedy", LONGEST, || {
        owner.muster("status").stdout.contains("booted without its identity").then_some(())
    });
    owner.muster("up").success();
    assert_eq!(owner.on("web-1", "hostname").success().stdout, "web-1\n");

    // After a power cut that includes the owner's machine, the controller does the same.
    let service = format!("boot-service {}", owner.sandbox.state().display());
    assert!(Command::new("pkill").args(["--signal", "KILL", "--full", &service]).status().unwrap().success());
    let boot_id = || owner.on("web-1", "cat /proc/sys/kernel/random/boot_id");
    let (before, controller) = (boot_id().success().stdout, owner.start("serve --listen 127.0.0.1:0"));
    wait_for("the boot service", LONGEST, || (!owner.muster("status").stdout.contains("could not boot")).then_some(()));
    owner.rack.order("reset 1");
    wait_for("the node", LONGEST, || {
        std::thread::sleep(Duration::from_secs(5));
        Some(boot_id()).filter(|id| id.code == 0 && id.stdout != before)
    });
    controller.kill();
}
