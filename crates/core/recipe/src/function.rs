//! Combines the settings that all roles of a recipe share with those of one role, which override them.

use std::collections::{BTreeMap, BTreeSet};

use muster_doc::{Span, Spanned, Tree};
use muster_types::DataKind;

use crate::model::{AccessSpec, DataSpec, HookKind, HookSpec, Recipe, Role, SecretSpec, SharedFolder, Step};
use crate::schema::Var;

/// Why a role cannot be selected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RoleFault {
    #[error("the recipe `{recipe}` has no role `{role}`")]
    Unknown { recipe: String, role: String, roles: Vec<String> },
    #[error("the recipe `{recipe}` has several roles, but none is selected")]
    Needed { recipe: String, roles: Vec<String> },
}

#[derive(Debug, Clone)]
pub struct Function<'r> {
    pub recipe: &'r Recipe,
    pub parts: Vec<&'r Role>,
}

impl Recipe {
    pub fn function(&self, role: Option<&str>) -> Result<Function<'_>, RoleFault> {
        let roles = || self.roles.keys().cloned().collect();
        match role {
            Some(name) => match self.roles.get(name) {
                Some(role) => Ok(Function { recipe: self, parts: vec![&self.common, role] }),
                None => Err(RoleFault::Unknown { recipe: self.name.clone(), role: name.to_owned(), roles: roles() }),
            },
            None if self.roles.is_empty() => Ok(Function { recipe: self, parts: vec![&self.common] }),
            None => Err(RoleFault::Needed { recipe: self.name.clone(), roles: roles() }),
        }
    }
}

impl<'r> Function<'r> {
    /// Variables by name; those of the role override shared ones.
    pub fn vars(&self) -> BTreeMap<&'r str, &'r Var> {
        self.parts.iter().flat_map(|part| part.vars.iter().map(|(name, var)| (name.as_str(), var))).collect()
    }

    /// The defaults, as a mapping.
    pub fn defaults(&self, span: Span) -> Tree {
        let vars = self.vars();
        Tree::map(vars.into_iter().filter_map(|(name, var)| Some((name, var.default.clone()?))), span)
    }

    /// Adds the defaults of omitted keys to the variables, so that templates get complete items.
    #[must_use]
    pub fn completed(&self, vars: &Tree) -> Tree {
        let known = self.vars();
        let entries = vars.as_map().unwrap_or_default().iter().map(|(key, value)| {
            let value = known.get(key.text.as_str()).map_or_else(|| value.clone(), |var| var.schema.completed(value));
            (key.clone(), value)
        });
        Tree { node: muster_doc::Node::Map(entries.collect()), span: vars.span }
    }

    /// Converts variables of the type `text` to texts, even if they were written as numbers.
    #[must_use]
    pub fn typed(&self, vars: &Tree) -> Tree {
        let known = self.vars();
        let entries = vars.as_map().unwrap_or_default().iter().map(|(key, value)| {
            let value = known.get(key.text.as_str()).map_or_else(|| value.clone(), |var| var.schema.typed(value));
            (key.clone(), value)
        });
        Tree { node: muster_doc::Node::Map(entries.collect()), span: vars.span }
    }

    /// Secrets belong to the recipe: every role has access to those of all roles, so that roles can share one.
    pub fn secrets(&self) -> BTreeMap<&'r str, &'r SecretSpec> {
        self.recipe.secrets()
    }

    /// The health checks of the role, or else the shared ones.
    pub fn health(&self) -> Option<&'r Tree> {
        self.parts.iter().rev().find_map(|part| part.health.as_ref())
    }

    /// Whether its machines hold data; the value of the role overrides the shared one.
    pub fn keep(&self) -> bool {
        let declared = self.parts.iter().rev().find_map(|part| part.keep);
        declared.unwrap_or_else(|| self.data().values().any(|(data, _)| data.kind != DataKind::Disposable))
    }

    /// By name, each with the part that declares it; those of the role override shared ones.
    pub fn data(&self) -> BTreeMap<&'r str, (&'r DataSpec, &'r Role)> {
        self.parts
            .iter()
            .flat_map(|&part| part.data.iter().map(move |(name, data)| (name.as_str(), (data, part))))
            .collect()
    }

    pub fn one_at_a_time(&self) -> bool {
        self.parts.iter().rev().find_map(|part| part.one_at_a_time).unwrap_or(false)
    }

    /// Those of the role override shared ones.
    pub fn hooks(&self) -> BTreeMap<HookKind, &'r HookSpec> {
        self.parts.iter().flat_map(|part| &part.hooks).map(|(kind, hook)| (*kind, hook)).collect()
    }

    /// In the order in which they run; those of the role override shared ones.
    pub fn steps(&self) -> Vec<&'r Step> {
        let condition = |step: &Step| step.when.as_ref().map(|when| when.value.clone());
        let mut steps: Vec<&Step> = Vec::new();
        for step in self.parts.iter().flat_map(|part| &part.steps) {
            steps.retain(|known| {
                known.kind.key() != step.kind.key()
                    || known.name.value != step.name.value
                    || condition(known) != condition(step)
                    || step.kind == crate::StepKind::Lines
            });
            steps.push(step);
        }
        // Units keep the order in which they are written.
        steps.sort_by_key(|step| step.kind);
        steps
    }

    /// The parts and the content of all their features.
    pub fn sections(&self) -> impl Iterator<Item = &'r Role> {
        self.parts.iter().flat_map(|&part| part.sections()).map(|(_, section)| section)
    }

    /// In the order in which they are computed. One of the role takes the place of a shared one with its name.
    pub fn named_values(&self) -> Vec<&'r (String, Tree)> {
        let mut values: Vec<&(String, Tree)> = Vec::new();
        for entry in self.parts.iter().flat_map(|part| &part.named_values) {
            match values.iter_mut().find(|(name, _)| *name == entry.0) {
                Some(shared) => *shared = entry,
                None => values.push(entry),
            }
        }
        values
    }

    /// With the defaults of its variables, and with all features.
    pub fn ports(&self) -> BTreeSet<u16> {
        let defaults = self.vars().values().next().map(|var| self.defaults(var.span));
        self.ports_with(defaults.as_ref(), |_| true)
    }

    /// `vars`: the variables of a node with their defaults. `holds` decides a condition.
    pub fn ports_with(&self, vars: Option<&Tree>, holds: impl Fn(&str) -> bool) -> BTreeSet<u16> {
        self.listed_ports(vars, holds, |section| (&section.ports, &section.port_vars))
    }

    /// Those of them that only the cluster's nodes need.
    pub fn internal_ports_with(&self, vars: Option<&Tree>, holds: impl Fn(&str) -> bool) -> BTreeSet<u16> {
        self.listed_ports(vars, holds, |section| (&section.internal_ports, &section.internal_port_vars))
    }

    fn listed_ports(
        &self,
        vars: Option<&Tree>,
        holds: impl Fn(&str) -> bool,
        lists: impl Fn(&Role) -> (&[u16], &[String]),
    ) -> BTreeSet<u16> {
        let mut ports = BTreeSet::new();
        let sections = self.parts.iter().flat_map(|part| part.sections());
        for (_, section) in sections.filter(|(when, _)| when.is_none_or(|when| holds(&when.value))) {
            let (numbers, names) = lists(section);
            ports.extend(numbers);
            ports.extend(names.iter().filter_map(|name| vars?.get(name)?.as_str()?.parse::<u16>().ok()));
        }
        ports
    }

    /// That of the role, or else the shared one.
    pub fn access(&self) -> Option<&'r AccessSpec> {
        self.parts.iter().rev().find_map(|part| part.access.as_ref())
    }

    /// Sorted by path; those of the role override shared ones.
    pub fn shared_folders(&self) -> Vec<&'r SharedFolder> {
        let folders = self.parts.iter().flat_map(|part| &part.shared_folders);
        folders.map(|folder| (&folder.path, folder)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Roles whose groups must be ready first, each once.
    pub fn needs(&self) -> Vec<&'r Spanned<String>> {
        let mut needs: Vec<&Spanned<String>> = Vec::new();
        for need in self.parts.iter().flat_map(|part| &part.needs) {
            if !needs.iter().any(|known| known.value == need.value) {
                needs.push(need);
            }
        }
        needs
    }
}

impl Recipe {
    /// The secrets of all roles.
    pub fn secrets(&self) -> BTreeMap<&str, &SecretSpec> {
        let parts = std::iter::once(&self.common).chain(self.roles.values());
        parts.flat_map(|part| part.secrets.iter().map(|(name, secret)| (name.as_str(), secret))).collect()
    }
}
