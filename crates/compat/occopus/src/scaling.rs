//! Converts scale requests into instance counts and names of nodes to remove. Relative requests are applied to the current
//! count, under the cluster's lease.

use std::collections::{BTreeMap, BTreeSet};

use muster_app::error::Failure;
use muster_engine::compile::{Compiled, node_id};
use muster_engine::{Engine, Overrides};
use muster_spec::Count;
use muster_types::{GroupName, NodeName};

use crate::records::{Due, PendingScale, Record};
use crate::rest::ScaleChange;
use crate::session::Session;

/// The instances of one node of an infrastructure, with the limits of their number.
struct NodeInstances<'a> {
    id: &'a str,
    bounds: Count,
    /// The instances with their addresses, oldest first.
    instances: &'a [(NodeName, Vec<String>)],
}

/// The result of the scale requests that were pending when a pass began.
pub(crate) struct Settlement {
    pub(crate) due: Due,
    requests: usize,
}

impl Settlement {
    /// Changes nothing.
    pub(crate) async fn new(
        session: &Session,
        record: &Record,
        engine: &Engine,
        compiled: &Compiled,
    ) -> Result<Self, Failure> {
        let requests = record.wishes.len();
        let due = if requests == 0 { record.due.clone() } else { due(session, record, engine, compiled).await? };
        Ok(Self { due, requests })
    }

    pub(crate) fn overrides(&self) -> Overrides {
        let counts = self.due.counts.iter();
        let scaled = counts.filter_map(|(node, count)| Some((GroupName::new(node.as_str()).ok()?, *count))).collect();
        Overrides { scaled, leaving: self.due.leaving.clone(), ..Overrides::default() }
    }

    /// Replaces the requests by their result. That stays in the record until a run has stored it, so that after an
    /// interruption absolute numbers are applied again, and not changes.
    pub(crate) fn store(&self, session: &Session, id: &str) -> Result<(), Failure> {
        if self.requests > 0 {
            session.records.change(id, |record| {
                // Further requests may have been appended meanwhile.
                record.wishes.drain(..self.requests.min(record.wishes.len()));
                record.due.clone_from(&self.due);
            })?;
        }
        Ok(())
    }
}

async fn due(session: &Session, record: &Record, engine: &Engine, compiled: &Compiled) -> Result<Due, Failure> {
    let cluster = &compiled.spec.name.value;
    let numbers = engine.numbers(compiled).await?;
    let ages = engine.by_age(cluster).await?;
    let status = engine.status(cluster).await?;
    let addresses: BTreeMap<&NodeName, &Vec<String>> =
        status.nodes.iter().map(|node| (&node.name, &node.addresses)).collect();
    let mut due = record.due.clone();
    for group in &compiled.spec.groups {
        let name = group.name.as_str();
        let wishes: Vec<&ScaleChange> =
            record.wishes.iter().filter(|wished| wished.node == name).map(|wished| &wished.wish).collect();
        if wishes.is_empty() {
            continue;
        }
        let none = Vec::new();
        let instances: Vec<(NodeName, Vec<String>)> = ages
            .get(&group.name)
            .unwrap_or(&none)
            .iter()
            .map(|node| (node.clone(), addresses.get(node).map(|list| (*list).clone()).unwrap_or_default()))
            .collect();
        let standing = NodeInstances { id: &record.id, bounds: group.population.bounds(), instances: &instances };
        let now = numbers.get(&group.name).copied().unwrap_or_default();
        let (count, leaving, warnings) = standing.resolve(due.counts.get(name).copied().unwrap_or(now), &wishes);
        for warning in warnings {
            session.voice.info(&format!("Scaling: {warning} for node '{name}'"));
        }
        due.counts.insert(name.to_owned(), count);
        due.leaving.extend(leaving);
    }
    Ok(due)
}

impl NodeInstances<'_> {
    /// Returns the new number of instances, the instances to remove, and warnings about ignored requests.
    fn resolve(&self, mut count: u32, wishes: &[&ScaleChange]) -> (u32, BTreeSet<NodeName>, Vec<String>) {
        let Count { min, max } = self.bounds;
        let mut warnings = Vec::new();
        let mut chosen = BTreeSet::new();
        for wish in wishes {
            let wanted = match wish {
                ScaleChange::More(more) => count.saturating_add(*more),
                ScaleChange::To(number) => *number,
                ScaleChange::Fewer(None) => count.saturating_sub(1),
                ScaleChange::Fewer(Some(which)) => match self.find(which) {
                    Some(node) if count > min && !chosen.contains(node) => {
                        chosen.insert(node.clone());
                        count - 1
                    }
                    Some(node) if chosen.contains(node) => count,
                    Some(_) => count.saturating_sub(1),
                    None => {
                        warnings.push(format!("request ignored, there is no instance '{which}'"));
                        count
                    }
                },
            };
            if wanted > max {
                warnings.push(format!("request(s) ignored, maximum count ({max}) reached"));
            } else if wanted < min {
                warnings.push(format!("request(s) ignored, minimum count ({min}) reached"));
            }
            count = wanted.clamp(min, max);
        }
        let surplus = self.instances.len().saturating_sub(usize::try_from(count).unwrap_or(usize::MAX));
        let youngest = self.instances.iter().rev().map(|(node, _)| node).filter(|node| !chosen.contains(*node));
        let more: Vec<NodeName> = youngest.take(surplus.saturating_sub(chosen.len())).cloned().collect();
        chosen.extend(more);
        (count, chosen, warnings)
    }

    /// Finds an instance by its Occopus id, an address, or its node name.
    fn find(&self, which: &str) -> Option<&NodeName> {
        let is_meant = |(node, addresses): &&(NodeName, Vec<String>)| {
            node.as_str() == which || node_id(self.id, node) == which || addresses.iter().any(|own| own == which)
        };
        self.instances.iter().find(is_meant).map(|(node, _)| node)
    }
}

/// The number of instances after all requests are applied, as far as is known now.
pub(crate) fn target(record: &Record, node: &str, now: u32) -> u32 {
    let begin = record.due.counts.get(node).copied().unwrap_or(now);
    let own = record.wishes.iter().filter(|PendingScale { node: of, .. }| of == node);
    own.fold(begin, |count, wished| match &wished.wish {
        ScaleChange::More(more) => count.saturating_add(*more),
        ScaleChange::Fewer(_) => count.saturating_sub(1),
        ScaleChange::To(number) => *number,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(count: u32, wishes: &[ScaleChange]) -> (u32, Vec<String>, usize) {
        // worker-2 was replaced, so it is the youngest.
        let node = |index: u32| NodeName::of(&GroupName::new("worker").unwrap(), index).unwrap();
        let instances: Vec<_> = [1, 3, 4, 2].map(|index| (node(index), vec![format!("10.0.0.{index}")])).into();
        let standing = NodeInstances { id: "x", bounds: Count { min: 2, max: 6 }, instances: &instances };
        let (count, leaving, warnings) = standing.resolve(count, &wishes.iter().collect::<Vec<_>>());
        (count, leaving.iter().map(ToString::to_string).collect(), warnings.len())
    }

    #[test]
    fn the_youngest_go_first_and_bounds_hold() {
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(resolved(4, &[ScaleChange::More(1)]), (5, vec![], 0));
        assert_eq!(resolved(4, &[ScaleChange::More(9)]), (6, vec![], 1));
        assert_eq!(resolved(4, &[ScaleChange::Fewer(None)]), (3, names(&["worker-2"]), 0));
        assert_eq!(resolved(4, &[ScaleChange::To(1)]), (2, names(&["worker-2", "worker-4"]), 1));
        assert_eq!(resolved(4, &[ScaleChange::Fewer(None), ScaleChange::More(1)]), (4, vec![], 0));
    }

    #[test]
    fn only_the_named_instance_is_removed() {
        let by = |which: &str| ScaleChange::Fewer(Some(which.to_owned()));
        let id = node_id("x", &NodeName::new("worker-3").unwrap());
        for which in ["10.0.0.3", "worker-3", &id] {
            assert_eq!(resolved(4, &[by(which)]), (3, vec!["worker-3".to_owned()], 0), "{which}");
        }
        // Repeated requests count once, and an unknown instance causes a warning.
        assert_eq!(resolved(4, &[by("worker-1"), by("10.0.0.1")]), (3, vec!["worker-1".to_owned()], 0));
        assert_eq!(resolved(4, &[by("10.0.0.9")]), (4, vec![], 1));
        assert_eq!(resolved(2, &[by("worker-1")]).0, 2);
    }
}
