//! Turns the node sets of services and voters into names, by the groups and tags of the cluster file.

use std::collections::{BTreeMap, BTreeSet};

use muster_app::error::Failure;
use muster_engine::compile::{Compiled, DesiredNode};
use muster_engine::services::{FailoverSettings, Preference};
use muster_failover::operator::{VoterRule, stopped_on_request};
use muster_failover::{Definition, Instances, Service, base_name};
use muster_types::{Candidate, GroupName, NodeName, NodeSet, fold_names};

use crate::hosts::names::HostNames;
use crate::select::wrong;

/// The nodes of a cluster, in the order of its file.
pub(super) struct Nodes<'a> {
    compiled: &'a Compiled,
    all: Vec<DesiredNode>,
    hosts: HostNames,
    pub(super) settings: FailoverSettings,
}

impl<'a> Nodes<'a> {
    pub(super) fn new<'n>(compiled: &'a Compiled, names: impl Iterator<Item = (&'n NodeName, &'n GroupName)>) -> Self {
        let mut existing: BTreeMap<GroupName, BTreeSet<NodeName>> = BTreeMap::new();
        for (name, group) in names {
            existing.entry(group.clone()).or_default().insert(name.clone());
        }
        let hosts = HostNames::of(&[&compiled.reading]);
        Self { compiled, hosts, all: compiled.desired(&existing, &BTreeMap::new()), settings: compiled.spec.section() }
    }

    /// Checks that a new definition refers to existing nodes and secrets.
    pub(super) fn check(&self, name: &str, definition: &Definition) -> Result<(), Failure> {
        let what = format!("service {name}");
        definition.balancer.iter().try_for_each(|balancer| self.select(&balancer.nodes, &what).map(drop))?;
        let possible = self.allowed(definition, &what)?.len();
        if let Some(Instances::Count(count)) = definition.instances
            && count > possible
        {
            let message = format!("{what} has {count} instances, but only {possible} nodes may run it");
            return Err(Failure::usage(message, "a node runs one copy: add nodes, or write `instances: all`"));
        }
        if definition.power_fencing && self.voter_rule()?.count == 2 {
            let message = format!("{what} has `fencing: power`, but `prefer: availability` allows two instances");
            return Err(Failure::usage(message, "add a witness, or write `prefer: safety`"));
        }
        if possible == 0 {
            let hint = "compare its `nodes` and `capabilities` with the tags of the groups; a witness runs no services";
            return Err(Failure::usage(format!("no node may run {what}"), hint));
        }
        let is_known = |secret: &String| {
            self.compiled.wanted_secrets().contains_key(secret)
                || self.compiled.spec.secrets.iter().any(|known| known.name.value == *secret)
        };
        match definition.program.secrets.values().find(|secret| !is_known(secret)) {
            Some(secret) => Err(Failure::usage(
                format!("{what} needs the unknown secret `{secret}`"),
                "add it to `secrets` of the file",
            )),
            None => Ok(()),
        }
    }

    /// The names of a service's entries in the catalog.
    pub(super) fn entries(&self, name: &str, definition: &Definition) -> Vec<String> {
        match definition.instances {
            None => vec![name.to_owned()],
            Some(Instances::Count(count)) => (1..=count).map(|number| format!("{name}@{number}")).collect(),
            Some(Instances::All) => {
                self.allowed(definition, "").iter().flatten().map(|node| format!("{name}@{node}")).collect()
            }
        }
    }

    /// Gives services with `instances: all` one copy for each of their nodes. The last ones stay, since they hold the definition.
    pub(super) fn follow(&self, services: &mut BTreeMap<String, Service>) {
        let copies = services.iter().filter(|(_, service)| service.definition.instances == Some(Instances::All));
        let models: BTreeMap<String, Service> =
            copies.map(|(name, service)| (base_name(name).to_owned(), service.clone())).collect();
        let stopped = stopped_on_request(services);
        for (name, mut model) in models {
            model.stopped = model.paused || stopped.contains(&name);
            let entries = self.entries(&name, &model.definition);
            services.retain(|entry, _| base_name(entry) != name || entries.is_empty() || entries.contains(entry));
            for entry in entries {
                services.entry(entry).or_insert_with(|| model.clone());
            }
        }
    }

    /// Sets the nodes of a service. If its node set names nodes that are gone, it keeps the others.
    pub(super) fn place(&self, name: &str, service: &mut Service) {
        if let Ok(allowed) = self.allowed(&service.definition, "") {
            service.allowed = allowed;
        }
        if let (Some(Instances::All), Some((_, own))) = (service.definition.instances, name.split_once('@')) {
            service.allowed.retain(|node| node == own);
        }
        let balancer = service.definition.balancer.as_ref();
        if let Ok(balancers) = balancer.map_or(Ok(Vec::new()), |balancer| self.select(&balancer.nodes, "")) {
            service.balancers = balancers.into_iter().collect();
        }
    }

    pub(super) fn voter_rule(&self) -> Result<VoterRule, Failure> {
        let FailoverSettings { lease_ms, port, .. } = self.settings;
        if let Some(voters) = &self.settings.voters {
            let candidates = self.select(voters, "`failover.voters`")?;
            if ![1, 3, 5].contains(&candidates.len()) {
                let message = format!("`failover.voters` selects {} nodes", candidates.len());
                return Err(Failure::usage(message, "select one, three or five"));
            }
            return Ok(VoterRule { count: candidates.len(), candidates, lease_ms, port });
        }
        let count = match (self.all.len(), self.settings.prefer) {
            (2, None) => {
                let message = "two nodes cannot tell whether the other one has failed or the network between them";
                let hint = "add a small third node with `failover: { witness: NODE }`; or write `failover: { prefer: safety }`, \
                            and services stop while the first node is down; or `prefer: availability`, and they run on both \
                            while the network is down";
                return Err(Failure::usage(message, hint));
            }
            (2, Some(Preference::Availability)) => 2,
            (..=2, _) => 1,
            _ => 3,
        };
        let witnesses = self.witnesses()?;
        let mut candidates: Vec<String> = self.all.iter().map(|node| node.name.to_string()).collect();
        candidates.sort_by_key(|name| !witnesses.contains(name));
        Ok(VoterRule { count, candidates, lease_ms, port })
    }

    fn witnesses(&self) -> Result<Vec<String>, Failure> {
        self.settings.witness.as_ref().map_or(Ok(Vec::new()), |witness| self.select(witness, "`failover.witness`"))
    }

    fn allowed(&self, definition: &Definition, what: &str) -> Result<BTreeSet<String>, Failure> {
        let (selected, witnesses) = (self.select(&definition.rules.nodes, what)?, self.witnesses()?);
        let selected: BTreeSet<String> = selected.into_iter().filter(|name| !witnesses.contains(name)).collect();
        let is_capable = |node: &&DesiredNode| {
            let tag = node.place.tags.get("capabilities").map_or("", String::as_str);
            definition.rules.capabilities.iter().all(|needed| tag.split([',', ' ']).any(|word| word == needed))
        };
        let capable = self.all.iter().filter(is_capable).map(|node| node.name.to_string());
        Ok(capable.filter(|name| selected.contains(name)).collect())
    }

    fn select(&self, expression: &str, what: &str) -> Result<Vec<String>, Failure> {
        let candidates: Vec<Candidate<'_>> = self.all.iter().map(candidate).collect();
        let selected = self
            .hosts
            .select_quietly(&NodeSet::parse(expression).map_err(wrong)?, &candidates, true)
            .map_err(|unknown| {
                let there = fold_names(self.all.iter().map(|node| node.name.as_str()));
                Failure::usage(format!("{what}: {unknown}"), format!("nodes of the cluster: {there}"))
            })?;
        Ok(selected.into_iter().map(str::to_owned).collect())
    }
}

fn candidate(node: &DesiredNode) -> Candidate<'_> {
    let attributes = node.place.tags.iter().map(|(tag, value)| (tag.as_str(), value.as_str())).collect();
    Candidate { name: node.name.as_str(), group: node.group.as_str(), attributes }
}
