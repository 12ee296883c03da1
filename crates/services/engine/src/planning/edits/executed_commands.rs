//! Prevents commands from running again on a node only because their text is rendered differently.

use std::collections::{BTreeMap, BTreeSet};

use muster_cloudinit::{Document, Step, StepKind, document_hash};
use muster_doc::{Node, Scalar, Tree, emit};
use muster_provider::Publication;
use muster_store::{NodeRecord, Reading};
use muster_types::{ClusterName, GroupName, NodeName, Redacted};

use crate::compile::migrations::former_commands;
use crate::compile::{DesiredNode, Hook, HookKind, Members, NodeValues, RenderFault, Rendered};
use crate::desired_state::DesiredState;
use crate::stored::{self, Applied};

/// Lists whose items run once.
const COMMANDS: [&str; 2] = ["bootcmd", "runcmd"];

/// For the hash of a command as the file gives it, the hash of the form in which a node has run it.
type RanAs = BTreeMap<String, String>;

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

    fn files(&self) -> Option<std::sync::Arc<dyn crate::compile::files::Files>> {
        self.desired_state.files()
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
    let record = record.filter(|record| record.document_hash.as_deref() != Some(rendered.document.hash()));
    let kept = record.and_then(|record| {
        let applied = known(record).filter(|applied| has_other_commands(applied, &rendered.document))?;
        let mut applied = applied.tree()?;
        let mut wanted = rendered.document.tree()?;
        let recorded = record.values.get(NodeValues::RAN_AS).and_then(|text| serde_json::from_str(text.expose()).ok());
        let ran_as = recorded.unwrap_or_else(|| find_ran_as(rendering, &applied, &wanted));
        let is_kept = keep_forms(&ran_as, &mut applied, &mut wanted);
        if keep_line_ends(&applied, &mut wanted) || is_kept { Document::of(&wanted).ok() } else { None }
    });
    match kept {
        None => rendered,
        Some(document) => Rendered { document, ..rendered },
    }
}

/// Without it, no former form is known, and the agent judges the commands by its journal.
fn known(record: &NodeRecord) -> Option<&Document> {
    if let Applied::Known(document) = stored::applied(record) { Some(document) } else { None }
}

/// Most edits change no command, and need no look at how the commands are written.
fn has_other_commands(applied: &Document, wanted: &Document) -> bool {
    fn command(step: &Step) -> Option<[&str; 2]> {
        match &step.kind {
            StepKind::Command(command) => Some([step.hash.as_str(), &command.text]),
            StepKind::Reload(reload) => Some([step.id.as_str(), &reload.text]),
            StepKind::Ensure(_) | StepKind::FinalMessage(_) | StepKind::PowerState(_) => Some([step.hash.as_str(), ""]),
            _ => None,
        }
    }
    let known: BTreeSet<_> = applied.steps.iter().filter_map(command).collect();
    wanted.steps.iter().filter_map(command).any(|command| !known.contains(&command))
}

/// Completes the record of a node once, before its document is replaced.
/// A revert drops the result, since it belongs to the edited file.
pub(crate) fn record_ran_as(rendering: Rendering<'_>, record: &mut NodeRecord) {
    if record.values.contains_key(NodeValues::RAN_AS) {
        return;
    }
    let found = known(record).and_then(|applied| {
        let wanted = rendering.desired_state.render(rendering.node, rendering.members).ok()?;
        Some(find_ran_as(rendering, &applied.tree()?, &wanted.document.tree()?))
    });
    let text = serde_json::json!(found.unwrap_or_default()).to_string();
    record.values.insert(NodeValues::RAN_AS.to_owned(), Redacted::new(text));
}

fn find_ran_as(rendering: Rendering<'_>, applied: &Tree, wanted: &Tree) -> RanAs {
    let before = rendering.desired_state.render_as_before(rendering.node, rendering.members);
    let pairs = before.map(|before| former_commands(applied, &before, wanted)).unwrap_or_default();
    pairs.into_iter().map(|(today, ran)| (hash(today), hash(ran))).collect()
}

/// Returns whether a command was replaced. A command that has left the node's document runs in today's form if it returns.
fn keep_forms(ran_as: &RanAs, applied: &mut Tree, wanted: &mut Tree) -> bool {
    if ran_as.is_empty() {
        return false;
    }
    let ran: BTreeMap<String, &mut Tree> = commands(applied).into_iter().map(|ran| (hash(ran), ran)).collect();
    let mut is_changed = false;
    for command in commands(wanted) {
        if let Some(form) = ran_as.get(&hash(command)).and_then(|form| ran.get(form)) {
            command.clone_from(form);
            is_changed = true;
        }
    }
    is_changed
}

/// All values that make something run when they change.
fn commands(document: &mut Tree) -> Vec<&mut Tree> {
    let Node::Map(entries) = &mut document.node else { return Vec::new() };
    let mut found = Vec::new();
    for (key, value) in entries {
        match key.text.as_str() {
            "final_message" | "power_state" => found.push(value),
            "muster" => {
                let list = if value.get("steps").is_some() { "steps" } else { "reload" };
                found.extend(child(value, list).into_iter().flat_map(items).filter_map(|step| child(step, "command")));
            }
            key if COMMANDS.contains(&key) => found.extend(items(value)),
            _ => {}
        }
    }
    found
}

fn items(list: &mut Tree) -> &mut [Tree] {
    if let Node::Seq(items) = &mut list.node { items } else { &mut [] }
}

/// Records store it, so it must stay the same.
fn hash(command: &Tree) -> String {
    document_hash(&format!("#cloud-config\n{}", emit(command)))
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
        let read = |text: &str| Document::parse(text).unwrap().tree().unwrap();
        let applied = read("runcmd: [\"one\\n\", two, \"two\\n\", [three]]");
        let mut wanted = read("runcmd: [one, \"two\\n\", [three], \"four\\n\"]");
        assert!(keep_line_ends(&applied, &mut wanted));
        assert!(wanted.same(&read("runcmd: [\"one\\n\", \"two\\n\", [three], \"four\\n\"]")));
        assert!(!keep_line_ends(&applied, &mut wanted));
    }
}
