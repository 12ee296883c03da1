//! Plans for the volume group `nfsstore` in each state, from reports in the format of LVM and `lsblk`.

use muster_types::ByteSize;
use serde_json::{Value, json};

use crate::*;

const G: u64 = 1 << 30;
const EXTENT: u64 = 4 << 20;
const PATH: &str = "/dev/mapper/nfsstore-nfs_logical";
const BEGUN: &str = "muster.shrink=751619276800,muster.mount=/srv,muster.remove=id-vdd,muster.snapshot=107374182400";

/// Sizes are in GiB.
struct Node {
    /// Name, size, and allocated space.
    disks: Vec<(&'static str, u64, u64)>,
    size: u64,
    tags: String,
    /// The name and the attributes of a second logical volume.
    other: Option<(&'static str, &'static str)>,
    facts: String,
    added: Option<Vec<AddedDisk>>,
}

impl Node {
    fn full() -> Self {
        Self {
            disks: vec![("vdb", 380, 380), ("vdc", 320, 320), ("vdd", 200, 200)],
            size: 900,
            tags: String::new(),
            other: None,
            facts: format!("mounted {PATH} /srv\nfstab /srv"),
            added: Some(Vec::new()),
        }
    }

    /// Unmounted, with the temporary disk and the snapshot.
    fn shrinking(more_tags: &str) -> Self {
        let mut node = Self::full();
        node.disks.push(("sda", 100, 100));
        Self {
            tags: format!("{BEGUN},{more_tags}"),
            other: Some(("muster-shrink", "swi-a-s---")),
            facts: "drop-in /etc/systemd/system/nfs-server.service.d/muster-shrink-nfsstore.conf".to_owned(),
            added: Some(vec![added("nfsstore.snapshot", 100)]),
            ..node
        }
    }

    fn report(&self) -> Report {
        let physical = self.disks.iter().map(|(name, size, allocated)| {
            json!({
                "pv_name": format!("/dev/{name}"), "pv_uuid": format!("id-{name}"), "pv_missing": "",
                "pv_pe_count": (size * G / EXTENT).to_string(), "pv_pe_alloc_count": (allocated * G / EXTENT).to_string(),
                "vg_name": "nfsstore", "vg_uuid": "id-group", "vg_extent_size": EXTENT.to_string(), "vg_tags": self.tags,
            })
        });
        let logical = [("nfs_logical", "-wi-ao----")].into_iter().chain(self.other).map(|(name, attributes)| {
            json!({
                "vg_name": "nfsstore", "lv_name": name, "lv_size": (self.size * G).to_string(), "lv_attr": attributes,
                "lv_tags": "", "lv_dm_path": format!("/dev/mapper/nfsstore-{name}"),
            })
        });
        let devices = json!({ "blockdevices": [
            { "path": PATH, "size": self.size * G, "type": "lvm", "fstype": "ext4", "fsused": (50 * G).to_string() },
            { "path": "/dev/vda", "size": 8 * G, "type": "disk", "pttype": "dos" },
            { "path": "/dev/vde", "size": 10 * G, "type": "disk", "fstype": null },
            { "path": "/dev/vdf", "size": 10 * G, "type": "disk", "fstype": "xfs" },
            { "path": "/dev/sda", "size": 100 * G, "type": "disk", "serial": "added1" },
        ] });
        let report = |key: &str, rows: Vec<Value>| json!({ "report": [{ key: rows }] });
        let (physical, logical) = (report("pv", physical.collect()), report("lv", logical.collect()));
        Report::parse(&format!("{}\n\n{physical}\n{logical}\n{devices}", self.facts), self.added.clone()).unwrap()
    }

    fn resumed(&self) -> String {
        names(&plan_resumption(&self.report(), "nfsstore").unwrap())
    }

    fn shrink(&self, request: &Shrink) -> Result<Vec<Step>, Refusal> {
        plan_shrink(&self.report(), "nfsstore", request)
    }

    fn grow(&self, wanted: &Wanted) -> Result<Vec<Step>, Refusal> {
        plan_growth(&self.report(), "nfsstore", wanted)
    }
}

fn added(name: &str, size: u64) -> AddedDisk {
    AddedDisk { name: name.to_owned(), size: ByteSize(size * G), serial: "added1".to_owned() }
}

fn names(steps: &[Step]) -> String {
    let name = |step: &Step| format!("{step:?}").split(['(', ' ']).next().unwrap().to_owned();
    steps.iter().map(name).collect::<Vec<_>>().join(" ")
}

fn without_vdd() -> Shrink {
    Shrink { remove_disk: Some("/dev/vdd".to_owned()), minimum: 60 * G, ..Shrink::default() }
}

fn sized(size: u64) -> Wanted {
    Wanted { size: Some(ByteSize(size * G)), ..Wanted::default() }
}

#[track_caller]
fn refused(result: Result<Vec<Step>, Refusal>, words: &str) {
    let message = result.unwrap_err().message;
    assert!(message.contains(words), "{message}");
}

#[test]
fn a_full_volume_is_reduced_before_its_disk_is_emptied() {
    let steps = Node::full().shrink(&without_vdd()).unwrap();
    let expected = "BeginShrink AddDisk Unmount Snapshot ShrinkFileSystem RemoveSnapshot Reduce Mount DeleteDisk MoveData \
                    ReleaseDevice EndShrink";
    assert_eq!(names(&steps), expected);
    assert!(steps.contains(&Step::Reduce(ByteSize(700 * G))));
}

#[test]
fn a_disk_whose_data_fits_elsewhere_is_removed_without_unmounting() {
    let node = Node { disks: vec![("vdb", 380, 100), ("vdd", 200, 200)], size: 300, ..Node::full() };
    assert_eq!(names(&node.shrink(&without_vdd()).unwrap()), "BeginShrink MoveData ReleaseDevice EndShrink");
}

#[test]
fn an_impossible_shrink_says_what_is_missing() {
    let node = Node::full();
    refused(node.shrink(&Shrink { minimum: 710 * G, ..without_vdd() }), "at 700G it would lack 10G (2560 extents)");
    refused(node.shrink(&Shrink { size: Some(ByteSize(701 * G)), ..without_vdd() }), "they lack 1G (256 extents)");
    refused(node.shrink(&Shrink { size: Some(ByteSize(901 * G)), ..Shrink::default() }), "less than 901G");
    refused(node.shrink(&Shrink { demanded: sized(900), ..without_vdd() }), "the cluster file asks for 900G");
    refused(node.shrink(&Shrink { remove_disk: Some("/dev/vda".to_owned()), ..without_vdd() }), "not one of its disks");
    let root = Node { facts: format!("mounted {PATH} /"), ..Node::full() };
    refused(root.shrink(&without_vdd()), "root file system");
    refused(plan_removal(&root.report(), "nfsstore"), "root file system");
    let shared = Node { other: Some(("swap", "-wi-ao----")), ..Node::full() };
    refused(plan_removal(&shared.report(), "nfsstore"), "other content");
}

#[test]
fn a_removal_knows_the_mount_points_of_a_volume_that_is_not_mounted() {
    let report = Node { facts: "expected nfsstore /srv\n".repeat(2) + "expected gone /old", ..Node::full() }.report();
    assert_eq!(plan_removal(&report, "nfsstore").unwrap(), [Step::Destroy(vec!["/srv".to_owned()])]);
    assert_eq!(mount_points(&report, "gone"), ["/old"]);
}

#[test]
fn without_room_for_a_snapshot_the_user_decides() {
    let node = Node { added: None, ..Node::full() };
    refused(node.shrink(&without_vdd()), "its disks lack 98G");
    let steps = node.shrink(&Shrink { without_snapshot: true, ..without_vdd() }).unwrap();
    assert_eq!(names(&steps), "BeginShrink Unmount ShrinkFileSystem Reduce Mount MoveData ReleaseDevice EndShrink");
}

#[test]
fn an_interrupted_shrink_continues_from_each_state() {
    let end = "Mount DeleteDisk MoveData ReleaseDevice EndShrink";
    let again = format!("Snapshot ShrinkFileSystem RemoveSnapshot Reduce {end}");
    assert_eq!(Node::full().resumed(), "");
    assert_eq!(Node { tags: BEGUN.to_owned(), ..Node::full() }.resumed(), format!("AddDisk Unmount {again}"));
    assert_eq!(Node::shrinking("").resumed(), format!("Unmount RemoveSnapshot {again}"));
    assert_eq!(Node::shrinking("muster.resizing").resumed(), format!("Unmount RollBack {again}"));
    let merging = Node { other: Some(("[muster-shrink]", "Swi-a-s---")), ..Node::shrinking("muster.resizing") };
    assert_eq!(merging.resumed(), format!("Unmount RollBack {again}"));
    let resized = || Node::shrinking("muster.resizing,muster.resized");
    assert_eq!(resized().resumed(), format!("RemoveSnapshot Reduce {end}"));
    assert_eq!(Node { other: None, size: 700, ..resized() }.resumed(), end);
    let released = Node { disks: Node::full().disks[..2].to_vec(), size: 700, tags: resized().tags, ..Node::full() };
    assert_eq!(released.resumed(), "EndShrink");
}

#[test]
fn a_cancelled_shrink_restores_the_file_system_and_keeps_the_disk() {
    assert_eq!(
        Node::shrinking("muster.resizing,muster.cancelled").resumed(),
        "Unmount RollBack Mount DeleteDisk EndShrink"
    );
}

#[test]
fn an_overflowed_snapshot_is_not_merged() {
    let node = Node { other: Some(("muster-shrink", "swi-I-s---")), ..Node::shrinking("muster.resizing") };
    refused(plan_resumption(&node.report(), "nfsstore"), "overflowed");
}

#[test]
fn growth_adds_only_what_is_missing() {
    assert_eq!(Node::full().grow(&sized(800)).unwrap(), []);
    let steps = Node::full().grow(&sized(950)).unwrap();
    assert_eq!(names(&steps), "AddDisk Extend GrowFileSystem");
    assert_eq!(
        steps[0],
        Step::AddDisk(Source::Provider { name: "nfsstore.1".to_owned(), size: ByteSize(50 * G + EXTENT) })
    );
    let attached = Node { added: Some(vec![added("nfsstore.1", 100)]), ..Node::full() };
    assert_eq!(names(&attached.grow(&sized(950)).unwrap()), "AddDisk Extend GrowFileSystem");
    let extended = Node { tags: "muster.growing".to_owned(), ..Node::full() };
    assert_eq!(extended.grow(&sized(900)).unwrap(), [Step::GrowFileSystem]);
    refused(Node { added: None, ..Node::full() }.grow(&sized(950)), "its disks lack 50G");
    refused(Node::shrinking("").grow(&sized(950)), "interrupted");
}

#[test]
fn only_empty_devices_are_used() {
    let report = Node::full().report();
    let create = |device: &str| {
        let wanted = Wanted { disks: vec![device.to_owned()], mount: Some("/new".to_owned()), ..Wanted::default() };
        plan_growth(&report, "new", &wanted)
    };
    assert_eq!(names(&create("/dev/vde").unwrap()), "AddDisk Create Format Mount");
    refused(plan_growth(&report, "new", &Wanted { mount: Some("/srv".to_owned()), ..sized(1) }), "is mounted at /srv");
    refused(create("/dev/vda"), "it has partitions");
    refused(create("/dev/vdf"), "it contains xfs");
    refused(create("/dev/vdz"), "no such device");
}

#[test]
fn names_and_paths_have_no_special_characters() {
    assert_eq!(check_path("/srv/work/").unwrap(), "/srv/work");
    for bad in ["/", "srv", "/a b", "/a/../b", "/a\nb", "/{{x}}", "/a,b"] {
        assert!(check_path(bad).is_err(), "{bad}");
    }
    for bad in ["", "-a", "a.b", "a'b"] {
        assert!(check_name(bad).is_err(), "{bad}");
    }
}

#[test]
fn a_recorded_volume_is_never_created_again() {
    let report = Node::full().report();
    let recorded = identify(&report, "nfsstore", &[]).unwrap();
    check_identity(&report, "nfsstore", Some(&recorded)).unwrap();
    let without_disks = Node { disks: Vec::new(), ..Node::full() }.report();
    assert!(check_identity(&without_disks, "nfsstore", Some(&recorded)).unwrap_err().hint.contains("id-vdb id-vdc"));
    let other = muster_types::VolumeIdentity { uuid: Some("other".to_owned()), ..recorded };
    assert!(check_identity(&report, "nfsstore", Some(&other)).unwrap_err().message.contains("not the recorded one"));
}

#[test]
fn a_disk_is_blank_only_if_the_node_says_so() {
    let steps = [Step::AddDisk(Source::Device("/dev/vde".to_owned())), Step::Create(None)];
    let report = Node { facts: "blank /dev/vdb\nblank /dev/vdc".to_owned(), ..Node::full() }.report();
    assert_eq!(overwritten(&report, "nfsstore", &steps), ["/dev/vde", "/dev/vdd"]);
}

#[test]
fn a_configuration_of_version_0_2_names_the_volumes_and_their_disks() {
    let exports = "# The volume scans of store-1 at /scans, 400 MiB /dev/sdb\n/scans 192.0.2.1(rw)\n";
    let of = |node: &str| configured(std::iter::once(exports.as_bytes()), &node.parse().unwrap());
    assert_eq!(of("store-1")["scans"].used_paths, ["/dev/sdb".to_owned()].into());
    assert!(of("store-2").is_empty());
}
