//! Detects the sockets, cores and GPUs of the node.

use std::collections::BTreeSet;
use std::path::Path;

const AMD: &str = "0x1002";

/// Sockets with equal numbers of equal cores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Topology {
    pub(super) cpus: u32,
    pub(super) sockets: u32,
    pub(super) threads_per_core: u32,
}

/// `None` if the kernel does not tell, or if the cores differ. Processors that are offline have no topology.
pub(super) fn topology(root: &Path) -> Option<Topology> {
    let folder = root.join("sys/devices/system/cpu");
    let places = numbers(&folder, "cpu").into_iter().filter_map(|cpu| {
        let read = |name: &str| fs_err::read_to_string(folder.join(format!("cpu{cpu}/topology/{name}"))).ok();
        Some((read("physical_package_id")?, read("thread_siblings_list")?))
    });
    let places: Vec<(String, String)> = places.collect();
    let (sockets, cores): (Vec<&String>, Vec<&String>) = places.iter().map(|(socket, core)| (socket, core)).unzip();
    let cpus = u32::try_from(places.len()).ok()?;
    Some(Topology { cpus, sockets: cpus / common_count(&sockets)?, threads_per_core: common_count(&cores)? })
}

/// How often each value occurs, if that is the same for all.
fn common_count(values: &[&String]) -> Option<u32> {
    let counts: BTreeSet<usize> =
        values.iter().map(|one| values.iter().filter(|other| *other == one).count()).collect();
    u32::try_from(*counts.first().filter(|_| counts.len() == 1)?).ok()
}

/// The device files of the GPUs.
pub(super) fn gpus(root: &Path) -> Vec<String> {
    let mut nvidia = numbers(&root.join("dev"), "nvidia");
    // NVIDIA's files appear only with their first use after a boot. Containers see the driver without having its devices.
    if root.join("dev/mem").exists() {
        let cards = fs_err::read_dir(root.join("proc/driver/nvidia/gpus")).into_iter().flatten().flatten();
        nvidia.extend(cards.filter_map(|card| {
            let text = fs_err::read_to_string(card.path().join("information")).ok()?;
            text.lines().find_map(|line| line.strip_prefix("Device Minor:")?.trim().parse::<u32>().ok())
        }));
    }
    let is_amd = |number: &u32| {
        let vendor = fs_err::read_to_string(root.join(format!("sys/class/drm/renderD{number}/device/vendor")));
        vendor.is_ok_and(|vendor| vendor.trim() == AMD) && root.join("dev/kfd").exists()
    };
    let amd = numbers(&root.join("dev/dri"), "renderD").into_iter().filter(is_amd);
    let nvidia = nvidia.into_iter().map(|number| format!("/dev/nvidia{number}"));
    nvidia.chain(amd.map(|number| format!("/dev/dri/renderD{number}"))).collect()
}

/// The numbers of a folder's entries that consist of the prefix and a number.
fn numbers(folder: &Path, prefix: &str) -> BTreeSet<u32> {
    let entries = fs_err::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.strip_prefix(prefix)?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(root: &Path, path: &str, text: &str) {
        fs_err::create_dir_all(root.join(path).parent().unwrap()).unwrap();
        fs_err::write(root.join(path), text).unwrap();
    }

    #[test]
    fn only_equal_cores_have_a_topology() {
        let of = |cpus: &[(&str, &str)]| {
            let root = tempfile::tempdir().unwrap();
            for (number, (socket, siblings)) in cpus.iter().enumerate() {
                let folder = format!("sys/devices/system/cpu/cpu{number}/topology");
                write(root.path(), &format!("{folder}/physical_package_id"), socket);
                write(root.path(), &format!("{folder}/thread_siblings_list"), siblings);
            }
            write(root.path(), "sys/devices/system/cpu/cpu99/online", "0");
            topology(root.path()).map(|found| (found.cpus, found.sockets, found.threads_per_core))
        };
        assert_eq!(of(&[("0", "0,2"), ("1", "1,3"), ("0", "0,2"), ("1", "1,3")]), Some((4, 2, 2)));
        assert_eq!(of(&[("0", "0"), ("0", "1"), ("0", "2")]), Some((3, 1, 1)));
        assert_eq!(of(&[("0", "0-1"), ("0", "0-1"), ("0", "2"), ("0", "3")]), None);
        assert_eq!(of(&[("0", "0"), ("0", "1"), ("1", "2")]), None);
        assert_eq!(of(&[]), None);
    }

    #[test]
    fn gpus_are_found_by_their_devices_or_their_driver() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        for device in ["nvidia10", "nvidia2", "nvidiactl", "nvidia-uvm", "dri/renderD128", "dri/renderD129"] {
            write(root, &format!("dev/{device}"), "");
        }
        write(root, "sys/class/drm/renderD128/device/vendor", "0x8086\n");
        write(root, "sys/class/drm/renderD129/device/vendor", "0x1002\n");
        write(root, "proc/driver/nvidia/gpus/0000:01:00.0/information", "Model: \t A\nDevice Minor: \t 3\n");
        assert_eq!(gpus(root), ["/dev/nvidia2", "/dev/nvidia10"]);
        write(root, "dev/kfd", "");
        write(root, "dev/mem", "");
        assert_eq!(gpus(root), ["/dev/nvidia2", "/dev/nvidia3", "/dev/nvidia10", "/dev/dri/renderD129"]);
    }
}
