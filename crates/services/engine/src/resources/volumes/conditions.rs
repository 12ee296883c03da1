//! Compares the volumes of the cluster file, and those of `muster volume`, with the mounts that agents report. Pure.

use std::collections::BTreeMap;

use muster_api::{Condition, HealthState, MOUNTS_PART, MountState, VolumeMount, VolumeStatus};
use muster_types::{NodeName, ResourceKind};
use muster_volume::Definition;
use serde::Deserialize as _;

use crate::agents::link::Replies;

const NEARLY_FULL_PERCENT: u64 = 90;

/// `nodes`: the conditions of the nodes.
pub(super) fn all<'a>(
    defined: impl Iterator<Item = &'a Definition>,
    nodes: &[Condition],
    replies: &Replies,
) -> Vec<(VolumeStatus, Condition)> {
    let reported = replies.iter().filter_map(|(node, reply)| {
        Some((node, Vec::<VolumeMount>::deserialize(reply.as_ref().ok()?.parts.get(MOUNTS_PART)?).ok()?))
    });
    let reported: BTreeMap<&NodeName, Vec<VolumeMount>> = reported.collect();
    let mut paths: BTreeMap<(&String, &NodeName), &String> = BTreeMap::new();
    for (node, mounts) in &reported {
        paths.extend(mounts.iter().filter(|mount| mount.is_managed).map(|mount| ((&mount.volume, *node), &mount.path)));
    }
    for volume in defined {
        paths.insert((&volume.name, &volume.node), &volume.mount);
    }
    let volumes = paths.into_iter().map(|((name, node), path)| {
        let mounts = reported.get(node);
        let mount = mounts.into_iter().flatten().find(|mount| (&mount.volume, &mount.path) == (name, path));
        let (used_bytes, free_bytes) = mount.map_or((None, None), |mount| (mount.used_bytes, mount.free_bytes));
        let volume =
            VolumeStatus { name: name.clone(), node: node.clone(), mount: path.clone(), used_bytes, free_bytes };
        let of_node = nodes.iter().find(|found| found.name == node.as_str()).map(|found| found.state);
        let found = match (of_node, mounts) {
            (Some(HealthState::Changing), _) if used_bytes.is_none() => {
                condition(&volume, HealthState::Changing, "its node is being changed")
            }
            (_, Some(_)) => of_mount(&volume, mount.map_or(MountState::Unmounted, |mount| mount.state)),
            _ if matches!(replies.get(node), Some(Ok(_))) => {
                condition(&volume, HealthState::Warning, "it is not monitored: its agent does not report volumes")
                    .with_remedy("run `muster up`")
            }
            (Some(HealthState::Inactive), _) => condition(&volume, HealthState::Inactive, "its node is stopped"),
            _ => condition(&volume, HealthState::Unknown, "its node does not answer")
                .with_remedy(format!("`muster explain {node}` shows why")),
        };
        (volume, found)
    });
    volumes.collect()
}

fn condition(volume: &VolumeStatus, state: HealthState, cause: &str) -> Condition {
    Condition::new(ResourceKind::Volume, format!("{}@{}", volume.name, volume.node), state, cause)
}

fn of_mount(volume: &VolumeStatus, state: MountState) -> Condition {
    let VolumeStatus { name, node, mount, .. } = volume;
    let failed = |cause: &str| condition(volume, HealthState::Failed, cause);
    let grow = format!("delete files, or run `muster volume grow {name} SIZE --node {node}`");
    match (state, volume.used_bytes.zip(volume.free_bytes)) {
        (MountState::Unmounted, _) => failed(&format!("it is not mounted at {mount}")).with_remedy(format!(
            "check its disks with `muster volume ls`, then run `muster volume mount {name} {mount} --node {node}`"
        )),
        (MountState::Shrinking, _) => condition(volume, HealthState::Warning, "it is unmounted for a shrink")
            .with_remedy("if `muster volume shrink` was interrupted, run it again"),
        (MountState::ReadOnly, _) => failed("it is mounted read-only")
            .with_remedy(format!("look for errors of its disks: `muster exec {node} -- dmesg`")),
        (MountState::Writable, None) => condition(volume, HealthState::Unknown, "its size cannot be read")
            .with_remedy("check its disks with `muster volume ls`"),
        (MountState::Writable, Some((_, 0))) => failed("it is full").with_remedy(grow),
        (MountState::Writable, Some((used, free))) => {
            let percent = used.saturating_mul(100) / used.saturating_add(free);
            let state = if percent < NEARLY_FULL_PERCENT { HealthState::Healthy } else { HealthState::Warning };
            condition(volume, state, &format!("{percent}% of it is used")).with_remedy(grow)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_warns_before_it_is_full() {
        let state = |mount, used: u64| {
            let (name, node) = ("scans".to_owned(), "store-1".parse().unwrap());
            let volume = VolumeStatus {
                name,
                node,
                mount: "/scans".to_owned(),
                used_bytes: Some(used),
                free_bytes: Some(100 - used),
            };
            of_mount(&volume, mount).state
        };
        let filling = [89, 90, 100].map(|used| state(MountState::Writable, used));
        assert_eq!(filling, [HealthState::Healthy, HealthState::Warning, HealthState::Failed]);
        assert_eq!(
            [MountState::ReadOnly, MountState::Unmounted].map(|mount| state(mount, 1)),
            [HealthState::Failed; 2]
        );
    }
}
