//! Decides which nodes of a plan get an edit, and in which order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use muster_api::ConfigPhase;
use muster_cloudinit::edit::NodeEdit;
use muster_cloudinit::{Execution, Step, Withheld};
use muster_plan::{Action, GroupRollout, Verb, levels};
use muster_spec::RolloutSpec;
use muster_store::NodeRecord;
use muster_types::{DataKind, GroupName, NodeName, Phase, Redacted};

use super::peers::recorded_members;
use super::state::{Degraded, Former, GroupRules, GuardedChange, Revocation, Role, Rollout};
use super::{notices, vpn};
use crate::compile::{Compiled, DesiredNode, Members, NodeValues, Rendered};
use crate::inspect::facts::{Reports, agents};
use crate::inspect::health_checks::{CheckInputs, FOR_DECISIONS, diagnose, should_pass};
use crate::inspect::held_data::resuming_groups;
use crate::inspect::protection::{is_protected, left_data};
use crate::planning::change_rules::revert_script;
use crate::planning::recorded_nodes;
use crate::resources::reverted_ports::{edited_ways_in, provider_settings};
use crate::run::access::differs;
use crate::{DesiredState as _, Engine, Prepared};

/// The files between which a rollout moves.
#[derive(Clone, Copy)]
pub struct RolloutFiles<'a> {
    pub new: &'a Compiled,
    /// The last good file with its secrets. It is needed only if [`Prepared::may_roll_out`].
    pub former: Option<&'a Arc<Compiled>>,
    /// Whether the new file may give access that an edit has ended before it was taken back.
    pub restores_access: bool,
}

struct Planner<'a> {
    engine: &'a Engine,
    files: RolloutFiles<'a>,
    prepared: &'a Prepared,
    desired: BTreeMap<&'a NodeName, &'a DesiredNode>,
    /// The members as the last run has left them.
    members: Members,
}

impl Prepared {
    /// Whether the plan changes an existing node that could take part in a rollout.
    pub fn may_roll_out(&self, file: &Compiled) -> bool {
        let guarded =
            self.desired.iter().filter(|node| settings(file, &node.group).is_on || !node.recipes.access.is_empty());
        let groups: BTreeSet<&GroupName> = guarded.map(|node| &node.group).collect();
        self.actions().iter().any(|action| changes_existing(action) && groups.contains(&action.group))
    }

    /// Whether a failure would stop a rollout.
    pub fn reverts_on_failure(&self) -> bool {
        !self.rollout.groups.is_empty()
    }

    /// The nodes of the rollout that would keep the edit after a failure.
    pub fn irreversible_nodes(&self) -> BTreeSet<NodeName> {
        self.rollout.edits.iter().filter(|(_, edit)| edit.obstacle.is_some()).map(|(node, _)| node.clone()).collect()
    }
}

impl Engine {
    /// Adds the rollouts to the plan for a file. Read-only.
    pub async fn plan_rollouts(&self, files: RolloutFiles<'_>, mut prepared: Prepared) -> Prepared {
        let mut rollout = Rollout::default();
        if prepared.may_roll_out(files.new) {
            rollout = Planner::new(self, files, &prepared).plan().await;
        }
        let is_unfinished = prepared.observation.records.values().any(|record| record.trial.is_some());
        rollout.is_final = !rollout.edits.is_empty() || is_unfinished;
        rollout.has_worked = files.new.has_worked;
        rollout.restores_access = files.restores_access;
        if let Some(former) = files.former.filter(|_| !rollout.groups.is_empty()) {
            let lasting = edited_ways_in(former, files.new).into_iter();
            prepared.warnings.extend(lasting.map(|text| format!("after a revert, {text}")));
        }

        let prepared = super::excluded::with_questions(self, prepared);
        let asking = prepared.desired.iter().filter(|node| settings(files.new, &node.group).is_on);
        let asking = asking.map(|node| node.name.clone()).collect();
        Prepared { plan: prepared.plan.with_rollouts(rollout.groups.clone()), rollout: Box::new(rollout), ..prepared }
            .with_safeguards(&self.config.policy)
            .with_notices(&asking)
    }
}

pub(crate) fn settings(file: &Compiled, group: &GroupName) -> RolloutSpec {
    file.spec.group(group).and_then(|group| group.rollout).unwrap_or(RolloutSpec::new(true))
}

fn changes_existing(action: &Action) -> bool {
    matches!(action.verb, Verb::Configure | Verb::Start | Verb::Replace) && !action.follows
}

/// Whether a command, reload, unit or installation is due, new, changed or gone.
fn runs_programs(edit: &NodeEdit, planned: &[String]) -> bool {
    let planned: BTreeSet<&str> = planned.iter().map(String::as_str).collect();
    let due = edit.next.steps.iter().filter(|step| edit.is_changed(step) || planned.contains(step.id.as_str()));
    due.chain(edit.gone_steps()).any(|step| step.execution() != Execution::Brief)
}

fn is_pending(record: &NodeRecord) -> bool {
    record.trial.as_ref().is_some_and(|trial| trial.is_pending)
}

impl<'a> Planner<'a> {
    fn new(engine: &'a Engine, files: RolloutFiles<'a>, prepared: &'a Prepared) -> Self {
        Self {
            engine,
            files,
            prepared,
            desired: prepared.desired.iter().map(|node| (&node.name, node)).collect(),
            members: recorded_members(&prepared.observation.records),
        }
    }

    async fn plan(&self) -> Rollout {
        let mut rollout = Rollout { former: self.former(), order: self.order(), ..Rollout::default() };
        let failing = self.failing_before(&rollout.former).await;
        let resuming = resuming_groups(&self.prepared.desired, &self.prepared.observation, &self.prepared.plan);

        for action in self.prepared.actions() {
            let name = &action.node;
            let (Some(node), Some(record)) = (self.desired.get(name), self.prepared.observation.records.get(name))
            else {
                continue;
            };
            let is_resumed = is_pending(record) && (changes_existing(action) || action.verb == Verb::Create);
            let has_failing_new_checks = !action.failing.is_empty() && !failing.contains(name);
            // The settings of the gossip are not in the document.
            let has_new_place = rollout.former.get(name).is_some_and(|former| former.place.is_some());
            let is_edited = || has_failing_new_checks || has_new_place || self.is_edited(action, record);
            if !(is_resumed || changes_existing(action) && is_edited()) {
                continue;
            }

            let role = match self.role(action, record, failing.contains(name)) {
                Role::Batched if resuming.contains(&action.group) => Role::Together,
                role => role,
            };
            match self.guarded_change(node, record, role, &action.steps) {
                Some(edit) => drop(rollout.edits.insert(name.clone(), edit)),
                None => drop(rollout.unguarded.insert(name.clone())),
            }
        }

        for (node, degraded) in Box::pin(self.degraded(&rollout, &failing)).await {
            rollout.edits.entry(node).and_modify(|edit| edit.degraded = degraded);
        }
        self.batch_failing_groups(&mut rollout);
        let is_proof = |action: &&Action| action.verb == Verb::Keep && self.engine.selects(&action.node);
        rollout.proven = self.prepared.actions().iter().filter(is_proof).map(|action| action.group.clone()).collect();
        rollout.groups = rollout.order.iter().map(|rules| self.batches(rules, &rollout.edits)).collect();
        rollout.groups.retain(|planned| !planned.batches.is_empty());
        if let Some(file) = self.files.former {
            rollout.followers = self.followers(file, &rollout);
            rollout.edited_with_vpn = self.edited_with_vpn(file, &failing);
            rollout.former_file = Some(Arc::clone(file));
        }
        rollout
    }

    fn followers(&self, former: &Compiled, rollout: &Rollout) -> BTreeSet<NodeName> {
        if !self.prepared.actions().iter().any(|action| matches!(action.verb, Verb::Create | Verb::Replace)) {
            return BTreeSet::new();
        }
        let has_former_file = |record: &&NodeRecord| {
            rollout.is_decisive(&record.name)
                && record.phase == Phase::Ready
                && record.trial.is_none()
                && former
                    .render(&record.name, &self.members)
                    .is_ok_and(|it| Some(it.document.hash()) == record.document_hash.as_deref())
        };
        self.prepared.observation.records.values().filter(has_former_file).map(|it| it.name.clone()).collect()
    }

    /// A rollback cannot be split, so it only asks.
    fn edited_with_vpn(&self, former: &Compiled, failing: &BTreeSet<NodeName>) -> Vec<NodeName> {
        let new = self.files.new;
        if new.is_rollback || former.vpn() == new.vpn() {
            return Vec::new();
        }

        let observation = &self.prepared.observation;
        let mut nodes = Vec::new();
        for action in self.prepared.actions().iter().filter(|it| !it.extra && settings(new, &it.group).is_on) {
            let name = &action.node;
            if changes_existing(action)
                && self.prepared.vpn.moves(observation, name)
                && self.role(action, &observation.records[name], failing.contains(name)) != Role::Repair
                && let [Ok(before), Ok(after)] = [former, new].map(|file| file.render(name, &self.members))
                && vpn::has_other_edits(self.desired[name], &before, &after)
            {
                nodes.push(name.clone());
            }
        }
        nodes
    }

    fn batches(&self, rules: &GroupRules, edits: &BTreeMap<NodeName, GuardedChange>) -> GroupRollout {
        let mut first = Vec::new();
        let mut working = Vec::new();
        let mut degraded = Vec::new();
        for node in self.prepared.desired.iter().filter(|node| node.group == rules.group) {
            let Some(edit) = edits.get(&node.name) else { continue };
            let list = match edit.role {
                Role::Pending | Role::Together => &mut first,
                Role::Batched => &mut working,
                Role::Repair if edit.degraded.is_none() => continue,
                // The members of a quorum may become healthy only together.
                Role::Repair if rules.is_one_at_a_time || self.partners(&node.name).is_some() => &mut first,
                Role::Repair => &mut degraded,
            };
            list.push(node.name.clone());
        }
        GroupRollout::new(rules.group.clone(), first, &[working, degraded].concat(), rules.batch_max)
    }

    /// If no working node of a group would get the edit first, the failing ones get it in batches.
    fn batch_failing_groups(&self, rollout: &mut Rollout) {
        let batched = rollout.edits.iter().filter(|(_, edit)| edit.role != Role::Repair || edit.degraded.is_some());
        let guarded: BTreeSet<&GroupName> = batched.map(|(node, _)| &self.desired[node].group).collect();
        for action in self.prepared.actions().iter().filter(|action| action.verb == Verb::Configure) {
            if !guarded.contains(&action.group)
                && settings(self.files.new, &action.group).is_on
                && self.prepared.replies.get(&action.node).is_some_and(Result::is_ok)
                && let Some(edit) = rollout.edits.get_mut(&action.node)
            {
                edit.degraded = Some(Degraded::default());
            }
        }
    }

    /// Asks the failing nodes which of their checks still pass.
    async fn degraded(&self, rollout: &Rollout, failing: &BTreeSet<NodeName>) -> Vec<(NodeName, Option<Degraded>)> {
        let Prepared { observation, replies, .. } = self.prepared;
        let config = &self.engine.config;
        let mut work = Vec::new();
        for action in self.prepared.actions() {
            let node = &action.node;
            if action.verb == Verb::Configure
                && rollout.role(node) == Some(Role::Repair)
                && settings(self.files.new, &action.group).is_on
                && should_pass(node, Reports { observation, replies })
                && let Some(former) = rollout.former.get(node)
                && let Some(planned) = self.prepared.edits.of(node)
            {
                let examined = Degraded::examine(
                    config,
                    &observation.records[node],
                    failing.contains(node),
                    &former.checks,
                    planned.rendered.checks.clone(),
                );
                work.push(async move { (node.clone(), examined.await) });
            }
        }
        stream::iter(work).buffer_unordered(config.limits.agents_max).collect().await
    }

    fn order(&self) -> Vec<GroupRules> {
        let nodes = &self.prepared.desired;
        let needs = nodes.iter().map(|node| (&node.group, node.needs.iter().collect())).collect();
        let rules = |level: usize, group: &GroupName| {
            let own: Vec<&DesiredNode> = nodes.iter().filter(|node| node.group == *group).collect();
            let is_one_at_a_time = own.iter().any(|node| node.recipes.one_at_a_time);
            let settings = settings(self.files.new, group);
            let by_file = if is_one_at_a_time { 1 } else { settings.batch_max.unwrap_or(own.len() / 2).max(1) };
            let batch_max = self.engine.config.policy.batch.map_or(by_file, |batch| by_file.min(batch.of(nodes.len())));
            GroupRules {
                group: group.clone(),
                level,
                batch_max,
                is_one_at_a_time,
                confirm_within: settings.confirm_within,
            }
        };

        let mut order = Vec::new();
        for (level, groups) in levels(&needs).into_iter().enumerate() {
            order.extend(groups.into_iter().map(|group| rules(level, group)));
        }
        order
    }

    /// Where the former file cannot be read, or lacks a node, the new one stands in for it.
    fn former(&self) -> BTreeMap<NodeName, Former> {
        let mut all = BTreeMap::new();
        for file in self.files.former.map(Arc::as_ref).into_iter().chain([self.files.new]) {
            for node in recorded_nodes(file, &self.prepared.observation) {
                let Some(new) = self.desired.get(&node.name).filter(|_| !all.contains_key(&node.name)) else {
                    continue;
                };
                let Ok(Rendered { mut checks, outside, .. }) = file.render(&node.name, &self.members) else { continue };
                self.files.new.leave_out_excused(&node.name, &mut checks);
                let access_programs = node.recipes.access.iter().map(|access| access.program.clone()).collect();
                let provider_settings = provider_settings(file, &node);
                let certificates = self.prepared.observation.records.get(&node.name).and_then(|record| {
                    file.certificates(&node.name, &record.addresses, NodeValues::of(record.values.clone()).addresses)
                        .ok()
                });
                let place = (node.place != new.place).then_some(node.place);
                all.insert(
                    node.name,
                    Former { checks, outside, access_programs, certificates, place, provider_settings },
                );
            }
        }
        all
    }

    /// The plan has run the new checks, which may fail only because they ask for what the edit adds.
    async fn failing_before(&self, former: &BTreeMap<NodeName, Former>) -> BTreeSet<NodeName> {
        let Prepared { observation, replies, .. } = self.prepared;
        let has_same_checks = |node: &&NodeName| {
            let both = former.get(*node).zip(self.files.new.render(node, &self.members).ok());
            both.is_some_and(|(former, new)| former.checks == new.checks && former.outside == new.outside)
        };
        let failing = self.prepared.facts.iter().filter(|(_, facts)| !facts.failing.is_empty()).map(|(node, _)| node);
        let (certain, doubtful): (Vec<&NodeName>, Vec<&NodeName>) = failing.partition(has_same_checks);
        let Some(file) = self.files.former else { return BTreeSet::new() };

        let config = &self.engine.config;
        let agents = agents(config, observation);
        let reports = Reports { observation, replies };
        let inputs = CheckInputs { desired_state: file.as_ref(), members: &self.members, reports, agents: &agents };
        let found = diagnose(config, &inputs, &doubtful, FOR_DECISIONS).await;
        found.into_keys().chain(certain.into_iter().cloned()).collect()
    }

    /// False for a repair of drift, and if only the node's peers have changed.
    fn is_edited(&self, action: &Action, record: &NodeRecord) -> bool {
        let Some(hash) = &record.document_hash else { return false };
        if action.verb == Verb::Replace {
            return !self.engine.config.policy.replace.contains(&action.node);
        }
        if self.has_unrecorded_document(record) {
            return true;
        }
        let has_document =
            |members| self.files.new.render(&action.node, members).is_ok_and(|new| new.document.hash() == hash);
        !has_document(&self.members) && !has_document(&self.prepared.known.members)
    }

    /// After an unfinished rollout, the record may show the former document while the node has the edit.
    fn has_unrecorded_document(&self, record: &NodeRecord) -> bool {
        let config = self.prepared.replies.get(&record.name).and_then(|reply| reply.as_ref().ok()?.config.as_ref());
        record.trial.is_some() && config.is_some_and(|config| Some(&config.hash) != record.document_hash.as_ref())
    }

    fn role(&self, action: &Action, record: &NodeRecord, is_failing: bool) -> Role {
        let config = self.prepared.replies.get(&action.node).and_then(|reply| reply.as_ref().ok()?.config.as_ref());
        let works = !is_failing
            && record.phase != Phase::Failed
            && config.is_some_and(|config| config.phase != ConfigPhase::Failed);
        // Stopped nodes start together, since their checks may need each other.
        let is_stopped = action.verb == Verb::Start && record.phase == Phase::Stopped;
        if is_pending(record) || is_stopped && settings(self.files.new, &action.group).is_on {
            Role::Pending
        } else if works {
            Role::Batched
        } else {
            Role::Repair
        }
    }

    /// `None` if the node changes without a rollout.
    fn guarded_change(
        &self,
        node: &DesiredNode,
        record: &NodeRecord,
        role: Role,
        steps: &[String],
    ) -> Option<GuardedChange> {
        // A node that cannot be rendered yet may get any edit.
        let planned = self.prepared.edits.of(&node.name);
        let edit = planned.map(|planned| &*planned.from_record);

        let settings = settings(self.files.new, &node.group);
        // Nodes enter and leave a VPN together, and their former documents have addresses that no longer exist.
        let moves = self.prepared.vpn.moves(&self.prepared.observation, &node.name);
        let may_lock_out = edit.map_or(!node.recipes.access.is_empty(), |edit| differs(&node.recipes.access, edit));
        if moves || !(settings.is_on || may_lock_out) {
            return None;
        }

        // Members of a quorum, and settings that can lock the owner out, still go to one node first.
        let may_join = role != Role::Repair && !node.recipes.one_at_a_time && !may_lock_out;
        let role = if may_join && self.partners(&node.name).is_some() { Role::Together } else { role };

        let mut notices = edit.map(notices::of_access).unwrap_or_default();
        if let Some(planned) = planned.filter(|_| is_protected(record, node)) {
            notices.extend(notices::of_commands(&planned.from_record, &planned.rendered.origins));
        }
        let is_watched = settings.is_on && edit.is_none_or(|edit| runs_programs(edit, steps));
        Some(GuardedChange {
            role,
            confirm_within: settings.confirm_within,
            watch: is_watched.then(|| settings.watch.unwrap_or(self.engine.config.limits.watch)),
            obstacle: self.irreversible(&node.name).or_else(|| Self::obstacle(node, record)),
            check: planned.and_then(|planned| revert_script(record, planned)),
            revocation: edit.and_then(|edit| self.revocation(record, edit)),
            degraded: None,
            notices,
        })
    }

    /// `None` if the edit is known to end no access.
    fn revocation(&self, record: &NodeRecord, edit: &NodeEdit) -> Option<Revocation> {
        // An earlier revert may have left a replacement of ended access, which the record does not show.
        let drifted = self.prepared.replies.get(&record.name).into_iter().flatten().flat_map(|status| &status.drifted);
        let drifted: BTreeSet<&str> = drifted.map(String::as_str).collect();
        let is_unrecorded = self.has_unrecorded_document(record);
        let uncertain = edit.applied_steps().iter().filter(|step| is_unrecorded || drifted.contains(step.id.as_str()));
        let uncertain: Vec<Step> = uncertain.cloned().collect();
        let may_have_more = edit.has_unknown_past() || Withheld::between(&uncertain, &[], true).needs_steps();

        (is_unrecorded || may_have_more || edit.reverted().is_some()).then(|| Revocation {
            document: Redacted::new(edit.next.text().to_owned()),
            hash: edit.next.hash().to_owned(),
            needs_steps: edit.access.ended.needs_steps() || may_have_more,
        })
    }

    /// The nodes that change together with this one, including itself.
    fn partners(&self, node: &NodeName) -> Option<&BTreeSet<NodeName>> {
        self.prepared.together.iter().map(|set| &set.nodes).find(|nodes| nodes.contains(node))
    }

    fn irreversible(&self, node: &NodeName) -> Option<String> {
        if let Some(reason) = self.prepared.irreversible(node) {
            return Some(format!("its change cannot be reverted: {reason}"));
        }
        let other = self.partners(node)?.iter().find(|other| self.prepared.irreversible(other).is_some())?;
        Some(format!("it changes together with {other}, whose change cannot be reverted"))
    }

    fn obstacle(node: &DesiredNode, record: &NodeRecord) -> Option<String> {
        let is_replicated = |key: &String| record.data.claims[key].kind == DataKind::Replicated;
        let left = left_data(record, node).into_iter().find(is_replicated)?;
        Some(format!("the copies of {left} may differ by now, and the former recipe would overwrite all but one"))
    }
}
