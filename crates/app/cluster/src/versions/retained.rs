//! Finds what a rollback keeps as it is: the sizes of groups, and the ports of hosts. Pure.

use std::collections::BTreeMap;

use muster_engine::compile::Retained;
use muster_spec::{ClusterSpec, Count, Population};
use muster_store::{ClusterRecord, NodeRecord};

/// The ranges that replace those of `earlier`. Groups that it lacks, and lists of hosts, are configuration like any
/// other.
pub fn keeping_sizes(
    earlier: &ClusterSpec,
    latest: &ClusterSpec,
    record: &ClusterRecord,
    nodes: &[NodeRecord],
) -> Retained {
    let mut retained = Retained { ports: moved_ports(earlier, latest), ..Retained::default() };
    for group in &earlier.groups {
        let Some(now) = latest.groups.iter().find(|now| now.prefix() == group.prefix()) else { continue };
        let (Population::Count(old), Population::Count(new)) = (&group.population, &now.population) else { continue };

        let recorded = nodes.iter().filter(|node| node.name.group() == *group.prefix()).count();
        let scaled = record.scaled.get(&now.name).copied();
        let size = scaled.unwrap_or(u32::try_from(recorded).unwrap_or(u32::MAX)).clamp(new.min, new.max);
        let range = range_for(size, *old, scaled);
        if range != *old {
            retained.counts.insert(group.name.clone(), range.min..=range.max);
        }
    }
    retained
}

/// A number from `scale` that a later `count` has overruled must not take effect again.
fn range_for(size: u32, old: Count, scaled: Option<u32>) -> Count {
    let scaled = scaled.unwrap_or(size);
    Count {
        min: if scaled < size { size } else { old.min.min(size) },
        max: if scaled > size { size } else { old.max.max(size) },
    }
}

/// An address with several hosts is left out, since only their ports tell them apart.
fn moved_ports(earlier: &ClusterSpec, latest: &ClusterSpec) -> BTreeMap<String, Option<u16>> {
    let [before, now] = [earlier, latest].map(|spec| {
        let mut ports: BTreeMap<&String, Vec<Option<u16>>> = BTreeMap::new();
        for host in spec.groups.iter().flat_map(muster_spec::GroupSpec::hosts) {
            ports.entry(&host.address).or_default().push(host.port);
        }
        ports
    });
    let moved = now.into_iter().filter_map(|(address, ports)| match (&before.get(address)?[..], &ports[..]) {
        ([old], [new]) if old != new => Some((address.clone(), *new)),
        _ => None,
    });
    moved.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_changes_only_as_far_as_the_size_needs() {
        for (size, scaled, min, max) in
            [(3, None, 2, 4), (6, None, 2, 6), (1, Some(1), 1, 4), (3, Some(2), 3, 4), (3, Some(9), 2, 3)]
        {
            assert_eq!(range_for(size, Count { min: 2, max: 4 }, scaled), Count { min, max }, "{size}, {scaled:?}");
        }
    }
}
