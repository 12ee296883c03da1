//! Turns the key `users` into that of cloud-config, and joins what several parts of a configuration give to one user.

use std::collections::{BTreeMap, BTreeSet};

use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Key, Node, Tree};

use super::reloads::child;
use crate::from_recipe::pieces::with_key;

/// The keys whose values add up.
const JOINED: [&str; 3] = ["groups", "sudo", "ssh_authorized_keys"];

pub(super) fn part(users: &Tree) -> Result<Tree, Vec<Diagnostic>> {
    let span = users.span;
    let named = |name: &str, span| Tree::map([("name", Tree::text(name, span))], span);
    let entries: Vec<Tree> = match &users.node {
        Node::Map(entries) => {
            let entry = |(key, value): &(Key, Tree)| {
                if value.is_null() { named(&key.text, key.span) } else { named(&key.text, key.span).merged(value) }
            };
            entries.iter().map(entry).collect()
        }
        _ => {
            let items = users.as_seq().unwrap_or(std::slice::from_ref(users)).iter().filter(|item| !item.is_null());
            items.map(|item| item.as_str().map_or_else(|| item.clone(), |name| named(name, item.span))).collect()
        }
    };

    let mut out = Findings::default();
    let known = muster_cloudinit::supported_keys();
    for entry in &entries {
        // cloud-config only warns of a key such as `state: absent`.
        if let Some(mut map) = MapReader::new(entry, "a user", &mut out) {
            for key in known.iter().filter_map(|key| key.strip_prefix("users.")) {
                map.get(key);
            }
            map.finish(&mut out);
        }
    }
    let deferred = |entry: Tree| {
        let defer = entry.get("defer").is_none().then(|| Tree::plain("true", span));
        with_key(entry, "defer", defer)
    };
    if out.diagnostics.is_empty() {
        Ok(Tree::map([("users", Tree::seq(entries.into_iter().map(deferred).collect(), span))], span))
    } else {
        Err(out.diagnostics)
    }
}

/// `lists` has the users of each part. Returns the names of those who get more than their first entry says.
pub(super) fn join(config: &mut Tree, lists: &[Tree]) -> BTreeSet<String> {
    let mut joined = BTreeSet::new();
    for key in JOINED.into_iter().filter(|_| lists.len() > 1) {
        let mut all: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for list in lists {
            let given = list
                .as_seq()
                .unwrap_or_default()
                .iter()
                .filter_map(|user| Some((user.get("name")?.as_str()?, values(key, user.get(key)?))));
            // Within one list, the first entry counts, as under cloud-init.
            for (name, mut values) in given.rev().collect::<BTreeMap<_, _>>() {
                let known = all.entry(name).or_default();
                values.retain(|value| !known.contains(value));
                known.extend(values);
            }
        }
        for user in super::rules::items(child(config, "users")) {
            let name = user.get("name").and_then(Tree::as_str).unwrap_or_default().to_owned();
            // `sudo: false` forbids it.
            if let Some(first) = child(user, key)
                && let Some(whole) = all.remove(name.as_str())
                && whole != values(key, first)
                && first.as_str() != Some("false")
            {
                *first = Tree::seq(whole.into_iter().map(|value| Tree::text(value, first.span)).collect(), first.span);
                joined.insert(name);
            }
        }
    }
    for list in lists.iter().skip(1) {
        apply_later(config, list);
    }
    joined
}

/// A later entry of the key `users` replaces single values, and empties a list with `false` or `[]`. Those of cloud-config do not.
fn apply_later(config: &mut Tree, list: &Tree) {
    let name = |user: &Tree| user.get("name").and_then(Tree::as_str).map(str::to_owned);
    let later: BTreeMap<_, _> = list
        .as_seq()
        .unwrap_or_default()
        .iter()
        .filter(|user| user.get("defer").is_some())
        .map(|user| (name(user), user))
        .collect();
    for user in super::rules::items(child(config, "users")) {
        for (key, value) in later.get(&name(user)).and_then(|later| later.as_map()).unwrap_or_default() {
            let adds = JOINED.contains(&key.text.as_str()) && (value.is_null() || !values(&key.text, value).is_empty());
            if let Some(own) = child(user, &key.text).filter(|_| !adds && key.text != "defer") {
                own.clone_from(value);
            }
        }
    }
}

fn values(key: &str, tree: &Tree) -> Vec<String> {
    let texts: Vec<&str> = match &tree.node {
        Node::Scalar(scalar) if key == "groups" => scalar.text.split(',').map(str::trim).collect(),
        Node::Scalar(scalar) if scalar.text.contains(['=', ' ']) => vec![&scalar.text],
        Node::Null | Node::Scalar(_) => Vec::new(),
        Node::Seq(items) => items.iter().filter_map(Tree::as_str).collect(),
        Node::Map(entries) => entries.iter().map(|(name, _)| name.text.as_str()).collect(),
    };
    texts.into_iter().filter(|text| !text.is_empty()).map(str::to_owned).collect()
}
