//! Finds the commands that a node has run by the template rules of 0.1; see `docs/decisions/0032-templates.md`.
//!
//! Later releases have left those commands in the documents of such a node. By today's rules they would count as edited,
//! and the machine would be replaced. The node's next configuration records the result, so the search does not recur.

use std::sync::Arc;

use muster_doc::Tree;
use muster_doc::template::Value;
use muster_types::NodeName;

use crate::context::{ClusterView, Scope, noting};
use crate::from_recipe::pieces::Inner;
use crate::group::Part;
use crate::render::{parts, rules};
use crate::{Compiled, Members};

impl Compiled {
    /// The document by the earlier rules; `None` if it cannot be determined.
    pub fn render_as_before(&self, name: &NodeName, members: &Members) -> Option<Tree> {
        let (config, asked) = noting(|| self.released_config(name, &self.view(members)));
        config.filter(|_| asked.missing.is_empty())
    }

    fn released_config<'g>(&'g self, name: &NodeName, view: &Arc<ClusterView>) -> Option<Tree> {
        let node = Arc::clone(view.node(name.as_str())?);
        if let Some(renderer) = &self.renderer {
            return self.foreign_config(renderer.as_ref(), &node, view, true).ok().map(|config| config.config);
        }
        let group = self.groups.get(&node.group)?;
        let mut found = Vec::new();
        let render = |part: &'g Part| {
            if !matches!(part.inner, Inner::None) {
                return Ok(Vec::new());
            }
            let vars = group.plain_vars(part.recipe, group.index_of(name));
            let scope = Value::from_object(Scope { vars, ..self.scope(Arc::clone(&node), group, part.recipe, view) });
            let trees = parts::shaped(part, self.templates.render_as_before(&part.tree, &scope).ok_or_else(Vec::new)?)?;
            Ok(trees.into_iter().map(|tree| (part, tree)).collect())
        };
        let mut config = self.config(name, group, render, &mut found);
        rules::extract(&mut config, group, group.index_of(name), &mut found);
        found.is_empty().then_some(config)
    }
}

/// Pairs each command of `wanted` that differs only because of the template rules with the command that was applied.
pub fn former_commands<'t>(applied: &'t Tree, before: &Tree, wanted: &'t Tree) -> Vec<(&'t Tree, &'t Tree)> {
    let mut pairs = Vec::new();
    for key in ["final_message", "power_state"] {
        let ran = applied.get(key).filter(|ran| before.get(key).is_some_and(|before| before.same(ran)));
        pairs.extend(wanted.get(key).zip(ran));
    }

    for key in ["bootcmd", "runcmd"] {
        let (today, earlier) = (items(wanted.get(key)), items(before.get(key)));
        if today.len() == earlier.len() {
            let as_run = |earlier: &Tree| items(applied.get(key)).iter().find(|ran| ran.same(earlier));
            pairs.extend(today.iter().zip(earlier).filter_map(|(today, earlier)| Some((today, as_run(earlier)?))));
        }
    }

    // Typed steps and backups give the two lists different entries.
    for reload in steps(wanted) {
        let same: Vec<&Tree> = steps(before).iter().filter(|before| is_same_step(before, reload)).collect();
        let [before] = same[..] else { continue };
        let ran = steps(applied).iter().find(|ran| ran.same(before));
        pairs.extend(reload.get("command").zip(ran.and_then(|ran| ran.get("command"))));
    }

    pairs.retain(|(today, ran)| !today.same(ran));
    pairs
}

/// A reload need not have a name.
fn is_same_step(one: &Tree, other: &Tree) -> bool {
    ["kind", "name", "files"].into_iter().all(|key| match (one.get(key), other.get(key)) {
        (Some(one), Some(other)) => one.same(other),
        (one, other) => one.is_none() && other.is_none(),
    })
}

fn steps(document: &Tree) -> &[Tree] {
    items(document.get("muster").and_then(|own| own.get("reload").or(own.get("steps"))))
}

fn items(list: Option<&Tree>) -> &[Tree] {
    list.and_then(Tree::as_seq).unwrap_or_default()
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
        let wanted = read(&format!(
            "muster: {{ steps: [{one}, {{ name: two, command: new }}, {{ kind: units, name: timer }}] }}"
        ));
        let pairs = former_commands(&applied, &before, &wanted);
        let texts: Vec<_> = pairs.iter().map(|(today, ran)| (today.as_str(), ran.as_str())).collect();
        assert_eq!(texts, [(Some("new"), Some("second"))]);
    }
}
