//! Finds the operating system of nodes that are about to get recipes, and compares it with those that the recipes support.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use muster_plan::Verb;
use muster_recipe::{Support, System};
use muster_types::host_facts::{self, Examined, HostFacts as _};
use muster_types::{NodeName, fold_names};

use crate::agents::script::{Access, NodeScript};
use crate::compile::DesiredNode;
use crate::inspect::foreign_data::host_of;
use crate::planning::prepared::Prepared;
use crate::{EngineConfig, EngineError};

/// The systems of the nodes that the plan creates or changes, as far as they are known. Changes nothing.
pub(crate) async fn observe(config: &EngineConfig, prepared: &Prepared) -> BTreeMap<NodeName, System> {
    let with_recipes =
        prepared.desired.iter().filter(|node| node.recipes.uses_facts || !node.recipes.systems.is_empty());
    let nodes: BTreeMap<&NodeName, &DesiredNode> = with_recipes.map(|node| (&node.name, node)).collect();
    let changed = prepared.plan.actions().iter().filter(|action| !action.extra && action.verb != Verb::Keep);
    let found = changed.map(async |action| {
        let node = nodes.get(&action.node)?;
        let system = if matches!(action.verb, Verb::Create | Verb::Replace) {
            of_new_machine(config, node).await
        } else {
            System::of_fact(&prepared.known.members.0.get(&node.name)?.facts.as_ref()?.os)
        };
        Some((node.name.clone(), system?))
    });
    join_all(found).await.into_iter().flatten().collect()
}

/// A host that does not answer now is checked before it is configured.
async fn of_new_machine(config: &EngineConfig, node: &DesiredNode) -> Option<System> {
    let Some((hosts, host)) = config.providers.existing_hosts().zip(host_of(node)) else {
        let provider = config.providers.named(&node.provider).ok()?;
        let named = provider.capabilities().cloud_resources.and_then(|cloud| cloud.image_in(node.settings.as_ref()));
        return System::of_image(named.as_deref().or(node.image.as_deref())?);
    };
    let script = host_facts::script();
    let output = NodeScript::new(&script, config.limits.list).stdout(Access::Login(hosts, host)).await.ok()?;
    System::of_fact(&Examined::parse(&output).system())
}

/// Fails if a recipe is known not to work on the system of one of these nodes; otherwise returns the warnings.
pub(crate) fn check<'a>(
    nodes: impl Iterator<Item = (&'a DesiredNode, &'a System)>,
) -> Result<Vec<String>, EngineError> {
    let mut uses = BTreeMap::new();
    for (node, system) in nodes {
        for (recipe, supported) in &node.recipes.systems {
            uses.entry((recipe, system)).or_insert((supported, Vec::new())).1.push(node.name.as_str());
        }
    }
    let mut warnings = Vec::new();
    for ((recipe, system), (supported, nodes)) in uses {
        let (nodes, tested) = (fold_names(nodes), supported.tested().join(", "));
        let others = if tested.is_empty() { String::new() } else { format!("; it was tested on {tested}") };
        match supported.on(system) {
            Support::Tested => {}
            Support::Untested => warnings.push(format!("{nodes}: the recipe {recipe} is untested on {system}{others}")),
            Support::Refused(reason) => {
                return Err(EngineError::Unsupported {
                    message: format!("{nodes}: the recipe {recipe} does not work on {system}: {reason}"),
                    hint: format!("use another system{others}. Or adapt a copy of the recipe in the folder `recipes`"),
                });
            }
        }
    }
    Ok(warnings)
}

/// The same for the nodes of a plan.
pub(crate) fn check_plan(prepared: &Prepared) -> Result<Vec<String>, EngineError> {
    check(prepared.desired.iter().filter_map(|node| Some((node, prepared.systems.get(&node.name)?))))
}
