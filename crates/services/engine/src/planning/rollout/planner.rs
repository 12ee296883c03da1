//! Decides which nodes of a plan get an edit, and in which order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_api::ConfigPhase;
use muster_cloudinit::edit::NodeEdit;
use muster_cloudinit::{Execution, Step, Withheld};
use muster_plan::rollout::{GroupRules, Role};
use muster_plan::{Action, GroupRollout, Verb, levels};
use muster_store::NodeRecord;
use muster_types::{DataKind, GroupName, NodeName, Phase, Redacted};

use super::{Former, GuardedChange, Revocation, RolloutPlan, harmless, notices, vpn};
use crate::compile::{Compiled, DesiredNode, Member, Members, NodeValues, Rendered};
use crate::inspect::held_data::resuming_groups;
use crate::inspect::protection::{is_protected, left_data};
use crate::planning::change_rules::revert_script;
use crate::planning::edits::access::differs;
use crate::planning::recorded_nodes;
use crate::planning::rollout::ways_in::{edited_ways_in, provider_settings};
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

pub(super) struct Planner<'a> {
    pub(super) engine: &'a Engine,
    pub(super) files: RolloutFiles<'a>,
    pub(super) prepared: &'a Prepared,
    desired: BTreeMap<&'a NodeName, &'a DesiredNode>,
    /// The members as the last run has left them.
    pub(super) members: Members,
}

impl Prepared {
    /// Whether the plan changes an existing node that could take part in a rollout.
    pub fn may_roll_out(&self, file: &Compiled) -> bool {
        let guarded =
            self.desired.iter().filter(|node| file.rollout(&node.group).is_on || !node.recipes.access.is_empty());
        let groups: BTreeSet<&GroupName> = guarded.map(|node| &node.group).collect();
        self.actions().iter().any(|action| changes_existing(action) && groups.contains(&action.group))
    }

    /// Whether a failure would stop a rollout.
    pub fn reverts_on_failure(&self) -> bool {
        self.rollout.has_batches()
    }

    /// The nodes of the rollout that would keep the edit after a failure.
    pub fn irreversible_nodes(&self) -> BTreeSet<NodeName> {
        self.rollout.edits.iter().filter(|(_, edit)| edit.obstacle.is_some()).map(|(node, _)| node.clone()).collect()
    }
}

impl Engine {
    /// Adds the rollouts to the plan for a file. Read-only.
    pub async fn plan_rollouts(&self, files: RolloutFiles<'_>, mut prepared: Prepared) -> Prepared {
        let mut rollout = RolloutPlan::default();
        if prepared.may_roll_out(files.new) {
            rollout = Planner::new(self, files, &prepared).plan().await;
        }
        let is_unfinished = prepared.observation.records.values().any(|record| record.trial.is_some());
        rollout.is_final = !rollout.edits.is_empty() || is_unfinished;
        rollout.has_worked = files.new.has_worked;
        rollout.restores_access = files.restores_access;
        if let Some(former) = files.former.filter(|_| rollout.has_batches()) {
            let lasting = edited_ways_in(former, files.new).into_iter();
            prepared.warnings.extend(lasting.map(|text| format!("after a revert, {text}")));
        }

        let prepared = super::excluded::with_questions(self, prepared);
        let asking = prepared.desired.iter().filter(|node| files.new.rollout(&node.group).is_on);
        let asking = asking.map(|node| node.name.clone()).collect();
        let batched = rollout.groups.iter().filter(|rules| !rules.batches.is_empty());
        let shown =
            batched.map(|rules| GroupRollout { group: rules.group.clone(), batches: rules.batches.clone() }).collect();
        Prepared { plan: prepared.plan.with_rollouts(shown), rollout: Box::new(rollout), ..prepared }
            .with_other_nodes(&self.config.policy)
            .with_notices(&asking)
    }
}

/// The nodes that have joined, as they are recorded.
pub(crate) fn recorded_members(records: &BTreeMap<NodeName, NodeRecord>) -> Members {
    let member = |record: &NodeRecord| Member {
        group: record.group.clone(),
        addresses: record.addresses.clone(),
        facts: record.facts.clone(),
        values: NodeValues::of_record(record),
    };
    let joined = records.values().filter(|record| record.facts.is_some());
    Members(joined.map(|record| (record.name.clone(), member(record))).collect())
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

    async fn plan(&self) -> RolloutPlan {
        let mut rollout = RolloutPlan { former: self.former(), ..RolloutPlan::default() };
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
            let Some(mut edit) = self.guarded_change(node, record, role, &action.steps) else {
                rollout.unguarded.insert(name.clone());
                continue;
            };
            if !has_new_place {
                edit.harmless_files = self.harmless_files(action, record, &edit);
            }
            rollout.edits.insert(name.clone(), edit);
        }

        Box::pin(self.add_repair_checks(&mut rollout, &failing)).await;
        rollout.groups = self.groups(&rollout.edits);
        if let Some(file) = self.files.former {
            rollout.followers = self.followers(file, &rollout);
            rollout.edited_with_vpn = self.edited_with_vpn(file, &failing);
            rollout.former_file = Some(Arc::clone(file));
        }
        rollout
    }

    fn followers(&self, former: &Compiled, rollout: &RolloutPlan) -> BTreeSet<NodeName> {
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
        for action in self.prepared.actions().iter().filter(|it| !it.extra && new.rollout(&it.group).is_on) {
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

    /// Each group comes after those that it needs.
    fn groups(&self, edits: &BTreeMap<NodeName, GuardedChange>) -> Vec<GroupRules> {
        let nodes = &self.prepared.desired;
        let needs = nodes.iter().map(|node| (&node.group, node.needs.iter().collect())).collect();
        let kept = self.prepared.actions().iter().filter(|it| it.verb == Verb::Keep && self.engine.selects(&it.node));
        let with_new_file: BTreeSet<&GroupName> = kept.map(|action| &action.group).collect();

        let mut all = Vec::new();
        for (level, groups) in levels(&needs).into_iter().enumerate() {
            for group in groups {
                let own: Vec<&DesiredNode> = nodes.iter().filter(|node| node.group == *group).collect();
                let is_quorum = own.iter().any(|node| node.recipes.one_at_a_time);
                let by_file = self.files.new.rollout(group).batch_max.unwrap_or(own.len() / 2);
                let by_file = if is_quorum { 1 } else { by_file.max(1) };
                let batch_max = self.engine.config.policy.batch.map_or(by_file, |it| by_file.min(it.of(nodes.len())));

                let (first, others) = self.order(&own, is_quorum, edits);
                all.push(GroupRules {
                    group: group.clone(),
                    batches: GroupRollout::new(group.clone(), first, &others, batch_max).batches,
                    level,
                    batch_max,
                    is_quorum,
                    has_new_file: with_new_file.contains(group),
                });
            }
        }
        all
    }

    /// The nodes of a group that go first and at once, and the others in their order.
    fn order(
        &self,
        nodes: &[&DesiredNode],
        is_quorum: bool,
        edits: &BTreeMap<NodeName, GuardedChange>,
    ) -> (Vec<NodeName>, Vec<NodeName>) {
        let mut first = Vec::new();
        let mut working = Vec::new();
        let mut repairs = Vec::new();
        for node in nodes {
            let Some(edit) = edits.get(&node.name).filter(|edit| edit.has_batch()) else { continue };
            let list = match edit.role {
                Role::Pending | Role::Together => &mut first,
                Role::Batched => &mut working,
                // The members of a quorum may become healthy only together.
                Role::Repair if is_quorum || self.partners(&node.name).is_some() => &mut first,
                Role::Repair => &mut repairs,
            };
            list.push(node.name.clone());
        }
        (first, [working, repairs].concat())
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
        if is_pending(record) || is_stopped && self.files.new.rollout(&action.group).is_on {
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

        let settings = self.files.new.rollout(&node.group);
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
            group: node.group.clone(),
            role,
            watch: is_watched.then(|| settings.watch.unwrap_or(self.engine.config.limits.watch)),
            obstacle: self.irreversible(&node.name).or_else(|| Self::obstacle(node, record)),
            check: planned.and_then(|planned| revert_script(record, planned)),
            revocation: edit.and_then(|edit| self.revocation(record, edit)),
            repair: None,
            harmless_files: None,
            notices,
        })
    }

    /// `None` if the run may do anything else to the node, or if a revert may not take the files back.
    fn harmless_files(&self, action: &Action, record: &NodeRecord, edit: &GuardedChange) -> Option<BTreeSet<String>> {
        let node = self.desired[&action.node];
        let planned = self.prepared.edits.of(&node.name).filter(|planned| planned.is_exact)?;
        let is_plain = action.verb == Verb::Configure
            && edit.role == Role::Batched
            && action.failing.is_empty()
            && record.trial.is_none()
            && record.machine_hash == node.machine_hash
            && self.prepared.changes().is_empty()
            && !differs(&node.recipes.access, &planned.from_record);
        let is_reversible = edit.obstacle.is_none() && edit.check.is_none() && edit.revocation.is_none();
        harmless::files(&planned.from_record, &action.steps).filter(|_| is_plain && is_reversible)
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
