//! Chooses the nodes that keep their machines, and their services, until a plan has replaced the other nodes of these services.

use std::collections::BTreeSet;

use super::{Edits, Survey};
use crate::{Catalog, base_name};

/// What a plan does to the nodes.
#[derive(Debug, Default)]
pub struct NodeChanges {
    /// Their machines are removed or replaced.
    pub lost: BTreeSet<String>,
    pub replaced: BTreeSet<String>,
    /// They are created, replaced, started or configured.
    pub changed: BTreeSet<String>,
}

/// The nodes that are replaced after all others.
#[derive(Debug, Default)]
pub struct LastRound {
    pub nodes: Vec<String>,
    /// The services that run on them meanwhile, by their names in the file.
    pub services: BTreeSet<String>,
}

impl Survey<'_> {
    /// `planned` is the `current` catalog with the nodes that each service has after the plan. Edited services are left out,
    /// since their old definitions may not work on the new machines.
    pub fn last_round(self, current: &Catalog, planned: &Catalog, changes: &NodeChanges, edits: &Edits) -> LastRound {
        let table = self.table();
        let staying = self.nodes.iter().filter(|node| node.is_ready && !changes.lost.contains(&node.name));
        let ready: Vec<&String> = staying.map(|node| &node.name).filter(|it| self.answers.contains_key(*it)).collect();

        let mut last = LastRound::default();
        // For each service in `last`, the nodes that get ready for it in the first round.
        let mut successors: Vec<BTreeSet<&String>> = Vec::new();
        for (name, assignment) in table.assigned.iter().filter(|(name, it)| it.ready && !edits.contains_key(*name)) {
            let service = base_name(name);
            if ready.iter().any(|node| may_run(current, service, node)) {
                continue;
            }
            // The table may still name a node that has just failed, and the handover would wait for it.
            let own = changes.replaced.get(&assignment.node).filter(|node| self.answers.contains_key(*node));
            let shared = last.nodes.iter().find(|node| may_run(current, service, node));
            let Some(kept) = shared.or(own).cloned() else { continue };

            let first = changes.changed.iter().filter(|node| **node != kept && !last.nodes.contains(node));
            let first: BTreeSet<&String> = first.filter(|node| may_run(planned, service, node)).collect();
            if successors.iter().chain([&first]).all(|all| all.iter().any(|node| **node != kept)) {
                for all in &mut successors {
                    all.remove(&kept);
                }
                successors.push(first);
                last.services.insert(service.to_owned());
                if !last.nodes.contains(&kept) {
                    last.nodes.push(kept);
                }
            }
        }
        last
    }
}

/// Whether a node may run a service or one of its copies, together with its group.
fn may_run(catalog: &Catalog, service: &str, node: &str) -> bool {
    let is_allowed = |entry: &String| catalog.group_of(entry).all(|(_, it)| it.allowed.contains(node));
    catalog.nodes.get(node).is_none_or(|entry| !entry.drained) && catalog.entries_of(service).any(is_allowed)
}
