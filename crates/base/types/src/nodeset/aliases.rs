//! Replaces the names of hosts and groups in a node set by those of their nodes.

use std::collections::{BTreeMap, HashSet};
use std::iter;

use super::{Candidate, NodeSet, Term};

/// What else than the name of a node a name may mean.
#[derive(Debug, Clone, Copy)]
pub struct Aliases<'a> {
    /// The nodes on each host, by the names of the host.
    pub hosts: &'a BTreeMap<String, Vec<String>>,
    /// Whether a group may be written without `@`.
    pub accepts_groups: bool,
}

impl NodeSet {
    /// The same set with the names of nodes only. A node's name wins over a host's, and that over a group's. Patterns match
    /// hosts if they match no node. Unknown names remain.
    pub fn without_aliases(&self, nodes: &[Candidate<'_>], aliases: Aliases<'_>) -> Self {
        let resolver = Resolver { nodes, known: nodes.iter().map(|node| node.name).collect(), aliases };
        Self {
            first: resolver.term(&self.first),
            rest: self.rest.iter().map(|(operator, term)| (*operator, resolver.term(term))).collect(),
            whole: self.whole.clone(),
        }
    }

    /// The hosts that fit a pattern, but whose nodes it does not select, since it also fits the names of other nodes.
    pub fn hosts_left_out<'a>(
        &self,
        nodes: &[Candidate<'_>],
        hosts: &'a BTreeMap<String, Vec<String>>,
    ) -> Vec<&'a str> {
        let mut left_out = Vec::new();
        for term in iter::once(&self.first).chain(self.rest.iter().map(|(_, term)| term)) {
            let Term::Globs(globs) = term else { continue };
            let fits = |name: &str| globs.iter().any(|glob| glob.fits(name));
            if nodes.iter().any(|node| fits(node.name)) {
                let others = hosts.iter().filter(|(host, on_it)| fits(host) && !on_it.iter().any(|node| fits(node)));
                left_out.extend(others.map(|(host, _)| host.as_str()));
            }
        }
        left_out
    }

    /// The names that are written out, whether they are added or taken away.
    pub fn written_names(&self) -> impl Iterator<Item = &str> {
        iter::once(&self.first).chain(self.rest.iter().map(|(_, term)| term)).filter_map(Term::own).flatten()
    }
}

struct Resolver<'a> {
    nodes: &'a [Candidate<'a>],
    known: HashSet<&'a str>,
    aliases: Aliases<'a>,
}

impl Resolver<'_> {
    fn term(&self, term: &Term) -> Term {
        match term {
            Term::Names(names) => Term::Names(names.iter().flat_map(|name| self.meant_by(name)).collect()),
            Term::Globs(globs) if !globs.iter().any(|glob| self.known.iter().any(|node| glob.fits(node))) => {
                let hosts = self.aliases.hosts.keys().filter(|host| globs.iter().any(|glob| glob.fits(host)));
                let names: Vec<String> = hosts.flat_map(|host| self.on_host(host)).collect();
                if names.is_empty() { term.clone() } else { Term::Names(names) }
            }
            Term::All | Term::Globs(_) | Term::Groups(_) | Term::Attribute { .. } | Term::Regex(_) => term.clone(),
        }
    }

    fn meant_by(&self, name: &str) -> Vec<String> {
        if self.known.contains(name) {
            return vec![name.to_owned()];
        }
        let mut names = self.on_host(name);
        if names.is_empty() && self.aliases.accepts_groups {
            names.extend(self.nodes.iter().filter(|node| node.group == name).map(|node| node.name.to_owned()));
        }
        if names.is_empty() { vec![name.to_owned()] } else { names }
    }

    fn on_host(&self, host: &str) -> Vec<String> {
        let nodes = self.aliases.hosts.get(host).into_iter().flatten();
        nodes.filter(|node| self.known.contains(node.as_str())).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(expression: &str, accepts_groups: bool) -> String {
        let nodes = [("gpu-1", "gpu"), ("gpu-2", "gpu"), ("head-1", "head"), ("store", "disk")];
        let nodes = nodes.map(|(name, group)| Candidate { name, group, attributes: Vec::new() });
        let hosts = [("n3", "gpu-1"), ("n1", "gpu-2"), ("gpu-1", "head-1"), ("disk", "gpu-2"), ("n9", "gone-1")];
        let hosts = hosts.map(|(host, node)| (host.to_owned(), vec![node.to_owned()])).into();

        let set =
            NodeSet::parse(expression).unwrap().without_aliases(&nodes, Aliases { hosts: &hosts, accepts_groups });
        set.select_from(&nodes).map_or_else(|unknown| unknown.to_string(), |names| names.join(" "))
    }

    #[test]
    fn nodes_win_over_hosts_and_hosts_over_groups() {
        for (expression, expected) in [
            ("n1", "gpu-2"),
            ("n[1,3]", "gpu-1 gpu-2"),
            ("n*", "gpu-1 gpu-2"),
            ("gpu!n3", "gpu-2"),
            ("head,store", "head-1 store"),
            ("gpu-1", "gpu-1"),
            ("gpu-*", "gpu-1 gpu-2"),
            ("disk", "gpu-2"),
            ("n[1-2]", "there is no n2"),
            ("n9", "there is no n9"),
            ("x*", "there is no x*"),
        ] {
            assert_eq!(selected(expression, true), expected, "{expression}");
        }
    }

    #[test]
    fn groups_can_be_required_to_have_their_mark() {
        assert_eq!(selected("gpu", false), "there is no gpu");
        assert_eq!(selected("@gpu!n1", false), "gpu-1");
    }
}
