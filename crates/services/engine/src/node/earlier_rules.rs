//! Prevents commands from running again on a node only because the template rules have changed since it was configured.

use std::collections::{BTreeMap, BTreeSet};

use muster_doc::{Key, Node, Scalar, SourceMap, Tree, parse};
use muster_provider::Publication;
use muster_store::{NodeRecord, Reading};
use muster_types::{ClusterName, GroupName, NodeName};

use crate::compile::{DesiredNode, Hook, HookKind, Members, RenderFault, Rendered, written};
use crate::desired_state::DesiredState;
use crate::node::config_diff::CHANGED;

/// Lists whose items run once.
const COMMANDS: [&str; 2] = ["bootcmd", "runcmd"];

/// Keys whose values trigger an action when they change.
const ACTIONS: [&str; 2] = ["final_message", "power_state"];

/// A node, and the members that its templates see.
#[derive(Clone, Copy)]
pub(crate) struct Rendering<'a> {
    pub(crate) desired_state: &'a dyn DesiredState,
    pub(crate) node: &'a NodeName,
    pub(crate) members: &'a Members,
}

impl Rendering<'_> {
    fn as_before(self) -> Option<Tree> {
        self.desired_state.render_as_before(self.node, self.members)
    }
}

/// A desired state in which commands that nodes have already run are kept as they ran, unless the file has changed them.
pub(crate) struct WithExecutedCommands<'a> {
    pub(crate) desired_state: &'a dyn DesiredState,
    pub(crate) records: &'a BTreeMap<NodeName, NodeRecord>,
}

impl DesiredState for WithExecutedCommands<'_> {
    fn cluster(&self) -> &ClusterName {
        self.desired_state.cluster()
    }

    fn file(&self) -> &str {
        self.desired_state.file()
    }

    fn reading(&self) -> Reading {
        self.desired_state.reading()
    }

    fn is_rollback(&self) -> bool {
        self.desired_state.is_rollback()
    }

    fn settings(&self, provider: &str) -> Option<String> {
        self.desired_state.settings(provider)
    }

    fn desired(
        &self,
        existing: &BTreeMap<GroupName, BTreeSet<NodeName>>,
        scaled: &BTreeMap<GroupName, u32>,
    ) -> Vec<DesiredNode> {
        self.desired_state.desired(existing, scaled)
    }

    fn publications(&self) -> Vec<Publication> {
        self.desired_state.publications()
    }

    fn render(&self, node: &NodeName, members: &Members) -> Result<Rendered, RenderFault> {
        let rendered = self.desired_state.render(node, members)?;
        let rendering = Rendering { desired_state: self.desired_state, node, members };
        Ok(as_run(rendering, rendered, self.records.get(node)))
    }

    fn render_as_before(&self, node: &NodeName, members: &Members) -> Option<Tree> {
        self.desired_state.render_as_before(node, members)
    }

    fn hooks(&self, node: &NodeName, kind: HookKind, members: &Members) -> Result<Vec<Hook>, RenderFault> {
        self.desired_state.hooks(node, kind, members)
    }
}

/// Replaces commands in a rendered document by the form in which the node has run them, unless the file has changed them.
pub(crate) fn as_run(rendering: Rendering<'_>, rendered: Rendered, record: Option<&NodeRecord>) -> Rendered {
    let applied = record.filter(|record| record.document_hash.as_ref() != Some(&rendered.hash));
    let applied = applied.and_then(|record| read(record.document.as_ref()?.expose()));
    let kept = applied.and_then(|applied| {
        let mut wanted = read(&rendered.document)?;
        let is_kept = rendering.as_before().is_some_and(|before| keep(&applied, &before, &mut wanted));
        (keep_line_ends(&applied, &mut wanted) || is_kept).then_some(wanted)
    });
    match kept {
        None => rendered,
        Some(config) => {
            let (document, hash) = written(&config);
            Rendered { document, hash, ..rendered }
        }
    }
}

fn read(document: &str) -> Option<Tree> {
    parse(&mut SourceMap::default(), "document", document).0
}

/// Replaces values that differ only because of the template rules by those that were applied. Returns whether there were any.
fn keep(applied: &Tree, before: &Tree, wanted: &mut Tree) -> bool {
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

/// Ignores a trailing line break of commands that have run, since an editor or `muster file fmt` may add or remove it.
fn keep_line_ends(applied: &Tree, wanted: &mut Tree) -> bool {
    let mut is_changed = false;
    for key in COMMANDS {
        let (Some(ran), Some(Node::Seq(items))) = (applied.get(key), child(wanted, key).map(|list| &mut list.node))
        else {
            continue;
        };
        let ran: BTreeSet<&str> = ran.as_seq().unwrap_or_default().iter().filter_map(Tree::as_str).collect();
        let by_words: BTreeMap<&str, &str> = ran.iter().map(|text| (text.trim_end_matches('\n'), *text)).collect();
        for item in items {
            let Node::Scalar(Scalar { text, .. }) = &mut item.node else { continue };
            if !ran.contains(text.as_str())
                && let Some(same) = by_words.get(text.trim_end_matches('\n'))
            {
                *text = (*same).to_owned();
                is_changed = true;
            }
        }
    }
    is_changed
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

fn child<'t>(tree: &'t mut Tree, key: &str) -> Option<&'t mut Tree> {
    let Node::Map(entries) = &mut tree.node else { return None };
    entries.iter_mut().find(|(known, _)| known.text == key).map(|(_, value)| value)
}

/// Why the document of a node differs from its recorded one, which it may although its file has not changed.
pub(crate) fn cause_of_difference(rendering: Rendering<'_>, record: Option<&NodeRecord>) -> &'static str {
    let before = rendering.as_before().map(|config| written(&config).1);
    if before.is_some() && before == record.and_then(|record| record.document_hash.clone()) {
        "the template rules have changed since it was configured"
    } else {
        CHANGED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reload_keeps_only_its_own_earlier_command() {
        let read = |text: &str| read(text).unwrap();
        let (one, two) = ("{ name: one, command: first }", "{ name: two, command: second }");
        let before = read(&format!("muster: {{ reload: [{{ name: script, command: start }}, {one}, {two}] }}"));
        let applied = read(&format!("muster: {{ steps: [{one}, {two}, {{ kind: units, name: timer }}] }}"));
        let mut wanted = read(&format!(
            "muster: {{ steps: [{one}, {{ name: two, command: new }}, {{ kind: units, name: timer }}] }}"
        ));
        assert!(keep(&applied, &before, &mut wanted));
        assert!(wanted.same(&applied));
    }

    #[test]
    fn a_trailing_line_break_does_not_change_a_command() {
        let read = |text: &str| read(text).unwrap();
        let applied = read("runcmd: [\"one\\n\", two, \"two\\n\", [three]]");
        let mut wanted = read("runcmd: [one, \"two\\n\", [three], \"four\\n\"]");
        assert!(keep_line_ends(&applied, &mut wanted));
        assert!(wanted.same(&read("runcmd: [\"one\\n\", \"two\\n\", [three], \"four\\n\"]")));
        assert!(!keep_line_ends(&applied, &mut wanted));
    }
}
