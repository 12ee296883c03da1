//! Assigns existing machines to nodes; the others are spares.

pub(super) mod listed_machines;
pub(super) mod sandbox_copy;

use std::collections::{BTreeMap, BTreeSet};

use muster_provider::{MachineBatch, Size};
use muster_types::{GroupName, NodeName};

use super::Compiled;

/// An existing machine of the file.
#[derive(Debug, Clone)]
pub struct ListedHost {
    pub group: GroupName,
    /// Its address, with the port if the file has one.
    pub place: String,
    /// `None` for a spare.
    pub node: Option<NodeName>,
    /// Whether its group has `keep: true`.
    pub holds_data: bool,
    pub machine: MachineBatch,
}

impl Compiled {
    /// Keeps the node number of each existing machine, even if its position in the file has changed, and records the numbers.
    pub fn keep_hosts(&mut self, before: &BTreeMap<NodeName, String>) {
        for spec in &self.spec.groups {
            let Some(group) = self.groups.get_mut(&spec.name) else { continue };
            group.names = spec.name_hosts(before);
        }
        self.reading.hosts = self.hosts().into_iter().filter_map(|host| Some((host.node?, host.place))).collect();
    }

    /// Gives a node the host of a spare. Its old host becomes a spare.
    pub fn move_node(&mut self, node: &NodeName, spare: &ListedHost) {
        let mut hosts = self.reading.hosts.clone();
        hosts.insert(node.clone(), spare.place.clone());
        self.keep_hosts(&hosts);
    }

    /// All existing machines, in the order of the file. A sandbox copy has none.
    pub fn hosts(&self) -> Vec<ListedHost> {
        if self.is_sandbox_copy() {
            return Vec::new();
        }
        let mut hosts = Vec::new();
        for spec in &self.spec.groups {
            let Some(group) = self.groups.get(&spec.name) else { continue };
            hosts.extend(spec.hosts().zip(&group.names).zip(1..).map(|((host, node), index)| ListedHost {
                group: spec.name.clone(),
                place: host.place(),
                node: node.clone(),
                holds_data: group.keep,
                machine: MachineBatch {
                    count: 1,
                    image: None,
                    size: Size::default(),
                    packages: group.packages.clone(),
                    shared_folders: BTreeSet::new(),
                    settings: group.settings(index),
                },
            }));
        }
        hosts
    }
}
