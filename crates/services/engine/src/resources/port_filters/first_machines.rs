//! Asks about the `opens_access` of recipes before the first machine of a group is created. Where a machine exists, the
//! check of the recipe answers instead.

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_types::{GroupName, ResourceKind};

use crate::inspect::foreign_data::host_of;
use crate::planning::prepared::Prepared;

pub(super) fn openings(prepared: &Prepared) -> Vec<ResourceChange> {
    let existing: BTreeSet<&GroupName> = prepared.observation.records.values().map(|record| &record.group).collect();
    let exposed = prepared.desired.iter().filter(|node| host_of(node).is_none() && !node.recipes.backups.is_local);
    let new: BTreeMap<&GroupName, &BTreeSet<String>> = exposed
        .filter(|node| !existing.contains(&node.group))
        .map(|node| (&node.group, &node.recipes.port_access.openings))
        .collect();

    let entry = |group: &GroupName, reason: &String| {
        ResourceChange::new(ResourceVerb::Add, ResourceKind::Firewall, format!("@{group}/ports"), reason)
            .with_risk(Risk::OPENS_ACCESS)
    };
    new.into_iter().flat_map(|(group, reasons)| reasons.iter().map(move |reason| entry(group, reason))).collect()
}
