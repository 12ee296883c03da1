//! Volumes: their section of the file in every run, and LVM and NFS in Debian guests in `cargo xtask soak volumes`.

use std::path::Path;
use std::time::{Duration, Instant};

use muster_testkit::{Running, figure, guide, scenarios, wait_for};

use super::debian::{assert_valid, with_file};
use super::{LONG, Setup};

const GUIDE: &str = include_str!("../../../../../docs/guides/volumes.md");

/// The storage of the `OpenMinTeD` site, with MiB for GiB.
const SITE: &str = "
cluster: vms
provider: qemu
groups:
  store: { size: 512M, qemu: { disks: [8G, 380M, 320M, 200M] }, cloud_init: { packages: [lvm2, nfs-kernel-server] } }
";
const EXPORTED: &str = "  compute: { size: 384M }\nvolumes: { nfsstore: { mount: /srv/executor, export: compute } }\n";
const BY_HAND: &str = "
vgcreate nfsstore /dev/vdb /dev/vdc
lvcreate --name nfs_logical --extents 100%FREE nfsstore
mkfs.ext4 -q /dev/nfsstore/nfs_logical
mkdir /srv/executor
echo \"UUID=$(blkid -s UUID -o value /dev/nfsstore/nfs_logical) /srv/executor ext4 x-systemd.device-timeout=10min 0 2\" >>/etc/fstab
mount /srv/executor
# Clients that reclaim their files end the grace period earlier; this shortens it if they are slow.
mkdir -p /etc/nfs.conf.d
printf '[nfsd]\ngrace-time=20\nlease-time=20\n' >/etc/nfs.conf.d/short.conf
systemctl restart nfs-server";
/// Leaves files at the end of the file system, which a shrink has to move.
const FILL: &str = "
cd /srv/executor
fallocate --length 640M filler
for folder in $(seq 8); do mkdir data$folder; head -c 6M /dev/urandom >data$folder/file; done
md5sum data*/file >/root/sums
sync
rm filler";
/// Ends at the first error.
const WRITER: &str = "number=0; until test -e /run/stop; do number=$((number + 1)); \
                      echo $number | dd of=/srv/executor/log oflag=append conv=notrunc,fsync status=none; sleep 2; done; \
                      echo $number >/run/written";
/// The start of each step's message, and the program on the node during which the power is cut.
const STEPS: [(&str, &str); 12] = [
    ("add the new disk", "vgextend"),
    ("stop the NFS server", "umount"),
    ("take a snapshot", "lvcreate"),
    ("check the file system", "resize2fs"),
    ("restore the file system", "lvconvert"),
    ("remove the snapshot", ""),
    ("reduce the logical volume", "lvreduce"),
    ("mount /srv", ""),
    ("delete the disk", "vgreduce"),
    ("move up to", "pvmove"),
    ("release the disk", "pvremove"),
    ("record the end", ""),
];

scenarios! {
    "volumes.scenarios.md":
    mistakes_in_volumes_are_reported_with_their_cause,
    a_default_node_that_depends_on_the_order_of_groups_causes_a_warning,
}

#[test]
#[ignore = "soak volumes"]
fn the_guide_s_volume_is_shared_grown_and_shrunk() {
    let setup = with_file(&guide::blocks(GUIDE)[0].text);
    let begun = Instant::now();
    guide::run(&setup.sandbox, GUIDE);
    figure("guide_s", begun.elapsed().as_secs());
}

#[test]
#[ignore = "soak volumes"]
fn a_volume_is_backed_up_only_while_it_is_mounted_and_is_restored() {
    let file = "cluster: vms\nprovider: qemu\nsecrets: { vault: 'command:echo a-long-password' }\n\
                backup: { to: /var/backups/vms, password: vault }\n\
                groups: { store: { size: 768M } }\nvolumes: { logs: { size: 400M, mount: /srv/logs } }";
    let setup = with_file(file);
    setup.muster("up").success();
    setup.sh("store-1", "echo first >/srv/logs/page");
    setup.muster("data backups run").success();

    setup.sh("store-1", "umount /srv/logs");
    assert_ne!(setup.muster("data backups run").code, 0);
    setup.sh("store-1", "mount /srv/logs && echo second >/srv/logs/page");
    setup.muster("up --yes --restore store-1").success();
    setup.sh("store-1", "cd /srv/logs && grep -x first page && grep -x second .before-restore-*/page");
}

#[test]
#[ignore = "soak volumes"]
fn a_node_waits_for_its_volume_and_reports_a_wrong_clock() {
    let file = "cluster: vms\nprovider: qemu\n\
                groups: { store: { size: 512M, cloud_init: { packages: [lvm2, nfs-kernel-server] } } }";
    let setup = with_file(file);
    setup.muster("up").success();
    setup.muster("volume create logs --node store-1 --size 400M --mount /srv/logs").success();
    setup.sh("store-1", "umount /srv/logs");
    setup.sandbox.write("cluster.yaml", &file.replace("size: 512M,", "size: 512M, files: { /etc/motd: edited },"));
    let mut up = setup.sandbox.start(&["up", "--yes", "--jsonl"]);
    assert!(up.wait_line(LONG, |line| line.contains("its volume logs is not mounted at /srv/logs")).is_some());
    let phase = || setup.muster("status --json").any_json()["nodes"][0]["phase"].clone();
    assert_ne!(phase(), "ready");
    setup.sh("store-1", "mount /srv/logs");
    up.wait_within(LONG).success();
    assert_eq!(phase(), "ready");

    setup.sh("store-1", "date --set '+5 minutes'");
    let clock = setup.muster("explain host/clock@store-1 --json").success().json()["conditions"][0].clone();
    assert_eq!(clock["state"], "warning", "{clock}");
    assert!(clock["cause"].as_str().unwrap().contains("s ahead of"), "{clock}");
    setup.muster("status").success();
    setup.muster("down --yes").success();
}

#[test]
#[ignore = "soak volumes"]
fn commands_create_mount_shrink_and_remove_a_volume_and_snapshots_include_its_disk() {
    let file = "cluster: vms\nprovider: qemu\n\
                groups: { store: { size: 512M, cloud_init: { packages: [lvm2, nfs-kernel-server] } } }";
    let setup = with_file(file);
    setup.muster("up").success();
    setup.muster("volume create logs --node store-1 --size 400M --mount /srv/first").success();
    let health = || setup.muster("explain volume/logs --json").success().json()["conditions"][0]["cause"].clone();
    assert_eq!(health(), "0% of it is used");
    setup.sh("store-1", "mount -o remount,ro /srv/first");
    assert_eq!(health(), "it is mounted read-only");
    setup.sh("store-1", "mount -o remount,rw /srv/first");
    setup.sh("store-1", "echo old >/srv/first/note");
    setup.muster("node snapshot create store-1 early").success();
    setup.sh("store-1", "echo new >/srv/first/note");
    setup.refuses("node snapshot restore store-1 early --yes", "--allow-destroy=store-1");
    setup.muster("node snapshot restore store-1 early --yes --allow-destroy=store-1").success();
    // The boot does not wait for a volume.
    setup.sh("store-1", "timeout 100 sh -c 'until mountpoint --quiet /srv/first; do sleep 1; done'");
    assert_eq!(setup.sh("store-1", "cat /srv/first/note; umount /srv/first; sed -i /first/d /etc/fstab"), "old\n");

    setup.muster("volume mount logs /srv/second").success();
    let shrunk = setup.muster("volume shrink logs 200M --no-snapshot --yes --json").success().json();
    assert_eq!(shrunk["volumes"][0]["size_bytes"], 200 << 20, "{shrunk}");
    assert_eq!(setup.sh("store-1", "cat /srv/second/note; grep -c /srv/second /etc/fstab"), "old\n1\n");
    setup.muster("volume rm logs --yes").success();
    assert_eq!(setup.sh("store-1", "vgs; ! grep /srv/second /etc/fstab /proc/mounts && test ! -e /dev/sda"), "");
    setup.muster("down --yes").success();
}

#[test]
#[ignore = "soak volumes"]
fn a_volume_made_by_hand_grows_and_shrinks_with_a_power_loss_in_each_step() {
    let setup = with_file(SITE);
    setup.muster("up").success();
    setup.sh("store-1", BY_HAND);
    setup.sandbox.write("cluster.yaml", &format!("{SITE}{EXPORTED}"));
    setup.muster("up").success();
    setup.sh("compute-1", &format!("echo '{WRITER}' >/run/writer; systemd-run --unit writer sh -e /run/writer"));

    setup.muster("volume attach nfsstore /dev/vdd").success();
    let grown = setup.muster("volume grow nfsstore --json").success().json();
    assert_eq!(grown["volumes"][0]["size_bytes"], 888 << 20, "{grown}");
    setup.sh("store-1", FILL);
    setup.refuses("volume shrink nfsstore 20M --yes", "it would lack");

    // Without the second disk, both the file system and the extents of the third disk have to move.
    let mut running = setup.sandbox.start(&["volume", "shrink", "nfsstore", "--remove-disk", "/dev/vdc", "--yes"]);
    let mut cuts = Vec::new();
    for (step, program) in STEPS {
        if cut_power(&setup, &running, step, program) {
            cuts.push(step);
            running.kill();
            running = setup.sandbox.start(&["up", "--yes"]);
        }
    }
    running.wait_within(LONG).success();
    figure("power_losses", cuts.len());
    assert!(cuts.len() >= STEPS.len() - 3 && cuts.contains(&"restore the file system"), "interrupted: {cuts:?}");

    let listed = setup.muster("volume ls --json").success().json();
    let volume = &listed["volumes"][0];
    assert!(volume["state"] == "mounted" && volume["size_bytes"] == 572 << 20, "{listed}");
    assert_eq!(volume["disks"].as_array().unwrap().len(), 2, "{listed}");
    let stop = "touch /run/stop; while systemctl --quiet is-active writer; do sleep 1; done; cat /run/written";
    let written: usize = setup.sh("compute-1", stop).trim().parse().unwrap();
    setup.sh("compute-1", &format!("seq {written} | cmp - /srv/executor/log"));
    figure("writes_of_the_client", written);
    let check = "cd /srv/executor; md5sum --check /root/sums; cd /; test ! -e /dev/sda; systemctl stop nfs-server; \
                 umount /srv/executor; e2fsck -f -n /dev/nfsstore/nfs_logical";
    setup.sh("store-1", check);
    setup.muster("down --yes").success();
}

/// Returns false if an earlier power loss came so late that this step was not needed.
fn cut_power(setup: &Setup, running: &Running, step: &str, program: &str) -> bool {
    let has_begun = |step: &str| running.stderr().contains(&format!("volume nfsstore: {step}"));
    let later = || STEPS.iter().map(|(later, _)| *later).skip_while(|later| *later != step).skip(1);
    // The snapshot is also removed before it is taken again.
    let is_over = || !running.is_running() || later().any(|later| later != "remove the snapshot" && has_begun(later));
    wait_for(step, LONG, || (has_begun(step) || is_over()).then_some(()));
    if is_over() {
        return false;
    }
    if !program.is_empty() {
        let watch = format!("until grep -qsx {program} /proc/[0-9]*/comm; do :; done");
        let watcher = setup.sandbox.start(&["exec", "store-1", "--", "sh", "-c", &watch]);
        let is_current = || running.stderr().rsplit("volume nfsstore: ").next().unwrap().starts_with(step);
        wait_for(program, LONG, || (!watcher.is_running() || !is_current()).then_some(()));
        // Lets the two long programs write something first.
        std::thread::sleep(Duration::from_millis(match program {
            "resize2fs" => 1000,
            "pvmove" => 2500,
            _ => 0,
        }));
        watcher.kill();
    }
    let store = setup.processes("-name\0store-1");
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(store[0]), nix::sys::signal::Signal::SIGKILL).unwrap();
    // Its arguments disappear before it has exited.
    wait_for("the end of QEMU", LONG, || (!Path::new(&format!("/proc/{}", store[0])).exists()).then_some(()));
    true
}

#[test]
fn files_with_volumes_are_valid() {
    assert_valid(&guide::blocks(GUIDE)[0].text);
    assert_valid(SITE);
}

#[test]
#[ignore = "soak volumes"]
fn a_volume_takes_only_blank_disks_and_neither_moves_nor_is_created_again() {
    let setup = with_file(SITE);
    setup.muster("up").success();
    setup.sh("store-1", "echo trailer | dd of=/dev/vdb bs=1k seek=389000 conv=fsync");
    let file = format!("{SITE}volumes: {{ scans: {{ mount: /scans, disks: /dev/vdb }} }}\n");
    setup.sandbox.write("cluster.yaml", &file);
    setup.refuses("up --yes", "it is not blank");
    setup.muster("up --allow-destroy=store-1").success();
    setup.muster("plan --detailed-exitcode").success();

    setup.sandbox.write("cluster.yaml", &file.replace("groups:", "groups:\n  desk: {}"));
    setup.refuses("up --yes", "add `node: store-1`");
    setup.sandbox.write("cluster.yaml", SITE);
    setup.refuses("node replace store-1 --yes", "--allow-destroy=store-1");

    // As if the disk had been exchanged for a new one.
    setup.sandbox.write("cluster.yaml", &file);
    setup.sh("store-1", "touch /scans/a; umount /scans; vgchange -an scans; dd if=/dev/zero of=/dev/vdb bs=1M count=380 oflag=direct; ! touch /scans/b");
    setup.refuses("up --yes", "it is not created again");
    setup.muster("volume rm scans --yes --allow-destroy=store-1").success();
    setup.sh("store-1", "test $(grep -c /scans /etc/fstab) = 0; ! touch /scans/b");
    setup.muster("up").success();
    assert_eq!(setup.sh("store-1", "ls /scans"), "lost+found\n");
    setup.muster("down --yes").success();
}

#[test]
#[ignore = "soak volumes"]
fn a_removal_changes_nothing_while_the_volume_is_in_use_and_leaves_nothing_afterwards() {
    let plain = format!("{SITE}  compute: {{ size: 384M }}\n");
    let volumes = "volumes: { work: { mount: /work, disks: /dev/vdb, export: compute },\n  \
                   lost: { mount: /lost, disks: /dev/vdc, export: compute } }\n";
    let setup = with_file(&format!("{plain}{volumes}"));
    setup.muster("up").success();
    setup.sh("compute-1", "echo kept >/work/note; cat /work/note");
    setup.sandbox.write("cluster.yaml", &plain);

    for node in ["store-1", "compute-1"] {
        setup.sh(
            node,
            "systemd-run --unit user --service-type exec --property StandardOutput=append:/work/log sleep inf",
        );
        setup.refuses("volume rm work --yes --allow-destroy=store-1", "/work is in use");
        setup.sh("store-1", "mountpoint /work; grep /work /etc/fstab; exportfs | grep /work");
        assert_eq!(setup.sh("compute-1", "grep -c :/work /etc/fstab; cat /work/note"), "1\nkept\n");
        setup.sh(node, "systemctl stop user");
    }
    setup.muster("volume rm work --yes --allow-destroy=store-1").success();

    setup.sh("store-1", "exportfs -f; umount /lost; vgchange -an lost; wipefs --all /dev/vdc");
    setup.muster("volume rm lost --yes --allow-destroy=store-1").success();

    // Without `nofail`, a line that is left stops the next boot.
    let by_hand = "vgcreate hand /dev/vdd; lvcreate -n own -l 100%FREE hand; mkfs.ext4 -q /dev/hand/own
        echo \"UUID=$(blkid -s UUID -o value /dev/hand/own) /hand ext4 defaults 0 2\" >>/etc/fstab";
    setup.sh("store-1", by_hand);
    setup.muster("volume rm hand --yes --allow-destroy=store-1").success();

    let left = "grep -E '/(work|lost|hand) ' /etc/fstab /proc/mounts || true";
    assert_eq!(setup.sh("store-1", &format!("{left}; vgs; ls /etc/exports.d; exportfs; touch /work/a /lost/a")), "");
    assert_eq!(setup.sh("compute-1", left), "");
    setup.muster("down --yes").success();
}

#[test]
#[ignore = "soak volumes"]
fn a_volume_that_leaves_the_file_keeps_its_data_and_loses_its_exports() {
    let plain = format!("{SITE}  compute: {{ size: 384M }}\n");
    let with_volume = format!("{plain}volumes: {{ work: {{ mount: /work, disks: /dev/vdb, export: compute }} }}\n");
    let setup = with_file(&with_volume);
    setup.muster("up").success();
    setup.sh("compute-1", "echo kept >/work/note");

    setup.sandbox.write("cluster.yaml", &plain);
    setup.muster("up --yes").success();
    assert_eq!(setup.sh("store-1", "exportfs; cat /work/note"), "kept\n");
    assert_eq!(setup.sh("compute-1", "grep /work /etc/fstab /proc/mounts || true"), "");
    let status = setup.muster("status");
    assert!(status.stdout.contains("volume:work"), "{status}");

    setup.sandbox.write("cluster.yaml", &with_volume);
    setup.muster("up --yes").success();
    assert_eq!(setup.sh("compute-1", "cat /work/note"), "kept\n");
    setup.muster("down --yes").success();
}

#[test]
#[ignore = "soak volumes"]
fn a_revert_takes_a_new_export_back_and_returns_a_removed_one() {
    let file = |export: &str, client: &str| {
        format!(
            "{SITE}  compute: {{ size: 384M, needs: [store], packages: [nfs-common], {client} }}\n\
             volumes: {{ work: {{ node: store-1, mount: /work, disks: /dev/vdb, export: [{export}] }} }}\n"
        )
    };
    let setup = with_file(&file("", ""));
    setup.muster("up").success();
    let fail_with = |export: &str| {
        setup.sandbox.write("cluster.yaml", &file(export, "ensure: { broken: { test: 'false', command: 'false' } }"));
        let failed = setup.muster("up --yes");
        assert!(failed.code != 0 && failed.to_string().contains("was not applied"), "{failed}");
        setup.sh("store-1", "exportfs")
    };

    assert_eq!(fail_with("compute"), "");
    assert_eq!(setup.sh("compute-1", "grep /work /etc/fstab /proc/mounts || true"), "");

    setup.sandbox.write("cluster.yaml", &file("compute", ""));
    setup.muster("up --yes").success();
    setup.sh("compute-1", "echo kept >/work/note");
    assert!(fail_with("").contains("/work"));
    assert_eq!(setup.sh("compute-1", "cat /work/note"), "kept\n");
    setup.muster("down --yes").success();
}
