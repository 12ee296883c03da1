//! Records the version that a run applies, its result, and the nodes that it has not reached.

pub(crate) mod copied_content;
mod former;

use std::collections::{BTreeMap, BTreeSet};

use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::{AppliedVersion, VersionResult};
use muster_engine::compile::{Compiled, FormerDefaults};
use muster_engine::missed::Backlog;
use muster_engine::{Engine, Exit, Extent, NodeOutcome, Outcome, Prepared};
use muster_plan::Verb;
use muster_store::NodeRecord;
use muster_types::{NodeName, Phase};

use crate::context::Context;
use crate::file::target::Target;
use crate::open::{ClusterFile, Opened};
use crate::versions::bundle::Bundle;
use crate::versions::history::History;
use crate::versions::index::{Index, NodeVersion};
use crate::versions::undo::Undone;
pub(crate) use former::FormerPlan;

/// What a run with a cluster file means for the versions.
pub(crate) struct VersionPlan {
    pub(crate) history: History,
    pub(crate) undone: Vec<Undone>,
    /// `None` if the run only uses the current version, as `start` does.
    target: Option<Target>,
}

impl VersionPlan {
    pub(crate) fn new(
        history: History,
        compiled: &Compiled,
        extent: Extent,
        context: &Context,
    ) -> Result<Self, Failure> {
        if let Some(number) = compiled.version.filter(|_| extent != Extent::Everything) {
            require_current(&history, number)?;
            return Ok(Self { history, undone: Vec::new(), target: None });
        }

        let target = Target::new(&history, compiled, context)?;
        let undone = target.undone(&history, compiled, context)?;
        if let Some(message) = Undone::describe(&undone).filter(|_| extent != Extent::Everything) {
            let hint = "update the file, or run the command without it; `muster up` applies it as it is";
            return Err(Failure::new(format!("the file is outdated: {message}"), hint, ExitStatus::FAILED));
        }
        Ok(Self { history, undone, target: Some(target) })
    }

    /// Adds to the plan what it takes back of later versions: the end of access, and irreversible steps.
    pub(crate) async fn check_later_versions(
        &mut self,
        engine: &Engine,
        cluster: &ClusterFile,
        prepared: Prepared,
        context: &Context,
    ) -> Result<Prepared, Failure> {
        let Some(target) = &self.target else { return Ok(prepared) };
        let former = FormerPlan { history: &self.history, cluster, engine, prepared: &prepared, context };
        let mut changes = former.irreversible_changes(&target.version).await?;
        if self.is_rollback() {
            changes.extend(former.access_changes().await);
        } else if self.history.index.keeps_former()
            && let Some(record) = cluster.opened.store.cluster(&cluster.opened.name).await?
        {
            let revocations = former.undone_revocations(&record);
            if !revocations.is_empty() {
                changes.extend(former.access_changes().await);
            }
            let of_others = revocations.iter().filter(|version| version.author != target.version.author);
            let undone: Vec<Undone> = of_others.map(Undone::of).filter(|it| !self.undone.contains(it)).collect();
            self.undone.splice(..0, undone);
        }
        Ok(prepared.with_changes(changes))
    }

    /// The version that the run applies.
    pub(crate) fn number(&self) -> u64 {
        self.target.as_ref().map_or(self.history.index.current, |target| target.version.number)
    }

    /// Whether the run uses the former version, because the latest one is not applied.
    pub(crate) fn keeps_former(&self) -> bool {
        self.target.is_none() && self.history.index.keeps_former()
    }

    /// Whether the run applies stored files that are older than the latest ones.
    pub(crate) fn is_rollback(&self) -> bool {
        self.target.as_ref().is_some_and(|target| target.version.restores.is_some())
    }

    /// Stores the version before the first change. With a rollout it is not current yet, so that nothing else spreads
    /// it. The version of a refused plan never becomes current.
    pub(crate) fn begin(&self, engine: &Engine, prepared: &Prepared, records: &[NodeRecord]) -> Result<(), Failure> {
        let Some(target) = &self.target else { return Ok(()) };
        let records: BTreeMap<&NodeName, &NodeRecord> = records.iter().map(|record| (&record.name, record)).collect();
        let number = target.version.number;
        let irreversible = prepared.irreversible_nodes();

        let with_former =
            self.with_former_defaults(target).filter(|_| prepared.reverts_on_failure() || prepared.is_refused());
        self.history.add(with_former.as_ref().unwrap_or(&target.bundle), |index| {
            let mut nodes = BTreeMap::new();
            for action in prepared.actions().iter().filter(|action| !action.extra) {
                let record = records.get(&action.node);
                let before = record.map_or(index.current, |record| index.version_of(record));
                let is_unaffected =
                    action.verb == Verb::Keep && engine.selects(&action.node) && before <= index.current;
                if is_unaffected || index.current == 0 || (before == number && number == index.current) {
                    continue;
                }
                let was_irreversible = index.nodes.get(&action.node).is_some_and(|node| node.is_irreversible);
                let node = NodeVersion {
                    number: before,
                    document_hash: record.and_then(|record| record.document_hash.clone()),
                    next: Some(number),
                    is_irreversible: (was_irreversible && before > index.current)
                        || irreversible.contains(&action.node),
                };
                nodes.insert(action.node.clone(), node);
            }
            index.nodes = nodes;

            target.add_to(index, VersionResult::Unfinished);
            if let Some(latest) = index.versions.last_mut() {
                latest.is_limited |= !engine.policy().all_excluded().is_empty();
                let marked = prepared.plan().changes().iter().filter(|change| change.irreversible);
                latest.irreversible.extend(marked.filter_map(|it| Some((it.node.clone()?, it.reason.clone()))));
            }
            if index.current == 0 || !(prepared.reverts_on_failure() || prepared.is_refused()) {
                index.current = number;
            }
        })
    }

    /// An unchanged file gets the safe defaults after an upgrade. Its version keeps the former ones until the rollout has ended.
    fn with_former_defaults(&self, target: &Target) -> Option<Bundle> {
        let number = target.version.number;
        let stored = (number == self.history.index.current).then(|| self.history.bundle(number))?.ok()?;
        let Bundle { kept_defaults, has_private_files, .. } = stored;
        let mut lasting = kept_defaults.clone();
        if let Some(values) = &mut lasting {
            FormerDefaults::end_with_version(values);
        }
        let differs = lasting != kept_defaults || has_private_files != target.bundle.has_private_files;
        differs.then(|| Bundle { kept_defaults, has_private_files, ..target.bundle.clone() })
    }

    /// Records which version the cluster and its nodes have after the engine's run. The caller still holds the lease.
    pub(crate) fn after_nodes(
        &self,
        outcome: &Outcome,
        records: &[NodeRecord],
        is_refused: bool,
    ) -> Result<(), Failure> {
        let Some(target) = &self.target else { return record_repair(&self.history, outcome) };
        if outcome.exit == Exit::Interrupted {
            return Ok(());
        }
        let number = target.version.number;
        let done = finished_nodes(outcome);

        let is_applied = outcome.rollout.is_none() && !is_refused;
        let change = |index: &mut Index| {
            if is_applied {
                index.current = number;
            }
            let mut earlier = std::mem::take(&mut index.nodes);
            for record in records {
                let Some(mut node) = earlier.remove(&record.name) else { continue };
                let has_changed = node.document_hash != record.document_hash;
                let has_version = match &outcome.rollout {
                    Some(rollout) if rollout.not_restored.contains_key(&record.name) => true,
                    // Its list of peers may have changed.
                    Some(rollout) if rollout.unchanged.contains(&record.name) => false,
                    Some(rollout) => has_changed && !rollout.restored.contains(&record.name),
                    None => has_changed || done.contains(&record.name),
                };
                if has_version {
                    node.number = number;
                }
                node.is_irreversible |= outcome.rollout.iter().any(|it| it.not_restored.contains_key(&record.name));
                if node.number != index.current {
                    let node = NodeVersion { document_hash: record.document_hash.clone(), next: None, ..node };
                    index.nodes.insert(record.name.clone(), node);
                }
            }
        };
        if is_applied && self.with_former_defaults(target).is_some() {
            return self.history.add(&target.bundle, change);
        }
        self.history.update(change).map(drop)
    }

    /// The result for the nodes. One that was off catches up later, and says nothing about the version.
    pub(crate) fn result_of(outcome: &Outcome, missed: &Backlog) -> VersionResult {
        let was_silent = |node: &NodeOutcome| missed.get(&node.name).is_some_and(|missed| missed.was_silent);
        let is_acceptable = |node: &NodeOutcome| is_finished(node) || was_silent(node);
        let has_succeeded = outcome.exit == Exit::Done
            || outcome.exit == Exit::Partly && outcome.leftovers.is_empty() && outcome.nodes.iter().all(is_acceptable);
        match &outcome.rollout {
            Some(rollout) if rollout.not_restored.is_empty() => VersionResult::Reverted,
            Some(_) => VersionResult::Stopped,
            None if outcome.exit == Exit::Interrupted => VersionResult::Unfinished,
            None if !has_succeeded => VersionResult::Failed,
            None if outcome.untouched > 0 => VersionResult::Partial,
            None => VersionResult::Succeeded,
        }
    }

    pub(crate) fn end(&self, result: VersionResult) -> Result<Option<AppliedVersion>, Failure> {
        let Some(target) = &self.target else { return Ok(None) };
        let number = target.version.number;
        let index = self.history.update(|index| {
            if let Some(version) = index.versions.iter_mut().find(|version| version.number == number) {
                version.set_result(result);
            }
            if result == VersionResult::Succeeded {
                index.applied_by.clone_from(&target.version.program);
            }
        })?;
        Ok(Some(AppliedVersion { number, result, current: index.current }))
    }

    /// Adds to the result of each restored node which version it has again. `records` are those before the run.
    pub(crate) fn name_restored(&self, outcome: &mut Outcome, records: &[NodeRecord]) {
        let Some(rollout) = &outcome.rollout else { return };
        let target = self.target.as_ref().map(|target| target.version.number);
        for node in outcome.nodes.iter_mut().filter(|node| rollout.restored.contains(&node.name)) {
            let record = records.iter().find(|record| record.name == node.name);
            let restored = match record.map(|record| self.history.index.version_of(record)) {
                Some(number) if number > 0 && target.is_some_and(|target| target != number) => {
                    format!("version {number}")
                }
                _ => "its former configuration".to_owned(),
            };
            let failure = if node.phase == Phase::Failed { format!("{}; ", node.reason) } else { String::new() };
            let health = if rollout.still_failing.contains(&node.name) { "fails as before" } else { "healthy" };
            node.reason = format!("{failure}{restored} is restored, and {health}");
        }
    }
}

/// Makes the file with which a cluster was adopted its current version. Nobody knows whether the nodes have it.
pub(crate) fn record_adopted(compiled: &Compiled, opened: &Opened, context: &Context) -> Result<(), Failure> {
    let history = History::of(&opened.name, context)?;
    let target = Target::new(&history, compiled, context)?;
    history.add(&target.bundle, |index| {
        target.add_to(index, VersionResult::Unknown);
        index.current = target.version.number;
        index.nodes.clear();
    })
}

/// Notes the nodes that a run with the current version has brought to it.
pub(crate) fn record_repair(history: &History, outcome: &Outcome) -> Result<(), Failure> {
    if history.index.nodes.is_empty() {
        return Ok(());
    }
    let done = finished_nodes(outcome);
    history.update(|index| index.nodes.retain(|node, _| !done.contains(node))).map(drop)
}

/// Stored files are read before the lease is taken, so another run may have come in between.
pub(crate) fn require_current(history: &History, number: u64) -> Result<(), Failure> {
    let Some(current) = history.index.get(history.index.current).filter(|it| it.number != number) else {
        return Ok(());
    };
    let message = format!("{} was applied in the meantime, so nothing was done", current.title());
    Err(Failure::new(message, "run the command again", ExitStatus::FAILED).because(ErrorCode::PlanChanged))
}

fn finished_nodes(outcome: &Outcome) -> BTreeSet<&NodeName> {
    outcome.nodes.iter().filter(|node| is_finished(node)).map(|node| &node.name).collect()
}

/// A node that a run has skipped is ready too, but has a reason.
fn is_finished(node: &NodeOutcome) -> bool {
    matches!(node.phase, Phase::Ready | Phase::Draining) && node.reason.is_empty()
}
