//! Reads `close_internal_ports`, which was a variable of the recipe `baseline` up to version 0.5.
//!
//! With `false`, the firewall of that recipe opened all ports of the group's recipes, as if the group listed them under `ports`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_doc::template::to_plain_value;
use muster_doc::{Node, Tree};
use muster_spec::{ClusterSpec, GroupSpec, Population};
use muster_types::GroupName;

use crate::from_recipe::list::vars_of;
use crate::group::Group;
use crate::kept_defaults::{CLOSE_INTERNAL_PORTS, KeptDefaults, vars_of_group};

const RECIPE: &str = "baseline";
const VARIABLE: &str = "close_internal_ports";

/// The groups whose nodes all have the value `false`.
pub(crate) struct OpenGroups(BTreeSet<GroupName>);

impl OpenGroups {
    /// Removes the variable from the file, since no recipe declares it.
    pub(crate) fn take_from(spec: &mut ClusterSpec, kept: &KeptDefaults) -> Self {
        let is_open = |group: &&GroupSpec| {
            let has_recipe = group.recipes.iter().any(|reference| reference.value.name == RECIPE);
            let is_open_by_default = has_recipe && kept.contains_key(CLOSE_INTERNAL_PORTS);
            vars_of_group(spec, group).iter().all(|vars| {
                vars_of(RECIPE, vars).get(VARIABLE).map_or(is_open_by_default, |it| !to_plain_value(it).is_true())
            })
        };
        let open = spec.groups.iter().filter(is_open).map(|group| group.name.clone()).collect();

        remove_variable(&mut spec.vars);
        for group in &mut spec.groups {
            remove_variable(&mut group.vars);
            if let Population::Hosts(hosts) = &mut group.population {
                for host in hosts {
                    remove_variable(&mut host.vars);
                }
            }
        }
        Self(open)
    }

    pub(crate) fn list_all_ports(&self, groups: &mut BTreeMap<GroupName, Group>) {
        for (_, group) in groups.iter_mut().filter(|(name, _)| self.0.contains(*name)) {
            let listening = Arc::make_mut(&mut group.listening);
            listening.internal.clear();
            listening.of_group.clone_from(&listening.declared);
        }
    }
}

fn remove_variable(vars: &mut Tree) {
    if let Node::Map(entries) = &mut vars.node {
        entries.retain(|(key, _)| key.text != VARIABLE && key.text != format!("{RECIPE}/{VARIABLE}"));
    }
}
