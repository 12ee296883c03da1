//! Finds nodes whose configuration refers to the nodes that a partial run selects. Pure.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use muster_api::NodeFacts;
use muster_types::NodeName;

use crate::compile::{Member, Members, NodeValues};
use crate::desired_state::DesiredState;

/// Nodes that are not selected, but whose configuration differs with and without the selected nodes (`about`).
pub(crate) fn concerned(
    desired_state: &dyn DesiredState,
    members: &Members,
    about: Option<&BTreeSet<NodeName>>,
) -> BTreeSet<NodeName> {
    let Some(about) = about else { return BTreeSet::new() };
    let (mut with, mut without) = (members.clone(), members.clone());
    for node in about {
        let group = without.0.remove(node).map(|member| member.group).or_else(|| desired_state.group_of(node));
        let group = group.unwrap_or_else(|| node.group());
        let addresses = vec![IpAddr::V4(Ipv4Addr::UNSPECIFIED)];
        with.0.insert(
            node.clone(),
            Member { group, addresses, facts: Some(NodeFacts::default()), values: NodeValues::placeholders("") },
        );
    }
    let given = |node: &NodeName, members| desired_state.render(node, members).ok().map(|rendered| rendered.document);
    let others = members.0.keys().filter(|node| !about.contains(node));
    others.filter(|node| given(node, &with) != given(node, &without)).cloned().collect()
}
