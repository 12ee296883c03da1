//! Warns of nodes in a cloud that cannot be reached when they are created.

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::{Plan, Verb};
use muster_provider::CloudResources;
use muster_types::GroupName;

use crate::compile::DesiredNode;
use crate::inspect::preflight::batch_of;

/// The first machines are reached before those of groups that need them exist, so one of them needs a public address.
pub(super) async fn unreachable_first(
    provider: &str,
    cloud: &dyn CloudResources,
    plan: &Plan,
    desired: &[DesiredNode],
) -> Option<String> {
    let created = plan.actions().iter().filter(|action| action.verb == Verb::Create);
    let created: BTreeSet<_> = created.map(|action| &action.node).collect();
    let nodes = desired.iter().filter(|node| node.provider == provider && created.contains(&node.name));
    let groups: BTreeMap<&GroupName, &DesiredNode> = nodes.map(|node| (&node.group, node)).collect();
    let is_first = |node: &DesiredNode| node.needs.iter().all(|need| !groups.contains_key(need));
    if cloud.has_jump_host() || groups.values().all(|node| is_first(node)) {
        return None;
    }
    let (mut private, mut public) = (Vec::new(), Vec::new());
    for (group, node) in &groups {
        match (is_first(node), cloud.choice_for(&batch_of(node, 1)).await.ok()?.has_public_address) {
            (true, true) => return None,
            (true, false) => private.push(group.as_str()),
            (false, true) => public.push(group.as_str()),
            (false, false) => {}
        }
    }
    (!public.is_empty()).then(|| {
        format!(
            "{} must be ready before {} is created, and has no public address: this machine must reach its network directly; \
             otherwise set `jump`, or give it a public address",
            private.join(", "),
            public.join(", ")
        )
    })
}
