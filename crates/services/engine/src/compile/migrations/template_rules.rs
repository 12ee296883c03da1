//! Keeps the commands that a node has run by the template rules of 0.1; see `docs/decisions/0032-templates.md`.
//!
//! Later releases have left those commands in the documents of such a node. By today's rules they would count as edited,
//! and the machine would be replaced.

use std::sync::Arc;

use muster_doc::template::Value;
use muster_doc::{Key, Node, Tree};
use muster_types::NodeName;

use crate::compile::context::{ClusterView, Scope, noting};
use crate::compile::group::Part;
use crate::compile::render::reloads::child;
use crate::compile::render::{parts, rules};
use crate::compile::{Compiled, Members};

/// Lists whose items run once.
const COMMANDS: [&str; 2] = ["bootcmd", "runcmd"];
/// Keys whose values trigger an action when they change.
const ACTIONS: [&str; 2] = ["final_message", "power_state"];

impl Compiled {
    /// The document by the earlier rules; `None` if it cannot be determined.
    pub fn render_as_before(&self, name: &NodeName, members: &Members) -> Option<Tree> {
        let (config, asked) = noting(|| self.released_config(name, &self.view(members)));
        config.filter(|_| asked.missing.is_empty())
    }

    fn released_config(&self, name: &NodeName, view: &Arc<ClusterView>) -> Option<Tree> {
        let node = Arc::clone(view.node(name.as_str())?);
        if let Some(renderer) = &self.renderer {
            return self.foreign_config(renderer.as_ref(), &node, view, true).ok().map(|config| config.config);
        }
        let group = self.groups.get(&node.group)?;
        let mut found = Vec::new();
        let render = |part: &Part| {
            let vars = group.plain_vars(part.recipe, group.index_of(name));
            let scope = Value::from_object(Scope { vars, ..self.scope(Arc::clone(&node), group, part.recipe, view) });
            parts::shaped(part, self.templates.render_as_before(&part.tree, &scope).ok_or_else(Vec::new)?)
        };
        let mut config = self.config(name, group, render, &mut found);
        rules::extract(&mut config, group, group.index_of(name), &mut found);
        found.is_empty().then_some(config)
    }
}

/// Replaces values that differ only because of the template rules by those that were applied. Returns whether there were any.
pub(crate) fn keep_commands(applied: &Tree, before: &Tree, wanted: &mut Tree) -> bool {
    let mut is_changed = false;
    let Node::Map(entries) = &mut wanted.node else { return false };
    for (Key { text: key, .. }, value) in entries {
        let (Some(ran), Some(before)) = (applied.get(key), before.get(key)) else { continue };
        let mut take = |value: &mut Tree, before: &Tree, has_run: bool| {
            if has_run && !value.same(before) {
                *value = before.clone();
                is_changed = true;
            }
        };
        if ACTIONS.contains(&key.as_str()) {
            take(value, before, ran.same(before));
        } else if COMMANDS.contains(&key.as_str()) {
            each(value, before, |value, before| take(value, before, contains(ran, before)));
        } else if key.as_str() == "muster" {
            let list = if value.get("steps").is_some() { "steps" } else { "reload" };
            let Some(Node::Seq(reloads)) = child(value, list).map(|list| &mut list.node) else { continue };
            let earlier = before.get("reload").and_then(Tree::as_seq).unwrap_or_default();
            // Typed steps and backups give the two lists different entries.
            for reload in reloads {
                let same: Vec<&Tree> = earlier.iter().filter(|before| is_same_step(before, reload)).collect();
                let [before] = same[..] else { continue };
                let has_run = ran.get("reload").or(ran.get("steps")).is_some_and(|ran| contains(ran, before));
                if let Some((command, before)) = child(reload, "command").zip(before.get("command")) {
                    take(command, before, has_run);
                }
            }
        }
    }
    is_changed
}

/// A reload need not have a name.
fn is_same_step(one: &Tree, other: &Tree) -> bool {
    ["kind", "name", "files"].into_iter().all(|key| match (one.get(key), other.get(key)) {
        (Some(one), Some(other)) => one.same(other),
        (one, other) => one.is_none() && other.is_none(),
    })
}

/// Calls a function for each pair of items from two lists that were rendered from the same file.
fn each(list: &mut Tree, before: &Tree, mut look: impl FnMut(&mut Tree, &Tree)) {
    if let (Node::Seq(items), Node::Seq(before)) = (&mut list.node, &before.node)
        && items.len() == before.len()
    {
        items.iter_mut().zip(before).for_each(|(item, before)| look(item, before));
    }
}

fn contains(list: &Tree, item: &Tree) -> bool {
    list.as_seq().unwrap_or_default().iter().any(|other| other.same(item))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reload_keeps_only_its_own_earlier_command() {
        let read = |text: &str| muster_doc::parse(&mut muster_doc::SourceMap::default(), "", text).0.unwrap();
        let (one, two) = ("{ name: one, command: first }", "{ name: two, command: second }");
        let before = read(&format!("muster: {{ reload: [{{ name: script, command: start }}, {one}, {two}] }}"));
        let applied = read(&format!("muster: {{ steps: [{one}, {two}, {{ kind: units, name: timer }}] }}"));
        let mut wanted = read(&format!(
            "muster: {{ steps: [{one}, {{ name: two, command: new }}, {{ kind: units, name: timer }}] }}"
        ));
        assert!(keep_commands(&applied, &before, &mut wanted));
        assert!(wanted.same(&applied));
    }
}
