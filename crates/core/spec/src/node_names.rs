//! Decides which names the nodes of each group have; see `docs/decisions/0109-nodes-keep-their-names.md`.

use std::collections::BTreeMap;

use muster_doc::read::Findings;
use muster_doc::{Diagnostic, Span, codes};
use muster_types::{GroupName, NodeName};

use crate::{ClusterSpec, GroupSpec, HostSpec, Population, number_hosts};

impl ClusterSpec {
    /// The group to which a node of this name belongs, whether or not the file asks for that node.
    pub fn group_of(&self, node: &NodeName) -> Option<&GroupSpec> {
        let numbered = self.groups.iter().find(|group| group.number_of(node).is_some());
        numbered.or_else(|| self.groups.iter().find(|group| group.names_host_as(node)))
    }
}

impl GroupSpec {
    /// The part of the names of its nodes before the number.
    pub fn prefix(&self) -> &GroupName {
        self.node_prefix.as_ref().unwrap_or(&self.name)
    }

    /// `None` unless the name is one of those that this group assigns by itself.
    pub fn number_of(&self, node: &NodeName) -> Option<u32> {
        let number = node.index().filter(|number| *number > 0 && !self.reserved_numbers.contains(number))?;
        (NodeName::of(self.prefix(), number).as_ref() == Ok(node)).then_some(number)
    }

    /// Whether one of its hosts has this name as `node`.
    pub fn names_host_as(&self, node: &NodeName) -> bool {
        self.hosts().any(|host| host.node.as_ref() == Some(node))
    }

    /// Whether the name of a node does not show that it is in this group, or wrongly suggests it.
    pub fn has_moved_hosts(&self) -> bool {
        !self.reserved_numbers.is_empty() || self.hosts().any(|host| host.node.is_some())
    }

    /// The names of its first nodes in a new cluster, in the order of its hosts.
    pub fn first_nodes(&self, count: u32) -> Vec<NodeName> {
        if let Population::Hosts(_) = self.population {
            return self.name_hosts(&BTreeMap::new()).into_iter().flatten().take(count as usize).collect();
        }
        let numbers = (1..).filter(|number| !self.reserved_numbers.contains(number)).take(count as usize);
        numbers.filter_map(|number| NodeName::of(self.prefix(), number).ok()).collect()
    }

    /// The node of each host; `None` for a spare. `before` has the host of each existing node.
    pub fn name_hosts(&self, before: &BTreeMap<NodeName, String>) -> Vec<Option<NodeName>> {
        let own = before.iter().filter_map(|(node, place)| Some((self.number_of(node)?, place.clone())));
        let reserved = self.reserved_numbers.iter().map(|number| (*number, String::new()));
        let unnamed: Vec<String> = self.hosts().filter(|host| host.node.is_none()).map(HostSpec::place).collect();

        let mut numbers = number_hosts(&unnamed, self.spares.len(), &own.chain(reserved).collect()).into_iter();
        let name = |host: &HostSpec| host.node.clone().or_else(|| NodeName::of(self.prefix(), numbers.next()??).ok());
        self.hosts().map(name).collect()
    }
}

/// Keeps groups from giving new nodes the names that hosts have taken.
pub(crate) fn reserve(groups: &mut [GroupSpec]) {
    let taken: Vec<NodeName> = groups.iter().flat_map(GroupSpec::hosts).filter_map(|host| host.node.clone()).collect();
    for group in groups {
        let own = taken.iter().filter(|node| node.group().as_str().eq_ignore_ascii_case(group.prefix().as_str()));
        group.reserved_numbers = own.filter(|node| node.is_numbered()).filter_map(NodeName::index).collect();
    }
}

/// Reports names that two nodes would have.
pub(crate) fn check(groups: &[GroupSpec], out: &mut Findings) {
    let mut prefixes: BTreeMap<String, &GroupSpec> = BTreeMap::new();
    for group in groups {
        let other = prefixes.insert(group.prefix().as_str().to_ascii_lowercase(), group);
        if let Some(other) = other.filter(|other| other.node_prefix.is_some() || group.node_prefix.is_some()) {
            let message = format!("the nodes of `{}` and `{}` would have the same names", other.name, group.name);
            let found =
                Diagnostic::error(codes::NODE_NAME_CLASH, message, "give the newer group another `node_prefix`");
            out.push(found.at(group.span, "second group").related(other.span, "first group"));
        }
        for spare in group.spares.iter().filter(|spare| spare.node.is_some()) {
            let hint = "list this host earlier: the last ones are the spares";
            out.push(Diagnostic::error(codes::HOST, "a spare cannot have `node`", hint).at(spare.span, "a spare"));
        }
    }

    let mut named: BTreeMap<String, Span> = BTreeMap::new();
    for host in groups.iter().flat_map(GroupSpec::hosts) {
        let Some(node) = &host.node else { continue };
        if let Some(first) = named.insert(node.as_str().to_ascii_lowercase(), host.span) {
            let message = format!("two hosts have `node: {node}`");
            let found =
                Diagnostic::error(codes::NODE_NAME_CLASH, message, "`muster status` shows the host of each node");
            out.push(found.at(host.span, "again").related(first, "first"));
        }
    }
}
