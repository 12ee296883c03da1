//! Compares the old and the new version of a document and decides what a node has to do.
//!
//! Files, users, packages and mounts converge: new or changed ones are applied; ones that are no longer in the document
//! stay on the node, apart from the access that they gave to users.
//! Commands are compared as sequences, by content: the position of an equal command does not matter as
//! long as the order is kept. A command marked `rerun: true` runs when it is new or changed, wherever it stands. Any other
//! command runs only if it comes after all those that have run. One that was changed, removed, moved or inserted before
//! others cannot be corrected on a machine that has already run commands, so the machine has to be replaced. Reload steps
//! run when they or their files are new or changed; removing one has no effect.
//!
//! A document with `prune` may lack commands that have run, and treats those with an `undo` like those with `rerun`.
//! On an existing host, all commands are treated in that way once the user has agreed.

pub(crate) mod merge_applied;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::document::CloudConfig;
use crate::{Class, Section, Step, StepId, StepKind};

/// Size limit of the table used to compare two lists; longer differences count as entirely changed.
const CELLS_MAX: usize = 1 << 18;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    None,
    /// These steps have to run, in this order.
    Converge(Vec<StepId>),
    /// The machine has to be replaced.
    Replace {
        steps: Vec<StepId>,
        reason: String,
    },
}

/// Compares two documents; all steps of the old one have been applied.
pub fn diff(old: &CloudConfig, new: &CloudConfig) -> Change {
    let mut wanted = BTreeMap::new();
    let mut misfits = Vec::new();
    for section in [Section::Boot, Section::Run] {
        match align(&Commands::of(old, section, new.prunes), new, section) {
            Ok(kept) => wanted.extend(new.commands(section).zip(kept).map(|(step, kept)| (&step.id, kept.is_none()))),
            Err(found) => misfits.extend(found),
        }
    }
    if !misfits.is_empty() {
        let reasons: Vec<String> = misfits.iter().map(|misfit| misfit.reason.clone()).collect();
        let steps = misfits.into_iter().map(|misfit| misfit.id).collect();
        return Change::Replace { steps, reason: reasons.join("; ") };
    }
    let before: BTreeMap<&StepId, &Step> = old.steps.iter().map(|step| (&step.id, step)).collect();
    let is_new = |step: &Step| match wanted.get(&step.id) {
        Some(wanted) => *wanted,
        None => before.get(&step.id).is_none_or(|old| !step.is_same_as(old)),
    };
    let steps: Vec<StepId> = new.steps.iter().filter(|step| is_new(step)).map(|step| step.id.clone()).collect();
    if steps.is_empty() { Change::None } else { Change::Converge(steps) }
}

impl CloudConfig {
    /// The commands of one list, in order.
    pub fn commands(&self, section: Section) -> impl Iterator<Item = &Step> {
        let is_of = move |step: &&Step| matches!(&step.kind, StepKind::Command(command) if command.section == section);
        self.steps.iter().filter(is_of)
    }
}

/// A list of commands, reduced to what the comparison needs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Commands(Vec<Mark>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Mark {
    id: StepId,
    hash: String,
    rerun: bool,
}

impl Commands {
    /// `prunes` is that of the new document.
    pub fn of(document: &CloudConfig, section: Section, prunes: bool) -> Self {
        let mut commands = Self::default();
        for step in document.commands(section) {
            let rerun = step.class == Class::Once { rerun: true } || prunes && step.undo.is_some();
            commands.push(step.id.as_str(), step.hash.as_str(), rerun);
        }
        commands
    }

    /// Adds a command that has already run, as recorded in a journal.
    pub fn push(&mut self, id: &str, hash: &str, rerun: bool) {
        self.0.push(Mark { id: StepId(id.to_owned()), hash: hash.to_owned(), rerun });
    }
}

/// A command at a position where it can no longer be run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MisplacedCommand {
    pub id: StepId,
    pub reason: String,
}

/// For each new command, the index of the matching old one, or `None` if it has to run.
pub fn align(
    old: &Commands,
    document: &CloudConfig,
    section: Section,
) -> Result<Vec<Option<usize>>, Vec<MisplacedCommand>> {
    let new = &Commands::of(document, section, document.prunes);
    let mut kept = common(&old.0, &new.0);
    let mut gone: Vec<bool> = vec![true; old.0.len()];
    for index in kept.iter().flatten() {
        gone[*index] = false;
    }
    let order: Vec<Option<usize>> = kept.clone();
    let mut unmatched: BTreeMap<&str, VecDeque<usize>> = BTreeMap::new();
    for (index, mark) in old.0.iter().enumerate().filter(|(index, _)| gone[*index]) {
        unmatched.entry(&mark.hash).or_default().push_back(index);
    }
    // A `rerun` command may stand anywhere: one that was only moved does not run again.
    for (mark, kept) in
        new.0.iter().zip(&mut kept).filter(|(mark, kept)| (mark.rerun || document.edits_in_place) && kept.is_none())
    {
        if let Some(index) = unmatched.get_mut(mark.hash.as_str()).and_then(VecDeque::pop_front) {
            gone[index] = false;
            *kept = Some(index);
        }
    }
    let misfits = misfits(old, new, &order, &kept, &gone, document.prunes);
    if misfits.is_empty() || document.edits_in_place { Ok(kept) } else { Err(misfits) }
}

/// Checks the gaps between commands that kept their position.
fn misfits(
    old: &Commands,
    new: &Commands,
    order: &[Option<usize>],
    kept: &[Option<usize>],
    gone: &[bool],
    prunes: bool,
) -> Vec<MisplacedCommand> {
    let mut found = Vec::new();
    let running: BTreeSet<&String> =
        new.0.iter().zip(kept).filter(|(_, kept)| kept.is_none()).map(|(mark, _)| &mark.hash).collect();
    let (mut old_start, mut new_start) = (0, 0);
    for place in 0..=new.0.len() {
        let at = match order.get(place) {
            Some(None) => continue,
            Some(Some(index)) => Some(*index),
            None => None,
        };
        let removed: Vec<&Mark> =
            (old_start..at.unwrap_or(old.0.len())).filter(|&i| gone[i] && !old.0[i].rerun).map(|i| &old.0[i]).collect();
        let added: Vec<&Mark> = (new_start..place).filter(|&i| kept[i].is_none()).map(|i| &new.0[i]).collect();
        // A command that was only moved would run twice.
        let is_moved = |gone: &&Mark| running.contains(&gone.hash);
        let only_removes = added.iter().all(|mark| mark.rerun) && !removed.iter().any(is_moved);
        if !(prunes && only_removes) {
            judge(&removed, &added, at.is_none(), &mut found);
        }
        old_start = at.map_or(old_start, |index| index + 1);
        new_start = place + 1;
    }
    found
}

/// Checks one gap: a command marked `rerun` may replace a removed one; all others must be in a valid position.
fn judge(removed: &[&Mark], added: &[&Mark], at_the_end: bool, found: &mut Vec<MisplacedCommand>) {
    let reruns = added.iter().filter(|mark| mark.rerun).count();
    let unexcused = removed.get(reruns..).unwrap_or_default();
    let plain: Vec<&&Mark> = added.iter().filter(|mark| !mark.rerun).collect();
    let mut report = |mark: &Mark, what: &str| {
        found.push(MisplacedCommand { id: mark.id.clone(), reason: format!("{} {what}", mark.id) });
    };
    if unexcused.is_empty() {
        if !at_the_end {
            for mark in plain {
                report(mark, "was put before commands that have run");
            }
        }
        return;
    }
    for (index, mark) in unexcused.iter().enumerate() {
        match plain.get(index) {
            Some(new) => report(new, "was changed, and the old one has run"),
            None => report(mark, "was removed, and it has run"),
        }
    }
}

/// The longest common subsequence, by hash: for each new command the index of the matching old one.
fn common(old: &[Mark], new: &[Mark]) -> Vec<Option<usize>> {
    let mut kept = vec![None; new.len()];
    let head = old.iter().zip(new).take_while(|(a, b)| a.hash == b.hash).count();
    for (index, kept) in kept.iter_mut().enumerate().take(head) {
        *kept = Some(index);
    }
    let (old_rest, new_rest) = (&old[head..], &new[head..]);
    let tail = old_rest.iter().rev().zip(new_rest.iter().rev()).take_while(|(a, b)| a.hash == b.hash).count();
    for back in 1..=tail {
        kept[new.len() - back] = Some(old.len() - back);
    }
    let (old_rest, new_rest) = (&old_rest[..old_rest.len() - tail], &new_rest[..new_rest.len() - tail]);
    for (a, b) in longest(old_rest, new_rest) {
        kept[head + b] = Some(head + a);
    }
    kept
}

/// Dynamic programming: `lengths[i][j]` is the length of the common subsequence of `old[i..]` and `new[j..]`.
fn longest(old: &[Mark], new: &[Mark]) -> Vec<(usize, usize)> {
    let width = new.len() + 1;
    let cells = (old.len() + 1) * width;
    if old.is_empty() || new.is_empty() || cells > CELLS_MAX {
        return Vec::new();
    }
    let mut lengths = vec![0u16; cells];
    for i in (0..old.len()).rev() {
        for j in (0..new.len()).rev() {
            lengths[i * width + j] = if old[i].hash == new[j].hash {
                lengths[(i + 1) * width + j + 1] + 1
            } else {
                lengths[(i + 1) * width + j].max(lengths[i * width + j + 1])
            };
        }
    }
    let mut pairs = Vec::new();
    let (mut i, mut j) = (0, 0);
    while i < old.len() && j < new.len() {
        if old[i].hash == new[j].hash {
            pairs.push((i, j));
            (i, j) = (i + 1, j + 1);
        } else if lengths[(i + 1) * width + j] >= lengths[i * width + j + 1] {
            i += 1;
        } else {
            j += 1;
        }
    }
    pairs
}
