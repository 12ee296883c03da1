//! Derives the edited cluster files of the scenarios from the file of the test. Pure.

use muster_doc::{Node, Tree};
use muster_recipe::Recipe;

use crate::recipe::test_plan::variables;

/// Gives variables of the recipe these values on all nodes. A null takes a variable out of the file.
pub(super) fn with_vars(cluster: &Tree, recipe: &Recipe, vars: &[(String, Tree)]) -> Tree {
    let span = cluster.span;
    let mut cluster = cluster.clone();
    for (name, value) in vars {
        let qualified = format!("{}/{name}", recipe.name);
        for key in [name, &qualified] {
            replace_var(&mut cluster, key, value);
            for group in groups_with(&mut cluster, recipe) {
                replace_var(group, key, value);
            }
        }
        if !value.is_null() {
            cluster = cluster.merged(&Tree::map([("vars", Tree::map([(qualified, value.clone())], span))], span));
        }
    }
    cluster
}

/// Keeps all groups, with their other recipes and settings.
pub(super) fn without_recipe(cluster: &Tree, recipe: &Recipe) -> Tree {
    let span = cluster.span;
    let unset: Vec<_> = variables(recipe).into_iter().map(|name| (name.to_owned(), Tree::null(span))).collect();
    let mut cluster = with_vars(cluster, recipe, &unset);
    for group in groups_with(&mut cluster, recipe) {
        let others: Vec<Tree> = references(group).iter().filter(|it| !refers_to(it, recipe)).cloned().collect();
        let others = if others.is_empty() { Tree::null(span) } else { Tree::seq(others, span) };
        replace(group, "recipe", &others);
    }
    cluster
}

/// A file whose plan removes all nodes. It has one new group, since a file without groups is refused.
pub(super) fn without_groups(cluster: &Tree) -> Tree {
    let span = cluster.span;
    let group = Tree::map([("count", Tree::plain("1", span))], span);
    Tree::map([("groups", Tree::map([("never-created", group)], span))], span)
}

/// Puts a group on these hosts.
pub(super) fn set_hosts(cluster: &mut Tree, group: &str, hosts: Vec<Tree>) {
    let span = cluster.span;
    let Some(group) = entry(cluster, "groups").and_then(|groups| entry(groups, group)) else { return };
    for key in ["count", "image", "size"] {
        replace(group, key, &Tree::null(span));
    }
    *group = group.merged(&Tree::map([("hosts", Tree::seq(hosts, span))], span));
}

fn groups_with<'a>(cluster: &'a mut Tree, recipe: &Recipe) -> Vec<&'a mut Tree> {
    let Some(Tree { node: Node::Map(groups), .. }) = entry(cluster, "groups") else { return Vec::new() };
    let groups = groups.iter_mut().map(|(_, group)| group);
    groups.filter(|group| references(group).iter().any(|it| refers_to(it, recipe))).collect()
}

fn references(group: &Tree) -> &[Tree] {
    group.get("recipe").map_or(&[], |tree| tree.as_seq().unwrap_or(std::slice::from_ref(tree)))
}

fn refers_to(reference: &Tree, recipe: &Recipe) -> bool {
    reference.as_str().and_then(|text| text.split('/').next()) == Some(&recipe.name)
}

fn replace_var(owner: &mut Tree, name: &str, value: &Tree) {
    if let Some(vars) = entry(owner, "vars") {
        replace(vars, name, value);
    }
}

/// Changes only an entry that exists. A null removes it.
fn replace(map: &mut Tree, key: &str, value: &Tree) {
    if let Node::Map(entries) = &mut map.node
        && value.is_null()
    {
        entries.retain(|(name, _)| name.text != key);
    } else if let Some(old) = entry(map, key) {
        old.clone_from(value);
    }
}

fn entry<'a>(map: &'a mut Tree, key: &str) -> Option<&'a mut Tree> {
    let Node::Map(entries) = &mut map.node else { return None };
    entries.iter_mut().find(|(name, _)| name.text == key).map(|(_, value)| value)
}
