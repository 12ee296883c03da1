//! Finds the nodes that people mean by the names of their hosts.

use std::collections::BTreeMap;

use muster_app::error::Failure;
use muster_app::report::Reporter;
use muster_spec::short_host_name;
use muster_store::Reading;
use muster_types::{Aliases, Candidate, NodeName, NodeSet, Unknown, fold_names};

/// Before a name, it means only the node.
const EXACT: &str = "name=";

/// The names of the existing hosts of a cluster.
#[derive(Debug, Default)]
pub struct HostNames {
    /// The nodes on each host: two while one replaces the other. A name that several hosts have is left out.
    nodes: BTreeMap<String, Vec<String>>,
}

impl HostNames {
    /// Each host has its address, its name in an inventory, and the first parts of both.
    pub fn of(readings: &[&Reading]) -> Self {
        let mut found: BTreeMap<String, BTreeMap<&str, Vec<String>>> = BTreeMap::new();
        for reading in readings {
            for (node, place) in &reading.hosts {
                let address = place.split_once(':').filter(|(_, port)| !port.contains(':')).map(|(address, _)| address);
                let names = [Some(address.unwrap_or(place)), reading.host_names.get(node).map(String::as_str)];
                let whole = names.into_iter().flatten().map(str::to_owned);
                let short = names.into_iter().flatten().filter_map(short_host_name).map(String::from);
                for name in whole.chain(short) {
                    let nodes = found.entry(name).or_default().entry(place).or_default();
                    if !nodes.iter().any(|known| known == node.as_str()) {
                        nodes.push(node.to_string());
                    }
                }
            }
        }
        found.retain(|_, places| places.len() == 1);
        Self {
            nodes: found.into_iter().map(|(name, places)| (name, places.into_values().flatten().collect())).collect(),
        }
    }

    /// Fails if a name in the set means a host, and also a node or a group that is elsewhere.
    pub fn require_one_meaning(
        &self,
        set: &NodeSet,
        candidates: &[Candidate<'_>],
        accepts_groups: bool,
    ) -> Result<(), Failure> {
        for name in set.written_names() {
            let Some(on_host) = self.nodes.get(name) else { continue };
            if candidates.iter().any(|node| node.name == name) {
                self.require_own_host(name)?;
            } else if accepts_groups
                && candidates.iter().any(|node| node.group == name && !on_host.iter().any(|it| it == node.name))
            {
                let hint = format!("write `@{name}` for the group, or `{EXACT}{}` for the host", on_host[0]);
                return Err(Failure::usage(format!("`{name}` is the name of a group and of a host"), hint));
            }
        }
        Ok(())
    }

    /// The nodes that a set selects, in natural order.
    pub fn select<'a>(
        &self,
        set: &NodeSet,
        candidates: &[Candidate<'a>],
        accepts_groups: bool,
        reporter: &dyn Reporter,
    ) -> Result<Vec<&'a str>, Unknown> {
        let left_out = set.hosts_left_out(candidates, &self.nodes);
        if !left_out.is_empty() {
            reporter.problem(
                &format!("the pattern fits the names of nodes, so it does not mean the hosts {}", fold_names(left_out)),
                "write out their names if you mean them too",
            );
        }
        self.select_quietly(set, candidates, accepts_groups)
    }

    /// The same without warnings.
    pub fn select_quietly<'a>(
        &self,
        set: &NodeSet,
        candidates: &[Candidate<'a>],
        accepts_groups: bool,
    ) -> Result<Vec<&'a str>, Unknown> {
        let aliases = Aliases { hosts: &self.nodes, accepts_groups };
        set.select_from(candidates).or_else(|_| set.without_aliases(candidates, aliases).select_from(candidates))
    }

    /// The node of this name, or the one on this host. An unknown name is returned as it is.
    pub fn node<'a>(&self, name: &str, mut nodes: impl Iterator<Item = &'a NodeName>) -> Result<String, Failure> {
        if let Some(node) = name.strip_prefix(EXACT) {
            return Ok(node.to_owned());
        }
        if nodes.any(|node| node.as_str() == name) {
            self.require_own_host(name)?;
            return Ok(name.to_owned());
        }
        Ok(self.nodes.get(name).and_then(|nodes| nodes.first()).map_or(name, String::as_str).to_owned())
    }

    /// All names of the host of a node.
    pub fn of_node<'a>(&'a self, node: &'a NodeName) -> impl Iterator<Item = &'a str> {
        let hosts = self.nodes.iter().filter(|(_, nodes)| nodes.iter().any(|other| other == node.as_str()));
        hosts.map(|(name, _)| name.as_str())
    }

    /// Fails if the host with the name of this node has another node.
    fn require_own_host(&self, node: &str) -> Result<(), Failure> {
        let others = self.nodes.get(node).filter(|nodes| nodes.iter().all(|other| other != node));
        let Some(other) = others.and_then(|nodes| nodes.first()) else { return Ok(()) };
        Err(Failure::usage(
            format!("`{node}` is the name of a node, and of the host of {other}"),
            format!("write `{EXACT}{node}` for the node, or `{EXACT}{other}` for the host"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_of_several_hosts_means_none_of_them() {
        let pairs = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(node, host)| (node.parse().unwrap(), (*host).to_owned())).collect()
        };
        let places =
            [("a-1", "n1.a.org"), ("a-2", "n1.b.org:22"), ("a-3", "10.0.0.7"), ("a-4", "gate:1"), ("a-5", "gate:2")];
        let reading =
            Reading { hosts: pairs(&places), host_names: pairs(&[("a-3", "core.a.org")]), ..Reading::default() };

        let names = HostNames::of(&[&reading, &reading]).nodes;
        let names: Vec<String> = names.iter().map(|(name, nodes)| format!("{name}={}", nodes.join(","))).collect();
        assert_eq!(names, ["10.0.0.7=a-3", "core=a-3", "core.a.org=a-3", "n1.a.org=a-1", "n1.b.org=a-2"]);
    }
}
