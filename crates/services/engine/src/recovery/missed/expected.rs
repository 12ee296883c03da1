//! Derives the backlog from a plan, and from the outcome of its run. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_cloudinit::edit::AccessChange;
use muster_cloudinit::{Item, Step, items};
use muster_plan::{Action, Verb};
use muster_store::NodeRecord;
use muster_types::{NodeName, Phase};

use super::approval::{Approval, Configuration, risks};
use super::{Backlog, Missed};
use crate::compile::Compiled;
use crate::planning::hazards::lockouts::may_lock_out;
use crate::{DesiredState as _, Engine, Exit, Outcome, Prepared, sources_hash, stored};

/// What each existing node would miss if a run did not reach it.
#[derive(Default)]
pub struct Expected {
    /// The entries of the nodes that the run leaves out.
    others: Backlog,
    changed: Backlog,
    /// The nodes that this run excludes, and that were not excluded before.
    newly_excluded: Vec<NodeName>,
    /// They count only if the run succeeds.
    approvals: BTreeMap<NodeName, Approval>,
}

/// What all entries of a run are made from.
struct Inputs<'a> {
    /// The file of the last run.
    last: Option<&'a Compiled>,
    compiled: &'a Compiled,
    prepared: &'a Prepared,
    file: String,
}

impl Expected {
    /// `last`: the file of the last run.
    pub fn new(
        engine: &Engine,
        compiled: &Compiled,
        last: Option<&Compiled>,
        prepared: &Prepared,
        mut earlier: Backlog,
    ) -> Self {
        let inputs = Inputs { last, compiled, prepared, file: sources_hash(&compiled.sources) };
        let mut expected = Self::default();
        for action in prepared.actions().iter().filter(|action| !action.extra) {
            let before = earlier.remove(&action.node);
            let policy = engine.policy();
            // A node that is away catches up like one that does not answer.
            let is_away = policy.away.contains(&action.node) && policy.only.is_none();
            let is_changed = matches!(action.verb, Verb::Configure | Verb::Start | Verb::Replace) && !action.follows;
            if policy.is_limited(&action.node) {
                let was_excluded = before.as_ref().is_some_and(|before| before.is_excluded);
                let Some((missed, _)) = inputs.entry(action, before) else { continue };
                expected.newly_excluded.extend((!was_excluded).then(|| action.node.clone()));
                expected.others.insert(
                    action.node.clone(),
                    Missed { is_excluded: true, has_ended: true, approval: None, ..missed },
                );
            } else if !(is_away || engine.selects(&action.node)) || action.verb == Verb::Remove {
                let Some(mut missed) = before else { continue };
                missed.approval.take_if(|approval| approval.file != inputs.file);
                expected.others.insert(action.node.clone(), missed);
            } else if is_changed || is_away {
                let Some((missed, approval)) = inputs.entry(action, before) else { continue };
                expected.changed.insert(action.node.clone(), missed);
                if action.verb != Verb::Replace {
                    expected.approvals.insert(action.node.clone(), approval);
                }
            }
        }
        expected
    }

    /// The backlog while the run is in progress: what must not be lost if it is killed.
    pub fn during_run(&self) -> Backlog {
        let lasting = self.changed.iter().filter(|(_, missed)| {
            missed.is_excluded
                || missed.losing.is_some()
                || missed.approval.is_some()
                || !missed.left_earlier.is_empty()
        });
        lasting.chain(&self.others).map(|(node, missed)| (node.clone(), missed.clone())).collect()
    }

    /// `records`: those after the run.
    pub fn after_run(mut self, outcome: &Outcome, records: &[NodeRecord]) -> Backlog {
        let records: BTreeMap<&NodeName, &NodeRecord> = records.iter().map(|record| (&record.name, record)).collect();
        self.changed.retain(|node, missed| records.get(node).is_some_and(|record| missed.is_about(record)));
        self.others.retain(|node, missed| records.get(node).is_some_and(|record| missed.is_about(record)));

        if let Some(rollout) = &outcome.rollout {
            for node in &self.newly_excluded {
                let Some(missed) = self.others.remove(node) else { continue };
                self.changed.insert(node.clone(), Missed { is_excluded: false, ..missed });
            }
            // An edit that was taken back is not missed, but the access that it ends is.
            self.changed.retain(|node, missed| {
                let is_behind = missed.losing.is_some() || missed.approval.is_some() || !missed.left_earlier.is_empty();
                missed.is_excluded || is_behind && !rollout.restored.contains(node)
            });
        }

        let mut has_succeeded = outcome.exit != Exit::Interrupted && outcome.rollout.is_none();
        for result in &outcome.nodes {
            let is_done = result.is_as_asked() && result.verb != Verb::Keep && outcome.exit != Exit::Interrupted;
            // A node whose step has failed has its document, and has ended the access itself.
            let stays_excluded =
                outcome.rollout.is_some() && self.changed.get(&result.name).is_some_and(|missed| missed.is_excluded);
            if !stays_excluded && (is_done || result.step.is_some() && result.verb != Verb::Replace) {
                self.changed.remove(&result.name);
            }
            let was_silent = self.changed.get(&result.name).is_some_and(|missed| missed.was_silent);
            has_succeeded &= result.phase != Phase::Failed || was_silent;
        }

        for (node, missed) in &mut self.changed {
            missed.has_ended = true;
            missed.is_reverted = outcome.rollout.is_some();
            if has_succeeded {
                missed.is_excluded = false;
                missed.approval = self.approvals.remove(node);
            }
        }
        self.others.extend(self.changed);
        self.others
    }
}

impl Inputs<'_> {
    /// `None` for a node that has never joined.
    fn entry(&self, action: &Action, before: Option<Missed>) -> Option<(Missed, Approval)> {
        let Self { compiled, prepared, file, .. } = self;
        let node = prepared.desired.iter().find(|node| node.name == action.node)?;
        let record = prepared.observation.records.get(&node.name).filter(|record| record.facts.is_some())?;
        let planned = prepared.edits.of(&node.name)?;
        let (rendered, edit) = (&planned.rendered, &planned.from_record);
        let wanted = &edit.next;

        let status = prepared.replies.get(&node.name).and_then(|reply| reply.as_ref().ok());
        let mut possible: BTreeSet<String> = record.document_hash.iter().cloned().collect();
        possible.extend(status.and_then(|status| Some(status.config.as_ref()?.hash.clone())));
        possible.extend(before.iter().flat_map(|before| before.possible.clone()));

        // A run that has failed on the node may have given access that its record does not show.
        let has_failed = !matches!(record.phase, Phase::Ready | Phase::Stopped);
        let is_uncertain = before.as_ref().map_or(has_failed, |before| before.losing.is_some() || before.attempts > 0);
        let users = edit.access.losing.clone();
        // A login in a file has no user.
        let ends_access = edit.may_end_access() || !edit.access.ended.is_empty();

        let mut left_earlier = before.as_ref().map(|before| before.left_earlier.clone()).unwrap_or_default();
        if !wanted.prunes {
            left_earlier.extend(item_names(edit.applied_steps(), &[]));
            left_earlier.extend(self.last_items(&node.name).unwrap_or_default());
        }
        let left_earlier = &left_earlier - &item_names(&wanted.steps, &rendered.origins.units);

        // An earlier configuration must not give the access that this one ends.
        let is_usable = |earlier: &Configuration| {
            earlier.fits(node)
                && stored::read(&earlier.document)
                    .is_some_and(|document| AccessChange::between(&document.steps, wanted).losing.is_empty())
        };
        let is_excluded = before.as_ref().is_some_and(|before| before.is_excluded);
        let earlier = before.and_then(|before| before.approval);
        let earlier = earlier.filter(|approval| approval.configuration.as_ref().is_some_and(is_usable));

        let missed = Missed {
            machine: record.machine.clone()?,
            recorded: record.document_hash.clone(),
            before_trial: record.trial.as_ref().and_then(|trial| trial.former.as_ref()?.document_hash.clone()),
            losing: (ends_access || is_uncertain || possible.len() > 1 || record.document.is_none()).then_some(users),
            possible,
            document: stored::text_of(wanted),
            hash: wanted.hash().to_owned(),
            left_earlier,
            is_revoked: false,
            approval: earlier.map(|approval| Approval { is_last: false, ..approval }),
            was_silent: status.is_none(),
            has_ended: false,
            is_restored: false,
            has_rollout: prepared.reverts_on_failure() || compiled.rollout(&node.group).is_on,
            is_reverted: false,
            is_excluded,
            obstacle: None,
            attempts: 0,
            retry_at: None,
        };
        let approval = Approval {
            node: node.name.clone(),
            file: file.clone(),
            is_last: true,
            needs: node.needs.clone(),
            may_lock_out: may_lock_out(edit),
            risks: risks(prepared),
            configuration: planned.is_exact.then(|| Configuration::new(rendered, node)),
        };
        Some((missed, approval))
    }

    /// A node's record has neither the units of recipes nor a document that has failed.
    fn last_items(&self, node: &NodeName) -> Option<BTreeSet<String>> {
        let rendered = self.prepared.edits.guess(self.last?, node)?;
        Some(item_names(&rendered.document.steps, &rendered.origins.units))
    }
}

/// Leaves out what gives access, since that is never kept.
fn item_names(steps: &[Step], units: &[String]) -> BTreeSet<String> {
    let all = items(steps).into_iter().chain(units.iter().cloned().map(Item::Unit));
    all.filter(|item| !item.gives_access()).map(|item| item.to_string()).collect()
}
