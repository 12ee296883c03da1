//! Combines the recipes of one group: their variables, their conflicts, and the groups that they need.

use std::collections::{BTreeMap, BTreeSet};

use muster_doc::read::is_template;
use muster_doc::{Diagnostic, Node, Span, Spanned, Tree, codes};
use muster_recipe::StepKind;
use muster_recipe::{Function, RecipeFile, Role, Var};
use muster_spec::{ClusterSpec, GroupSpec, RecipeRef};
use muster_types::GroupName;

use super::label::label;
use crate::group::Group;

/// A recipe of a group, with its role.
pub(crate) struct Selected<'a> {
    pub(crate) reference: &'a Spanned<RecipeRef>,
    pub(crate) function: Function<'a>,
}

/// The variables of one recipe: `registry/port` is its `port`, and overrides a `port` for all recipes.
pub(crate) fn vars_of(recipe: &str, vars: &Tree) -> Tree {
    let own = vars.as_map().unwrap_or_default().iter().filter_map(|(key, value)| {
        let name = key.text.strip_prefix(recipe)?.strip_prefix('/')?;
        Some((name, value.clone()))
    });
    let own: Vec<_> = own.collect();
    if own.is_empty() { vars.clone() } else { vars.merged(&Tree::map(own, vars.span)) }
}

/// The names under which a file can set the variables of these recipes.
pub(crate) fn declared(selected: &[Selected<'_>]) -> BTreeSet<String> {
    let vars = selected.iter().flat_map(|one| one.function.vars().into_keys().map(move |name| (one, name)));
    vars.flat_map(|(one, name)| [name.to_owned(), format!("{}/{name}", one.function.recipe.name)]).collect()
}

/// The variables that are not among these.
pub(crate) fn undeclared(vars: &Tree, declared: &BTreeSet<String>) -> Tree {
    let entries = vars.as_map().unwrap_or_default().iter().filter(|(key, _)| !declared.contains(&key.text));
    Tree { node: Node::Map(entries.cloned().collect()), span: vars.span }
}

/// Reports what two recipes of a group both use. `vars`: those that the file sets for the group.
pub(crate) fn conflicts(selected: &[Selected<'_>], vars: &Tree) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for (at, second) in selected.iter().enumerate() {
        for first in &selected[..at] {
            let both = format!("`{}` and `{}`", label(first.reference), label(second.reference));
            let error = |message: String, hint: String| {
                let found = Diagnostic::error(codes::RECIPE_CONFLICT, message, hint);
                found.at(second.reference.span, "this recipe").related(first.reference.span, "and this one")
            };
            if first.reference.value == second.reference.value {
                found.push(error(format!("`{}` is listed twice", label(first.reference)), "remove one".to_owned()));
                continue;
            }
            // Two roles of one recipe have its shared part and its variables in common.
            let is_same = first.function.recipe.name == second.function.recipe.name;
            let used = |one: &Selected<'_>| -> BTreeSet<String> {
                one.function.parts.iter().skip(usize::from(is_same)).flat_map(|part| claims(part, is_same)).collect()
            };
            let equal = if is_same { equal_files(&first.function, &second.function) } else { BTreeSet::new() };
            for what in used(first).intersection(&used(second)).filter(|what| !equal.contains(*what)) {
                found.push(error(format!("{both} both use {what}"), "put them into different groups".to_owned()));
            }
            let theirs = second.function.vars();
            // Different defaults show that the name has two meanings, as `port` may have.
            let differs = |(name, var): &(&str, &Var)| {
                let defaults = var.default.as_ref().zip(theirs.get(name).and_then(|other| other.default.as_ref()));
                defaults.is_some_and(|(one, other)| !one.same(other))
            };
            let ambiguous = first.function.vars().into_iter().filter(differs).map(|(name, _)| name);
            for name in ambiguous.filter(|name| !is_same && vars.get(name).is_some()) {
                let hint = format!("say which one is meant, as in `{}/{name}`", second.function.recipe.name);
                found.push(error(format!("the variable `{name}` is set, and {both} both declare it"), hint));
            }
        }
    }
    found
}

/// The claims of the files that two roles of one recipe write from the same source.
fn equal_files(one: &Function<'_>, other: &Function<'_>) -> BTreeSet<String> {
    let is_equal = |file: &&RecipeFile| {
        other.parts.iter().flat_map(|part| &part.files).any(|theirs| {
            theirs.path.value == file.path.value && theirs.content == file.content && theirs.mode == file.mode
        })
    };
    one.parts.iter().flat_map(|part| &part.files).filter(is_equal).map(claim_of).collect()
}

fn claim_of(file: &RecipeFile) -> String {
    format!("the file `{}`", file.path.value)
}

/// What only one recipe of a node can use, in words. Templates and conditions are left to the objections, which see
/// them rendered, unless both recipes have the same variables.
fn claims(part: &Role, shares_variables: bool) -> Vec<String> {
    const EXCLUSIVE: [StepKind; 6] = [
        StepKind::FileSystem,
        StepKind::Link,
        StepKind::Download,
        StepKind::Checkout,
        StepKind::Environment,
        StepKind::Ensure,
    ];
    let is_certain = |name: &str, has_condition: bool| shares_variables || !has_condition && !is_template(name);
    let files =
        part.files.iter().filter(|file| file.each.is_none() && is_certain(&file.path.value, file.when.is_some()));
    let files = files.map(claim_of);
    let sections = || part.sections().map(|(_, section)| section);
    let ports = sections().flat_map(|section| &section.ports).map(|port| format!("the port {port}"));
    let reloads = sections().filter_map(|section| section.reload.as_ref()?.as_seq()).flatten();
    let reloads = reloads.filter_map(|reload| {
        let has_condition = reload.get("when").or(reload.get("each")).is_some();
        let name = reload.get("name")?.as_str().filter(|name| is_certain(name, has_condition))?;
        Some(format!("the reload `{name}`"))
    });
    // The others are separate for each recipe, or do the same for both.
    let steps = part
        .steps
        .iter()
        .filter(|step| step.each.is_none() && (step.kind.installs() || EXCLUSIVE.contains(&step.kind)));
    let steps =
        steps.filter(|step| step.kind == StepKind::FileSystem || is_certain(&step.name.value, step.when.is_some()));
    let steps = steps.map(|step| format!("`{}` of `{}`", step.name.value, step.kind.key()));
    files.chain(ports).chain(reloads).chain(steps).collect()
}

/// A role whose groups must be ready first.
#[derive(Debug)]
pub(crate) struct RoleNeed {
    pub(crate) role: RecipeRef,
    /// Where the file names the recipe that needs it.
    pub(crate) span: Span,
}

/// Adds the groups of the roles that recipes need to the groups' own needs, and checks for circular dependencies again.
pub(crate) fn role_needs(spec: &mut ClusterSpec, groups: &BTreeMap<GroupName, Group>) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    let known = spec.groups.clone();
    for group in &mut spec.groups {
        for RoleNeed { role, span } in groups.get(&group.name).map_or(&[][..], |group| &group.needs) {
            let has_role = |other: &&GroupSpec| other.recipes.iter().any(|reference| reference.value == *role);
            let mut needed = known.iter().filter(has_role).map(|other| other.name.clone()).peekable();
            if needed.peek().is_none() {
                let (recipe, role) = (&role.name, role.role.as_deref().unwrap_or_default());
                let message =
                    format!("`{}` needs a group with the role `{recipe}/{role}`, but there is none", group.name);
                let hint = format!("add one, as in `{role}: {{ recipe: {recipe}/{role} }}`");
                let missing = Diagnostic::error(codes::RECIPE_ROLE_MISSING, message, hint);
                found.push(missing.at(*span, "its recipe needs it"));
            }
            for value in needed {
                // A group that has the role itself gets its recipes in the order of its list.
                if value != group.name && !group.needs.iter().any(|need| need.value == value) {
                    group.needs.push(Spanned { value, span: *span });
                }
            }
        }
    }
    found.extend(muster_spec::check_needs(&spec.groups));
    found
}
