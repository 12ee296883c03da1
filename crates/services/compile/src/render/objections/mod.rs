//! Finds the objections to a file: mistakes that keep it from being applied, but not from being compiled.
//!
//! A stored version may have them, and must still serve healing, `start`, `down` and revocations. So only the commands that
//! apply or check the file of a user ask for objections.

mod accounts;
mod conflicts;
mod contents;
mod cron;
mod exposed_secrets;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use muster_doc::template::Value;
use muster_doc::{Diagnostic, Severity, Tree, codes, emit};
use muster_recipe::System;
use muster_types::{GroupName, NodeName};

use self::conflicts::Claims;
use self::exposed_secrets::ExposedSecrets;
use super::derived::noting_secrets;
use crate::Compiled;
use crate::context::{ClusterView, noting};
use crate::group::Group;

struct Objection {
    diagnostic: Diagnostic,
    /// The text of the command that it is about. Editing a command has effects, so an unchanged one may stay.
    command: Option<String>,
}

impl From<Diagnostic> for Objection {
    fn from(diagnostic: Diagnostic) -> Self {
        Self { diagnostic, command: None }
    }
}

/// Whether a warning of the compiler announces a wrong result: a `no` that counts as true, or the word `None` in place of a value.
fn is_objection(warning: &Diagnostic) -> bool {
    [codes::READ_BOOL, codes::TEMPLATE_UNDEFINED].contains(&warning.code)
}

impl Compiled {
    /// The warnings that are not among the objections.
    pub fn harmless_warnings(&self) -> Vec<Diagnostic> {
        self.warnings.iter().filter(|warning| !is_objection(warning)).cloned().collect()
    }

    /// Why the file must not be applied, sorted by position. `applied` gives the current version, if the cluster has one.
    pub fn objections(&self, applied: impl FnOnce() -> Option<Self>) -> Vec<Diagnostic> {
        self.objections_on(&BTreeMap::new(), applied)
    }

    /// The same, with the systems that a plan has found. Nothing else says which system an existing host has.
    pub fn objections_on(
        &self,
        systems: &BTreeMap<NodeName, System>,
        applied: impl FnOnce() -> Option<Self>,
    ) -> Vec<Diagnostic> {
        let mut all = self.all_objections(systems);
        if all.iter().any(|(_, objection)| objection.command.is_some())
            && let Some(mut applied) = applied()
        {
            // A new value of a secret is no edit of the command.
            applied.give_secrets(self.secrets.clone());
            let known = applied.all_objections(systems);
            all.retain(|(group, new)| {
                new.command.is_none() || !known.iter().any(|(other, old)| other == group && old.command == new.command)
            });
        }

        let mut found: Vec<Diagnostic> = all.into_iter().map(|(_, objection)| objection.diagnostic).collect();
        let wrong_values = self.warnings.iter().filter(|warning| is_objection(warning));
        found.extend(wrong_values.map(|warning| Diagnostic { severity: Severity::Error, ..warning.clone() }));
        let mut seen = HashSet::new();
        found.retain(|found| seen.insert((found.span, found.message.clone())));
        found.sort_by_key(|found| found.span.map(|span| (span.source, span.start)));
        self.without_secrets(found)
    }

    fn all_objections(&self, systems: &BTreeMap<NodeName, System>) -> Vec<(GroupName, Objection)> {
        let (members, samples) = self.trial_members();
        let view = self.view(&members);
        let mut nodes: BTreeSet<(NodeName, GroupName)> = samples.into_iter().collect();
        let uses_inventory = self.sources.iter().any(|(_, text)| text.contains("node.inventory"));
        let has_conditions_on_hosts =
            |name| uses_inventory && self.groups.get(name).is_some_and(Group::has_conditions_for_nodes);
        // For each group of existing hosts, whether one of them is known to use apt.
        let mut hosts_with_apt = BTreeMap::new();
        for spec in &self.spec.groups {
            // Hosts with other variables may get other entries.
            let mut known_vars = BTreeSet::new();
            let names = self.groups.get(&spec.name).map_or(&[][..], |group| &group.names);
            if spec.hosts().next().is_some() {
                let uses_apt = names.iter().flatten().filter_map(|name| systems.get(name)).any(System::uses_apt);
                hosts_with_apt.insert(&spec.name, uses_apt);
            }
            let distinct = spec.hosts().zip(names).filter(|(host, name)| {
                name.is_some() && (known_vars.insert(emit(&host.vars)) || has_conditions_on_hosts(&spec.name))
            });
            nodes.extend(distinct.filter_map(|(_, name)| Some((name.clone()?, spec.name.clone()))));
        }

        let mut all = Vec::new();
        for (node, name) in nodes {
            let Some(group) = self.groups.get(&name) else { continue };
            let uses_apt = hosts_with_apt.get(&name).copied().unwrap_or_else(|| {
                let of_image = group.choice(group.index_of(&node)).image.as_deref().and_then(System::of_image);
                of_image.is_none_or(|system| system.uses_apt())
            });
            let (found, _) = noting(|| self.objections_of(&node, group, &view, uses_apt));
            all.extend(found.into_iter().map(|objection| (name.clone(), objection)));
        }
        all
    }

    fn objections_of(&self, name: &NodeName, group: &Group, view: &Arc<ClusterView>, uses_apt: bool) -> Vec<Objection> {
        let Some(node) = view.node(name.as_str()) else { return Vec::new() };
        let mut exposed = ExposedSecrets::default();
        let mut claims = Claims::default();
        let mut found = Vec::new();
        // A file of another program has no parts, but one cloud-config for each node.
        if self.renderer.is_some()
            && let Ok(node) = self.node_config(name, view)
        {
            found.extend(accounts::check(&node.config));
            found.extend(self.check_contents(&node.config, uses_apt));
        }
        let oddities: BTreeMap<_, _> = self.copies.values().flat_map(|scan| scan.oddities.clone()).collect();
        for part in group.parts(group.index_of(name)) {
            let scope = Value::from_object(self.scope(Arc::clone(node), group, part.recipe, view));
            let (trees, uses_secrets) =
                noting_secrets(|| self.render_inspecting(part, &scope, |tree, probe| exposed.examine(tree, probe)));
            // The rendering for the node reports a template that fails.
            for (part, tree) in trees.unwrap_or_default() {
                found.extend(claims.add(group, part, &tree));
                // A sandbox copy has random letters in place of hashes and keys.
                if !(uses_secrets && self.is_sandbox_copy()) {
                    found.extend(accounts::check(&tree));
                }
                found.extend(self.check_contents(&tree, uses_apt));
                found.extend(
                    part.copy.iter().flat_map(|source| contents::check_copy(source, &tree, &oddities, uses_apt)),
                );
            }
        }
        found.into_iter().map(Objection::from).chain(exposed.objections()).collect()
    }

    fn check_contents(&self, config: &Tree, uses_apt: bool) -> Vec<Diagnostic> {
        let steps = value(config, "muster").map_or(&[][..], |own| list(own, "reload"));
        let of_files =
            list(config, "write_files").iter().filter_map(|file| contents::check(file, &self.folders, uses_apt));
        of_files.chain(steps.iter().filter_map(|step| contents::check_step(step, uses_apt))).collect()
    }
}

/// The value of a key of cloud-config, which may be spelled with dashes.
fn value<'t>(tree: &'t Tree, key: &str) -> Option<&'t Tree> {
    tree.get(key).or_else(|| tree.get(&key.replace('_', "-"))).filter(|value| !value.is_null())
}

/// The items under a key; a single value counts as one item.
fn list<'t>(tree: &'t Tree, key: &str) -> &'t [Tree] {
    value(tree, key).map_or(&[], |value| value.as_seq().unwrap_or(std::slice::from_ref(value)))
}

fn text<'t>(tree: &'t Tree, key: &str) -> &'t str {
    value(tree, key).and_then(Tree::as_str).unwrap_or_default()
}
