//! Decides which names the nodes of each group have; see `docs/decisions/0109-nodes-keep-their-names.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Span, codes};
use muster_types::{GroupName, NodeName};

use crate::{ClusterSpec, GroupSpec, HostSpec, Population, number_hosts};

impl ClusterSpec {
    /// The group to which a node of this name belongs, whether or not the file asks for that node.
    pub fn group_of(&self, node: &NodeName) -> Option<&GroupSpec> {
        let numbered = self.groups.iter().find(|group| group.number_of(node).is_some());
        numbered.or_else(|| self.groups.iter().find(|group| group.names_host_as(node)))
    }

    /// Decides which nodes are named after their hosts. `before` has the host of each existing node, which keeps its name
    /// with or without `node_names`. The group `hubs` of a VPN is recognised by the names of its nodes, so it gets numbers.
    pub fn name_after_hosts(&mut self, before: &BTreeMap<NodeName, String>, hubs: Option<&GroupName>) {
        let hub_prefix = hubs.and_then(|hubs| self.group(hubs)).map(|hubs| hubs.prefix().clone());
        let taken = TakenNames::of(&self.groups, before);
        let node_on: BTreeMap<&str, &NodeName> = before.iter().map(|(node, place)| (place.as_str(), node)).collect();
        for group in &mut self.groups {
            // The node of a failed host moves to a spare, and would there have the wrong name.
            let is_wanted = self.names_after_hosts && group.spares.is_empty() && hubs != Some(&group.name);
            let prefix = group.prefix().clone();
            let Population::Hosts(hosts) = &mut group.population else { continue };
            for host in hosts.iter_mut().filter(|host| host.node.is_none() && host.mac.is_none()) {
                let (place, own) = (host.place(), short_host_name(host.name()));
                host.label = match node_on.get(place.as_str()).copied() {
                    Some(node) if node.is_numbered() && node.group() == prefix => None,
                    Some(node) if !node.is_numbered() || own.as_ref() == Some(node) => {
                        Some(node.clone()).filter(|node| !taken.given.contains(&lower_case(node)))
                    }
                    _ => own.filter(|own| is_wanted && taken.is_free(own, &place) && Some(own.group()) != hub_prefix),
                };
            }
        }
        reserve(&mut self.groups);
    }
}

/// The names that a host cannot give to its node, in lower case.
struct TakenNames<'a> {
    /// With `node`.
    given: BTreeSet<String>,
    /// How many hosts have each short name.
    hosts: BTreeMap<String, usize>,
    /// The host of each existing node.
    existing: BTreeMap<String, &'a str>,
}

impl<'a> TakenNames<'a> {
    fn of(groups: &[GroupSpec], before: &'a BTreeMap<NodeName, String>) -> Self {
        let all = || groups.iter().flat_map(GroupSpec::hosts);
        let mut hosts = BTreeMap::new();
        for name in all().filter_map(|host| short_host_name(host.name())) {
            *hosts.entry(lower_case(&name)).or_default() += 1;
        }
        Self {
            given: all().filter_map(|host| host.node.as_ref()).map(lower_case).collect(),
            hosts,
            existing: before.iter().map(|(node, place)| (lower_case(node), place.as_str())).collect(),
        }
    }

    fn is_free(&self, name: &NodeName, place: &str) -> bool {
        let name = lower_case(name);
        !self.given.contains(&name)
            && self.hosts.get(&name) == Some(&1)
            && self.existing.get(&name).is_none_or(|used_at| *used_at == place)
    }
}

fn lower_case(name: &NodeName) -> String {
    name.as_str().to_ascii_lowercase()
}

/// `n1` for `n1.example.org`. `None` for IP addresses, and for names that a node cannot have.
pub fn short_host_name(host: &str) -> Option<NodeName> {
    let short = host.split('.').next().filter(|short| !short.eq_ignore_ascii_case("localhost"))?;
    NodeName::new(short).ok().filter(|_| host.parse::<IpAddr>().is_err())
}

impl HostSpec {
    /// The name of its node, unless the group gives it a number.
    fn own_node(&self) -> Option<&NodeName> {
        self.node.as_ref().or(self.label.as_ref())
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

    /// Whether one of its hosts has this name as `node`, or gives it to its node.
    pub fn names_host_as(&self, node: &NodeName) -> bool {
        self.hosts().any(|host| host.own_node() == Some(node))
    }

    /// Whether one of its nodes is named after its host.
    pub fn has_host_names(&self) -> bool {
        self.hosts().any(|host| host.label.is_some())
    }

    /// Whether the name of a node does not show that it is in this group, or wrongly suggests it.
    pub fn has_moved_hosts(&self) -> bool {
        !self.reserved_numbers.is_empty() || self.hosts().any(|host| host.own_node().is_some())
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
        let unnamed: Vec<String> = self.hosts().filter(|host| host.own_node().is_none()).map(HostSpec::place).collect();

        let mut numbers = number_hosts(&unnamed, self.spares.len(), &own.chain(reserved).collect()).into_iter();
        let name =
            |host: &HostSpec| host.own_node().cloned().or_else(|| NodeName::of(self.prefix(), numbers.next()??).ok());
        self.hosts().map(name).collect()
    }
}

/// Reads `node_names`. Returns whether new nodes are named after their hosts.
pub(crate) fn read(map: &mut MapReader<'_>, out: &mut Findings) -> bool {
    let Some(field) = map.field("node_names").filter(|field| !field.tree.is_null()) else { return false };
    if !matches!(field.tree.as_str(), Some("groups" | "hosts")) {
        field.wrong("`groups` or `hosts`", "write `node_names: hosts` to name new nodes after their hosts", out);
    }
    field.tree.as_str() == Some("hosts")
}

/// Keeps groups from giving new nodes the names that hosts have taken.
pub(crate) fn reserve(groups: &mut [GroupSpec]) {
    let taken: Vec<NodeName> =
        groups.iter().flat_map(GroupSpec::hosts).filter_map(|host| host.own_node().cloned()).collect();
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

#[cfg(test)]
mod tests {
    use muster_doc::SourceMap;

    /// The nodes of all hosts. `before`: pairs such as `web-1=n1`.
    fn names(file: &str, before: &str) -> String {
        let text = format!("cluster: lab\n{file}");
        let (tree, _) = muster_doc::parse(&mut SourceMap::default(), "cluster.yaml", &text);
        let (spec, found) = crate::read(&tree.unwrap(), &crate::Context { providers: &[] });
        assert!(found.is_empty(), "{found:?}");
        let pairs = before.split(' ').filter_map(|pair| pair.split_once('='));
        let before = pairs.map(|(node, place)| (node.parse().unwrap(), place.to_owned())).collect();

        let mut spec = spec.unwrap();
        spec.name_after_hosts(&before, Some(&"gate".parse().unwrap()));
        let mut names = Vec::new();
        for group in &spec.groups {
            for node in group.name_hosts(&before).into_iter().flatten() {
                assert_eq!(spec.group_of(&node).map(|found| &found.name), Some(&group.name), "{node}");
                names.push(node.to_string());
            }
        }
        names.join(" ")
    }

    fn after_hosts(groups: &str, before: &str) -> String {
        names(&format!("node_names: hosts\ngroups: {{ {groups} }}"), before)
    }

    #[test]
    fn new_nodes_are_named_after_hosts_that_have_a_usable_name() {
        for (groups, expected) in [
            ("web: { hosts: [n3, ops@n1.example.org:2222] }", "n3 n1"),
            ("web: { hosts: [10.0.0.7, web-1, a_b, localhost] }", "web-2 web-1 web-3 web-4"),
            ("web: { hosts: [n1.a.org, N1.b.org, n2] }", "web-1 web-2 n2"),
            ("web: { hosts: [db-1] }, db: { hosts: [10.0.0.7] }", "db-1 db-2"),
            ("web: { hosts: [db-1] }, db: { hosts: [{ address: n1, node: db-1 }] }", "web-1 db-1"),
            ("web: { hosts: [n1, n2], spares: 1 }", "web-1"),
            ("gate: { hosts: [n1] }, web: { hosts: [gate-2, n2] }", "gate-1 web-1 n2"),
        ] {
            assert_eq!(after_hosts(groups, ""), expected, "{groups}");
        }
    }

    #[test]
    fn existing_nodes_keep_their_names() {
        assert_eq!(after_hosts("web: { hosts: [n1, n2, n3] }", "web-2=n1 web-1=n2"), "web-2 web-1 n3");
        assert_eq!(names("groups: { web: { hosts: [n1, gpu-1, n3] } }", "n1=n1 gpu-1=gpu-1"), "n1 gpu-1 web-1");
        // In another group, and at another address.
        assert_eq!(after_hosts("db: { hosts: [n1, 10.0.0.7] }", "n1=n1 n2=10.0.0.7"), "n1 n2");
        // The name belongs to the node of another host, even if that is leaving.
        assert_eq!(after_hosts("web: { hosts: [n7, web-1] }", "web-1=n7"), "web-1 web-2");
        assert_eq!(after_hosts("web: { hosts: [n1.b.org] }", "n1=n1.a.org"), "web-1");
    }
}
