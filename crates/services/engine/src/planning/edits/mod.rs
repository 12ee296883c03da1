//! Holds the edit of each node that a plan changes, with the node's preview. All parts of a plan read them here. Pure.

pub(crate) mod access;
pub(crate) mod answer;
pub(crate) mod change;
mod changed_results;
pub(crate) mod executed_commands;
pub(crate) mod memo;
pub(crate) mod previews;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use muster_api::NodeFacts;
use muster_cloudinit::edit::{Applied, NodeEdit};
use muster_plan::{Action, Verb};
use muster_recipe::System;
use muster_store::NodeRecord;
use muster_types::NodeName;

use self::answer::{Answer, NodePreview};
use self::memo::EditMemo;
use crate::compile::{Members, Rendered};
use crate::desired_state::DesiredState;
use crate::planning::edits::executed_commands::{Rendering, as_run};

#[derive(Default)]
pub(crate) struct Edits {
    /// The members with two different guesses for addresses and facts that are not known yet.
    guesses: [Members; 2],
    /// A node is missing if it cannot be rendered even with guesses.
    nodes: BTreeMap<NodeName, PlannedEdit>,
}

pub(crate) struct PlannedEdit {
    /// With the first guesses, unless it `is_exact`.
    pub(crate) rendered: Rendered,
    /// On the machine that the node will have.
    pub(crate) edit: Arc<NodeEdit>,
    /// From the recorded document, also if the node gets another machine.
    pub(crate) from_record: Arc<NodeEdit>,
    /// Whether the node gets a machine, or an existing host, that it does not have now.
    pub(crate) is_new: bool,
    /// Whether it is known to need no guess.
    pub(crate) is_exact: bool,
    pub(crate) answer: Answer,
    /// What the node gets while some of the nodes that it lists have yet to join.
    before_joins: Option<Box<(Rendered, Arc<NodeEdit>)>>,
}

#[derive(Clone, Copy)]
pub(crate) struct EditInputs<'a> {
    pub(crate) desired_state: &'a dyn DesiredState,
    pub(crate) records: &'a BTreeMap<NodeName, NodeRecord>,
    pub(crate) members: &'a Members,
    pub(crate) systems: &'a BTreeMap<NodeName, System>,
    pub(crate) memo: &'a EditMemo,
}

impl Edits {
    pub(crate) fn new(inputs: EditInputs<'_>, actions: &[&Action]) -> Self {
        let EditInputs { desired_state, records, members, systems, memo } = inputs;
        let guesses = [2, 64].map(|seed| guessed(members, systems, seed));
        let is_new = |action: &Action| matches!(action.verb, Verb::Create | Verb::Replace);

        // A file keeps its view of only one list of members, so all nodes are rendered with one list before the next.
        let without_guesses = |action: &&Action| {
            let rendering = Rendering { desired_state, node: &action.node, members };
            if is_new(action) { None } else { render(rendering, records.get(&action.node)) }
        };
        let exact: Vec<Option<Rendered>> = actions.iter().map(without_guesses).collect();

        let mut nodes = BTreeMap::new();
        for (action, mut exact) in actions.iter().zip(exact) {
            let (node, is_new) = (&action.node, is_new(action));
            let record = records.get(node);
            let complete = exact.take_if(|rendered| rendered.left_out.is_empty());
            let is_exact = complete.is_some();
            let rendering = Rendering { desired_state, node, members: &guesses[0] };
            let Some(rendered) = complete.or_else(|| render(rendering, record.filter(|_| !is_new))) else { continue };

            let from_nothing = || Arc::new(NodeEdit::between(Applied::Nothing, &rendered.document));
            let from_record = record.map_or_else(from_nothing, |record| memo.edit(record, &rendered.document));
            let edit = if is_new && record.is_some() { from_nothing() } else { Arc::clone(&from_record) };
            let before_joins = exact.zip(record).map(|(rendered, record)| {
                let edit = memo.edit(record, &rendered.document);
                Box::new((rendered, edit))
            });
            let answer = Answer::Unasked;
            let planned = PlannedEdit { rendered, edit, from_record, is_new, is_exact, answer, before_joins };
            nodes.insert(node.clone(), planned);
        }
        Self { guesses, nodes }
    }

    pub(crate) fn of(&self, node: &NodeName) -> Option<&PlannedEdit> {
        self.nodes.get(node)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&NodeName, &PlannedEdit)> {
        self.nodes.iter()
    }

    pub(crate) fn preview(&self, node: &NodeName) -> Option<&NodePreview> {
        self.of(node)?.answer.preview()
    }

    pub(crate) fn set_answer(&mut self, node: &NodeName, answer: Answer) {
        if let Some(planned) = self.nodes.get_mut(node) {
            planned.answer = answer;
        }
    }

    pub(crate) fn guessed_members(&self) -> &Members {
        &self.guesses[0]
    }

    /// Renders with the first guesses: for another file than that of the plan, or for a node that has no edit.
    pub(crate) fn guess(&self, file: &dyn DesiredState, node: &NodeName) -> Option<Rendered> {
        file.render(node, self.guessed_members()).ok()
    }

    /// What differs from the node's `rendered` in this one depends on guesses.
    pub(crate) fn other_guess(
        &self,
        desired_state: &dyn DesiredState,
        records: &BTreeMap<NodeName, NodeRecord>,
        node: &NodeName,
    ) -> Option<Rendered> {
        let planned = self.of(node)?;
        if planned.is_exact {
            return Some(planned.rendered.clone());
        }
        let record = records.get(node).filter(|_| !planned.is_new);
        render(Rendering { desired_state, node, members: &self.guesses[1] }, record)
    }
}

impl PlannedEdit {
    /// What a run sends first to a machine that stays, if that needs no guess.
    pub(crate) fn without_guesses(&self) -> Option<(&Rendered, &NodeEdit)> {
        match self.before_joins.as_deref() {
            Some((rendered, edit)) => Some((rendered, &**edit)),
            None => self.is_exact.then_some((&self.rendered, &*self.edit)),
        }
    }
}

fn render(rendering: Rendering<'_>, record: Option<&NodeRecord>) -> Option<Rendered> {
    let rendered = rendering.desired_state.render(rendering.node, rendering.members).ok()?;
    Some(as_run(rendering, rendered, record))
}

/// Fills in missing addresses and facts, with values that differ for each seed.
fn guessed(known: &Members, systems: &BTreeMap<NodeName, System>, seed: u8) -> Members {
    let mut members = known.clone();
    for (number, (name, member)) in (1..).zip(members.0.iter_mut()) {
        if member.addresses.is_empty() {
            member.addresses.push(IpAddr::V4((u32::from_be_bytes([10, seed, seed, seed]) + number).into()));
        }
        member.values.placeholder = Some(seed.to_string());
        member.facts.get_or_insert_with(|| NodeFacts {
            cpus: seed.into(),
            memory_bytes: u64::from(seed) << 30,
            architecture: seed.to_string(),
            kernel: seed.to_string(),
            hostname: seed.to_string(),
            codename: seed.to_string(),
            os: systems.get(name).map(System::as_fact).unwrap_or_default(),
            ..NodeFacts::default()
        });
    }
    members
}
