//! Finds the nodes of a plan that must change together.

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::Verb;
use muster_types::NodeName;

use super::checked_change::{Before, CheckedChange};
use super::together::Together;
use crate::planning::prepared::Prepared;

impl Prepared {
    /// Adds the sets among the running nodes that get an edit. Repairs and new lists of peers wait for nobody.
    pub(crate) fn with_joint_changes(self) -> Self {
        let with_rules = self.desired.iter().filter(|node| node.recipes.has_rules);
        let with_rules: BTreeSet<&NodeName> = with_rules.map(|node| &node.name).collect();
        let configured = self.actions().iter().filter(|action| action.verb == Verb::Configure && !action.follows);

        let changes = configured.filter(|action| with_rules.contains(&action.node)).filter_map(|action| {
            let before = Before::planned(&self.observation, &self.replies, action);
            let planned = self.edits.of(&action.node)?;
            let change = CheckedChange::new(before, &planned.rendered, &planned.edit)?;
            (before.status.is_some() && !change.is_repair && !change.is_first).then_some((&action.node, change))
        });
        let together = sets(2, changes);
        Self { together, ..self }
    }
}

/// The recipes that want a node, which the plan leaves out, to change together with the others.
pub(crate) fn split_recipes(prepared: &Prepared, node: &NodeName) -> BTreeSet<String> {
    let change = prepared.actions().iter().find(|action| action.node == *node).and_then(|action| {
        let action = muster_plan::Action { verb: Verb::Configure, ..action.clone() };
        let before = Before::planned(&prepared.observation, &prepared.replies, &action);
        let planned = prepared.edits.of(node)?;
        CheckedChange::new(before, &planned.rendered, &planned.from_record)
    });
    let changes = change.filter(|change| !change.is_repair).map(|change| (node, change));
    sets(1, changes.into_iter()).into_iter().flat_map(|set| set.recipes).collect()
}

/// Returns disjoint sets.
fn sets<'a>(nodes_min: usize, changes: impl Iterator<Item = (&'a NodeName, CheckedChange)>) -> Vec<Together> {
    let mut by_recipe: BTreeMap<String, Together> = BTreeMap::new();
    for (node, change) in changes {
        for (recipe, rules) in change.recipes().filter(|(recipe, _)| change.has_had(recipe)) {
            let Some(triggers) = &rules.together else { continue };
            let set = by_recipe.entry(recipe.clone()).or_default();
            set.nodes.insert(node.clone());
            set.files_first |= rules.files_first;

            let may_change =
                |name: &String| change.changes_file(name) || change.changes_var(recipe, name) != Some(false);
            if triggers.is_empty() || triggers.iter().any(may_change) {
                set.recipes.insert(recipe.clone());
            }
        }
    }

    let mut sets: Vec<Together> = Vec::new();
    for mut set in by_recipe.into_values().filter(|set| !set.recipes.is_empty() && set.nodes.len() >= nodes_min) {
        while let Some(position) = sets.iter().position(|other| !other.nodes.is_disjoint(&set.nodes)) {
            let other = sets.remove(position);
            set.nodes.extend(other.nodes);
            set.recipes.extend(other.recipes);
            set.files_first |= other.files_first;
        }
        sets.push(set);
    }
    sets
}
