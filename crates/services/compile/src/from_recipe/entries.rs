//! Divides `packages`, `users` and `reload` into their entries, each of which can have `when` and `each`.

use muster_doc::read::Findings;
use muster_doc::{Diagnostic, Node, Tree};
use muster_recipe::read_condition;

use super::conditions;
use super::pieces::{Inner, Piece, Shape};

const KEYS: [&str; 2] = ["when", "each"];

/// In a group, inner lists add to the list.
pub(super) fn packages(list: Tree, is_of_group: bool, out: &mut Vec<Diagnostic>) -> Piece {
    let mut items = Vec::new();
    let mut waiting: Vec<&Tree> = list.as_seq().unwrap_or_default().iter().rev().collect();
    while let Some(item) = waiting.pop() {
        match item.as_seq().filter(|_| is_of_group) {
            Some(inner) => waiting.extend(inner.iter().rev()),
            None => items.push(item),
        }
    }
    let entry = |item: &&Tree| selected(item, |rest| Tree::seq(vec![rest], item.span), out);
    let inner = if items.iter().copied().any(is_selected) {
        Inner::Entries(items.iter().map(entry).collect())
    } else {
        Inner::None
    };
    whole(list, Shape::Packages, inner)
}

pub(super) fn users(all: Tree, out: &mut Vec<Diagnostic>) -> Piece {
    let inner = match &all.node {
        Node::Map(users) if users.iter().any(|(_, user)| is_selected(user)) => {
            let named = |name, rest| Tree { node: Node::Map(vec![(name, rest)]), span: all.span };
            Inner::Entries(
                users.iter().map(|(name, user)| selected(user, |rest| named(name.clone(), rest), out)).collect(),
            )
        }
        Node::Seq(users) if users.iter().any(is_selected) => Inner::Entries(
            users.iter().map(|user| selected(user, |rest| Tree::seq(vec![rest], all.span), out)).collect(),
        ),
        _ => Inner::None,
    };
    whole(all, Shape::Users, inner)
}

pub(super) fn reloads(list: &Tree, out: &mut Vec<Diagnostic>) -> Vec<Piece> {
    let config = |list: Tree| Tree::map([("muster", Tree::map([("reload", list.clone())], list.span))], list.span);
    match list.as_seq().filter(|items| items.iter().any(is_selected)) {
        Some(items) => {
            items.iter().map(|item| selected(item, |rest| config(Tree::seq(vec![rest], list.span)), out)).collect()
        }
        None => vec![config(list.clone()).into()],
    }
}

fn whole(tree: Tree, shape: Shape, inner: Inner<Piece>) -> Piece {
    let tree = if matches!(inner, Inner::None) { tree } else { Tree::seq(Vec::new(), tree.span) };
    Piece { inner, shape, ..tree.into() }
}

fn is_selected(entry: &Tree) -> bool {
    KEYS.iter().any(|key| entry.get(key).is_some())
}

/// `wrap` gets the entry without `when` and `each`.
fn selected(entry: &Tree, wrap: impl FnOnce(Tree) -> Tree, out: &mut Vec<Diagnostic>) -> Piece {
    let mut rest = entry.clone();
    if let Node::Map(keys) = &mut rest.node {
        keys.retain(|(key, _)| !KEYS.contains(&key.text.as_str()));
    }
    let mut found = Findings::default();
    let when = entry.get("when").and_then(|when| read_condition(when, &mut found));
    out.append(&mut found.diagnostics);
    Piece { condition: when.as_ref().map(conditions::template), each: entry.get("each").cloned(), ..wrap(rest).into() }
}
