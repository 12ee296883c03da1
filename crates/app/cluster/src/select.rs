//! Selects nodes by a node set expression, such as `web-[1-3]`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_store::{NodeRecord, Reading};
use muster_types::{Candidate, ClusterName, GroupName, NodeName, NodeSet, NodeSetError, split_cluster};

use crate::context::Context;
use crate::hosts::names::HostNames;
use crate::open::Opened;

/// Returns the cluster and the nodes that an expression selects.
pub async fn select(expression: &str, context: &Context) -> Result<(Opened, Vec<NodeRecord>), Failure> {
    let (cluster, expression) = split_cluster(expression).map_err(wrong)?;
    let opened = context.open(cluster.as_ref().map(ClusterName::as_str)).await?;
    let chosen = choose(expression, &opened).await?;
    Ok((opened, chosen))
}

/// How a group is written in a node set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Groups {
    /// As `web` or `@web`.
    AnyForm,
    /// Only as `@web`, where a forgotten number would destroy the whole group.
    Marked,
}

/// Returns the nodes of a cluster that an expression selects; at least one.
pub async fn choose(expression: &str, opened: &Opened) -> Result<Vec<NodeRecord>, Failure> {
    choose_records(expression, Groups::AnyForm, opened).await
}

/// The same, with a rule for groups.
pub async fn choose_records(expression: &str, groups: Groups, opened: &Opened) -> Result<Vec<NodeRecord>, Failure> {
    let records = opened.nodes().await?;
    let names = Known { opened, records: &records, new: &[], file: None }.choose(expression, groups).await?;
    let by_name: HashMap<&NodeName, &NodeRecord> = records.iter().map(|record| (&record.name, record)).collect();
    Ok(names.iter().filter_map(|name| by_name.get(name).map(|record| (*record).clone())).collect())
}

/// The nodes that `--allow-destroy` names, including the hosts of the file that are not nodes yet.
pub(crate) async fn choose_with_hosts(
    expression: &str,
    opened: &Opened,
    compiled: &Compiled,
) -> Result<Vec<NodeName>, Failure> {
    let records = opened.store.nodes(&opened.name).await?;
    let hosts = compiled.hosts().into_iter().filter_map(|host| Some((host.node?, host.group)));
    let new: Vec<_> = hosts.filter(|(node, _)| records.iter().all(|record| record.name != *node)).collect();
    Known { opened, records: &records, new: &new, file: Some(compiled) }.choose(expression, Groups::Marked).await
}

/// The names of the selected nodes, among those of the cluster and these others, which may be in a file.
pub async fn choose_with_others(
    expression: &str,
    groups: Groups,
    opened: &Opened,
    (others, file): (&BTreeSet<NodeName>, Option<&Compiled>),
) -> Result<Vec<NodeName>, Failure> {
    let records = opened.nodes().await?;
    let known: BTreeSet<&NodeName> = records.iter().map(|record| &record.name).collect();
    let group_of = |node: &NodeName| {
        file.and_then(|file| file.spec.group_of(node)).map_or_else(|| node.group(), |group| group.name.clone())
    };
    let new: Vec<_> =
        others.iter().filter(|node| !known.contains(node)).map(|node| (node.clone(), group_of(node))).collect();
    Known { opened, records: &records, new: &new, file }.choose(expression, groups).await
}

/// The nodes among which an expression selects.
struct Known<'a> {
    opened: &'a Opened,
    records: &'a [NodeRecord],
    /// Nodes without a record.
    new: &'a [(NodeName, GroupName)],
    /// The file that lists their hosts.
    file: Option<&'a Compiled>,
}

impl Known<'_> {
    async fn choose(&self, expression: &str, groups: Groups) -> Result<Vec<NodeName>, Failure> {
        let Self { opened, records, new, file } = *self;
        let set = NodeSet::parse(expression).map_err(wrong)?;
        let hosts = HostNames::read(opened, file.map(|file| &file.reading)).await?;
        let addresses: Vec<Vec<String>> =
            records.iter().map(|record| record.addresses.iter().map(IpAddr::to_string).collect()).collect();
        let mut candidates: Vec<_> =
            records.iter().zip(&addresses).map(|(record, addresses)| candidate(record, addresses)).collect();
        candidates.extend(new.iter().map(|(node, group)| Candidate {
            name: node.as_str(),
            group: group.as_str(),
            attributes: [].into(),
        }));

        let cluster = &opened.name;
        hosts.require_one_meaning(&set, &candidates, groups == Groups::AnyForm)?;
        let selected = hosts.select(&set, &candidates, groups == Groups::AnyForm, &*opened.reporter);
        let names = selected.map_err(|unknown| {
            if let Some(group) = unknown.names.iter().find(|name| candidates.iter().any(|node| node.group == *name)) {
                let hint = format!("this can destroy data, so write `@{group}` if you mean all of its nodes");
                return Failure::usage(format!("`{group}` is a group, not a node"), hint);
            }
            let there = muster_types::fold_names(candidates.iter().map(|candidate| candidate.name));
            Failure::usage(unknown, format!("nodes of cluster {cluster}: {there}"))
        })?;
        if names.is_empty() {
            return Err(Failure::usage("no node selected", format!("`muster status {cluster}` lists them")));
        }
        Ok(names.into_iter().filter_map(|name| NodeName::new(name).ok()).collect())
    }
}

impl HostNames {
    /// Those that the nodes are on, and those of a file that may list further hosts.
    pub async fn read(opened: &Opened, file: Option<&Reading>) -> Result<Self, Failure> {
        let current = opened.current_hosts().await?;
        let readings: Vec<&Reading> = std::iter::once(&current).chain(file).collect();
        Ok(Self::of(&readings))
    }
}

impl Opened {
    /// What people call the existing host of each node that has one.
    pub async fn host_names(&self) -> Result<BTreeMap<NodeName, String>, Failure> {
        Ok(self.current_hosts().await?.named_hosts())
    }

    async fn current_hosts(&self) -> Result<Reading, Failure> {
        Ok(muster_engine::current_hosts(self.store.cluster(&self.name).await?.as_ref(), &self.providers))
    }

    /// The name of the node that a user means: see `HostNames::node`.
    pub async fn node_called(&self, name: &str) -> Result<String, Failure> {
        let records = self.store.nodes(&self.name).await?;
        let hosts = HostNames::read(self, None).await?;
        hosts.node(name, records.iter().map(|record| &record.name))
    }
}

/// The attributes that expressions can filter by.
fn candidate<'a>(record: &'a NodeRecord, addresses: &'a [String]) -> Candidate<'a> {
    let addresses = addresses.iter().map(|address| ("address", address.as_str()));
    Candidate {
        name: record.name.as_str(),
        group: record.group.as_str(),
        attributes: addresses.chain([("phase", record.phase.as_str())]).collect(),
    }
}

pub fn wrong(error: NodeSetError) -> Failure {
    let hint = error.hint.clone();
    Failure::usage(error, hint)
}

/// The nodes that `--limit` leaves out, among those of the cluster and its file. A leading `!` stands for `*!`.
pub async fn excluded_by(
    limit: Option<&str>,
    opened: &Opened,
    compiled: &Compiled,
) -> Result<BTreeSet<NodeName>, Failure> {
    let Some(limit) = limit else { return Ok(BTreeSet::new()) };
    let expression = format!("{}{}", if limit.starts_with('!') { "*" } else { "" }, limit.replace(",!", "!"));
    let has_addition = expression.split(['[', ']']).step_by(2).any(|outside| outside.contains(','));
    if limit.starts_with('!') && has_addition {
        return Err(Failure::usage(format!("`{limit}` would exclude only its first part"), "put `!` before each part"));
    }
    let records = opened.store.nodes(&opened.name).await?;
    let mut all: BTreeSet<NodeName> = records.iter().map(|record| record.name.clone()).collect();
    let desired = compiled.desired(&BTreeMap::new(), &BTreeMap::new()).into_iter();
    let new: Vec<_> =
        desired.filter(|node| all.insert(node.name.clone())).map(|node| (node.name, node.group)).collect();
    let known = Known { opened, records: &records, new: &new, file: Some(compiled) };
    Ok(&all - &known.choose(&expression, Groups::AnyForm).await?.into_iter().collect())
}
