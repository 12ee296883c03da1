//! Assigns existing machines to nodes; the others are spares.

pub(crate) mod listed_machines;
pub(crate) mod sandbox_copy;

use std::collections::{BTreeMap, BTreeSet};

use muster_backup::{BackupSection, Target};
use muster_provider::{MachineBatch, Size};
use muster_spec::{ClusterSpec, GroupSpec, Population, short_host_name};
use muster_store::Reading;
use muster_types::{GroupName, NodeName};

use super::Compiled;
use super::context::LastView;
use super::load::InventoryHosts;
use crate::sections::vpn::VpnSection;

/// An existing machine of the file.
#[derive(Debug, Clone)]
pub struct ListedHost {
    pub group: GroupName,
    /// Its address, with the port if the file has one.
    pub place: String,
    /// Its name in an inventory, or else its address.
    pub name: String,
    /// `None` for a spare.
    pub node: Option<NodeName>,
    /// Whether its group has `keep: true`.
    pub holds_data: bool,
    pub machine: MachineBatch,
}

/// A setting that needs a node to have another name than it has.
#[derive(Debug, Clone)]
pub struct NameConflict {
    pub message: String,
    pub hint: String,
}

/// Gives the hosts the names that they have in a new cluster.
pub(crate) fn name_new_hosts(spec: &mut ClusterSpec, inventories: &InventoryHosts) {
    for group in &mut spec.groups {
        let first = match &mut group.population {
            Population::Hosts(hosts) => hosts.as_mut_slice(),
            Population::Count(_) => &mut [],
        };
        for host in first.iter_mut().chain(&mut group.spares) {
            host.inventory_name = inventories.get(&(host.span, host.place())).map(|listed| listed.name.clone());
        }
    }
    spec.name_after_hosts(&BTreeMap::new(), hubs(spec).as_ref());
}

fn hubs(spec: &ClusterSpec) -> Option<GroupName> {
    spec.section::<VpnSection>().0.map(|(settings, _)| settings.hub)
}

impl Compiled {
    /// Keeps the nodes of the hosts, and the first nodes of the groups, as the cluster has recorded them.
    pub fn keep_recorded(&mut self, recorded: &Reading) {
        self.former_first_nodes.clone_from(&recorded.first_nodes);
        self.keep_hosts(&recorded.hosts);
    }

    /// Keeps the node of each existing machine, even if its position in the file has changed, and records the nodes.
    pub fn keep_hosts(&mut self, before: &BTreeMap<NodeName, String>) {
        let hubs = hubs(&self.spec);
        self.spec.name_after_hosts(before, hubs.as_ref());
        for spec in &self.spec.groups {
            let Some(group) = self.groups.get_mut(&spec.name) else { continue };
            group.names = spec.name_hosts(before);
        }
        self.reading.hosts = self.hosts().into_iter().filter_map(|host| Some((host.node?, host.place))).collect();

        let listed = self.spec.groups.iter().flat_map(GroupSpec::hosts).zip(self.hosts());
        let renamed = listed.filter(|(spec, _)| spec.name() != spec.address);
        self.reading.host_names = renamed.filter_map(|(_, host)| Some((host.node?, host.name))).collect();

        let first_nodes =
            self.spec.groups.iter().filter_map(|spec| Some((spec.name.clone(), self.first_node(spec, before)?)));
        self.reading.first_nodes = first_nodes.collect();
        self.last_view = LastView::default();
    }

    /// Recipes put their server on the first node of a group, so a new host must not take that place because of its name.
    /// `None` for groups whose numbers decide.
    fn first_node(&self, spec: &GroupSpec, before: &BTreeMap<NodeName, String>) -> Option<NodeName> {
        let former = self.former_first_nodes.get(&spec.name);
        if former.is_none() && !spec.has_host_names() {
            return None;
        }
        let rank = |node: &&NodeName| {
            (Some(*node) != former, !before.contains_key(*node), spec.number_of(node).unwrap_or(u32::MAX))
        };
        // Of equal ones, this returns the first in the file.
        self.groups.get(&spec.name)?.names.iter().flatten().min_by_key(rank).cloned()
    }

    /// Volumes, backups and the VPN are checked with the names of a new cluster. Nodes that are older than an edit of
    /// `node_names` have others.
    pub fn name_conflict(&self) -> Option<NameConflict> {
        if let Some(hubs) = hubs(&self.spec).filter(|hubs| self.spec.group(hubs).is_some_and(GroupSpec::has_host_names))
        {
            return Some(NameConflict {
                message: format!("the nodes of `{hubs}` are named after their hosts, but hubs of a VPN need numbers"),
                hint: format!("take its hosts out of the file, run `muster up`, and add them to `{hubs}` again"),
            });
        }

        let volumes = self.volumes().map(|volume| (format!("the volume `{}`", volume.name), volume.node.clone()));
        let backups = self.spec.section::<BackupSection>().0.and_then(|settings| {
            let Target::Node { node, .. } = settings.target else { return None };
            Some(("the backups".to_owned(), node))
        });
        volumes.chain(backups).find_map(|(what, node)| self.conflict_about(&what, &node))
    }

    fn conflict_about(&self, what: &str, node: &NodeName) -> Option<NameConflict> {
        let hosts = self.hosts();
        if hosts.iter().any(|host| host.node.as_ref() == Some(node)) {
            return None;
        }
        let message = format!("the file puts {what} on {node}, but the node of that host has another name");
        let namesake = hosts.iter().find(|host| short_host_name(&host.name).as_ref() == Some(node));
        if let Some(ListedHost { place, node: Some(kept), .. }) = namesake.filter(|_| self.spec.names_after_hosts) {
            let hint = format!("give {place} `node: {kept}`, and write `{kept}` instead of `{node}`");
            return Some(NameConflict { message, hint });
        }
        let hint = "keep `node_names: hosts`, and name the node as `muster status` does".to_owned();
        self.spec.group_of(node).is_some_and(GroupSpec::has_host_names).then_some(NameConflict { message, hint })
    }

    /// The groups that the host of a node is in, if it is from an inventory of Ansible.
    pub fn inventory_groups(&self, node: &NodeName) -> Vec<String> {
        let mut hosts = self.groups.values().flat_map(|group| group.names.iter().zip(&group.host_values));
        let values = hosts.find(|(name, _)| name.as_ref() == Some(node)).map(|(_, values)| &values.inventory);
        let names = values.and_then(|values| values.get_attr("group_names").ok()?.try_iter().ok());
        names.into_iter().flatten().map(|name| name.to_string()).collect()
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
                name: host.name().to_owned(),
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
