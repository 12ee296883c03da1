//! Prevents commands from running again on a node only because their text is rendered differently.

use std::collections::{BTreeMap, BTreeSet};

use muster_doc::{Node, Scalar, SourceMap, Tree, parse};
use muster_provider::Publication;
use muster_store::{NodeRecord, Reading};
use muster_types::{ClusterName, GroupName, NodeName};

use crate::compile::migrations::keep_commands;
use crate::compile::{DesiredNode, Hook, HookKind, Members, RenderFault, Rendered, written};
use crate::desired_state::DesiredState;

/// Lists whose items run once.
const COMMANDS: [&str; 2] = ["bootcmd", "runcmd"];

/// A node, and the members that its templates see.
#[derive(Clone, Copy)]
pub(crate) struct Rendering<'a> {
    pub(crate) desired_state: &'a dyn DesiredState,
    pub(crate) node: &'a NodeName,
    pub(crate) members: &'a Members,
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
        let before = rendering.desired_state.render_as_before(rendering.node, rendering.members);
        let is_kept = before.is_some_and(|before| keep_commands(&applied, &before, &mut wanted));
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

fn child<'t>(tree: &'t mut Tree, key: &str) -> Option<&'t mut Tree> {
    let Node::Map(entries) = &mut tree.node else { return None };
    entries.iter_mut().find(|(known, _)| known.text == key).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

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
