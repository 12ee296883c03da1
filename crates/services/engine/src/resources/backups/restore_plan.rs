//! Plans which data is restored on which nodes, and offers a restore where data is lost.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::StatusReply;
use muster_backup::shown_time;
use muster_plan::{Policy, ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{GroupName, NodeName, ResourceKind};

use super::call::status_of;
use super::losses::deleted_nodes;
use super::record::BackupRecord;
use crate::EngineError;
use crate::compile::{Coverage, DesiredNode};
use crate::inspect::held_data::{absent_data, has_survived, intact_replica, members_of, replicas};
use crate::planning::orders::{Orders, PendingRestore, Restores};
use crate::planning::prepared::Prepared;
use crate::providers::token::new_token;
use crate::resources::data::plan::LOST;
use crate::resources::resource::PlanInputs;

struct Planner<'a> {
    prepared: &'a Prepared,
    policy: &'a Policy,
    changes: &'a [ResourceChange],
    /// The replicated data that one member of its group restores for all.
    shared: BTreeSet<(GroupName, String)>,
}

pub(super) fn plan(inputs: PlanInputs<'_>, changes: &mut Vec<ResourceChange>) -> Result<Option<Orders>, EngineError> {
    let (prepared, config) = (inputs.prepared, &inputs.engine.config);
    let record = BackupRecord::read(config, inputs.desired_state.cluster())?;
    let mut planner = Planner { prepared, policy: &config.policy, changes, shared: BTreeSet::new() };
    let mut restores = BTreeMap::new();
    let (mut entries, mut ending) = (Vec::new(), BTreeSet::new());
    for node in prepared.desired.iter().filter(|node| config.policy.asks_for(&node.name)) {
        let pending = record.restores.get(&node.name);
        let restore = planner.restore_of(node, pending)?;
        entries.extend(restore.iter().flat_map(|restore| planner.entries(node, restore, pending)));
        let given_up = planner.given_up(node, restore.as_ref(), pending);
        ending.extend((restore.is_none() && !given_up.is_empty()).then(|| node.name.clone()));
        entries.extend(given_up);
        if restore.is_some() {
            require_lasting_repository(inputs, node)?;
        }
        if restore.is_some() || pending.is_some() {
            restores.insert(node.name.clone(), restore);
        }
    }

    let shared = planner.shared;
    changes.retain_mut(|change| {
        let node = prepared.desired.iter().find(|node| change.node.as_ref() == Some(&node.name));
        let Some(node) = node.filter(|_| change.reason == LOST) else { return true };
        let prefix = if change.kind == ResourceKind::Volume { Coverage::VOLUME } else { "" };
        let key = format!("{prefix}{}", change.name);
        if node.backed_up().any(|covered| *covered == key) {
            change.reason = format!("{LOST}; `muster up --restore {}` brings it back from its backup", node.name);
            change.is_restorable = true;
        }
        let is_restored = restores.get(&node.name).and_then(Option::as_ref).is_some_and(|it| it.keys.contains(&key));
        !is_restored && !shared.contains(&(node.group.clone(), key))
    });
    changes.extend(entries);
    let has_orders = !restores.is_empty() || !ending.is_empty();
    Ok(has_orders.then_some(Orders::Restores(Restores { pending: restores, ending })))
}

fn require_lasting_repository(inputs: PlanInputs<'_>, node: &DesiredNode) -> Result<(), EngineError> {
    let Some(target) = inputs.desired_state.backup_target() else { return Ok(()) };
    let is_own = target.repository(&node.group, None).place.starts_with('/');
    let holder = target.keeper().or(is_own.then_some(&node.name));
    match holder.filter(|holder| deleted_nodes(inputs).any(|deleted| deleted == *holder)) {
        None => Ok(()),
        Some(holder) => Err(EngineError::DataAtRisk {
            message: format!("the backups of {} would be deleted with the machine of {holder}", node.name),
            hint: "name another target in `to` first, and run `muster data backups run`".to_owned(),
        }),
    }
}

impl Planner<'_> {
    fn verb_of(&self, node: &NodeName) -> Verb {
        let action = self.prepared.plan.actions().iter().find(|action| action.node == *node && !action.extra);
        action.map_or(Verb::Keep, |action| action.verb)
    }

    fn is_new(&self, node: &NodeName) -> bool {
        matches!(self.verb_of(node), Verb::Create | Verb::Replace)
    }

    /// `None` for a node that gets a new machine.
    fn reply(&self, node: &NodeName) -> Option<&StatusReply> {
        self.prepared.replies.get(node).filter(|_| !self.is_new(node))?.as_ref().ok()
    }

    fn absent(&self, node: &NodeName) -> BTreeSet<String> {
        self.reply(node).map(absent_data).unwrap_or_default()
    }

    /// `None` if the node does not say.
    fn unfinished(&self, node: &NodeName) -> Option<BTreeSet<String>> {
        Some(status_of(self.reply(node)?).map(|status| status.unfinished()).unwrap_or_default())
    }

    fn restore_of(
        &mut self,
        node: &DesiredNode,
        pending: Option<&PendingRestore>,
    ) -> Result<Option<PendingRestore>, EngineError> {
        let wanted = &self.policy.backups;
        // One that was refused or interrupted before it changed anything must not surprise a later run.
        let has_begun = self.unfinished(&node.name).is_none_or(|keys| !keys.is_empty());
        let pending = pending.filter(|pending| pending.is_needed || has_begun);
        let restore = match (wanted.restore.get(&node.name), pending) {
            (Some(at), Some(pending)) if *at == pending.at && wanted.restore_data.is_empty() => pending.clone(),
            (Some(at), _) => {
                let (keys, is_gone) = self.keys_of(node, pending);
                self.require_no_replica(node, &keys)?;
                PendingRestore {
                    id: new_token().to_string(),
                    keys,
                    at: *at,
                    is_needed: is_gone || pending.is_some_and(|it| it.is_needed),
                }
            }
            (None, _) if self.policy.allow_destroy.contains(&node.name) || self.verb_of(&node.name) == Verb::Keep => {
                return Ok(None);
            }
            (None, Some(pending)) => pending.clone(),
            (None, None) => return Ok(None),
        };
        let is_shared = |key: &String| node.recipes.backups.covered.get(key) == Some(&true);
        let mut keys = restore.keys;
        keys.retain(|key| node.backed_up().any(|covered| covered == key));
        keys.retain(|key| !is_shared(key) || self.shared.insert((node.group.clone(), key.clone())));
        Ok((!keys.is_empty()).then_some(PendingRestore { keys, ..restore }))
    }

    /// A restore would take the other members back too, although the node needs only a copy from them.
    fn require_no_replica(&self, node: &DesiredNode, keys: &BTreeSet<String>) -> Result<(), EngineError> {
        let Prepared { observation, replies, .. } = self.prepared;
        let Some((record, reply)) = observation.records.get(&node.name).zip(self.reply(&node.name)) else {
            return Ok(());
        };
        let is_chosen = |key: &String| keys.contains(key) && !self.policy.backups.restore_data.contains(key);
        for problem in reply.data().into_iter().flat_map(|report| report.problems).filter(|it| is_chosen(&it.key)) {
            let key = &problem.key;
            if let Some(other) = intact_replica(record, key, members_of(record, observation), replies) {
                return Err(EngineError::DataAtRisk {
                    message: format!("{} lacks {key}, but {other} has a newer copy than any backup", node.name),
                    hint: format!("{}; to restore it all the same, add `--restore-data {key}`", problem.remedy),
                });
            }
        }
        Ok(())
    }

    /// The entries for earlier restores that do not go on. What is half restored stays so.
    fn given_up(
        &self,
        node: &DesiredNode,
        restore: Option<&PendingRestore>,
        pending: Option<&PendingRestore>,
    ) -> Vec<ResourceChange> {
        let Some(begun) = self.unfinished(&node.name) else { return Vec::new() };
        let earlier = &begun | &pending.map(|pending| pending.keys.clone()).unwrap_or_default();
        let entry = |key: &String| {
            let entry = |reason| ResourceChange::new(ResourceVerb::Remove, ResourceKind::Backup, key, reason);
            if begun.contains(key) {
                let reason =
                    format!("its restore has not finished, and is given up; `--restore {}` repeats it", node.name);
                entry(reason).destroying_data_of(&node.name)
            } else {
                entry("its restore has changed nothing, and is given up".to_owned()).on(&node.name)
            }
        };
        earlier.iter().filter(|key| restore.is_none_or(|it| !it.keys.contains(*key))).map(entry).collect()
    }

    /// The data that is named, or else that which is gone, or else all; and whether any is gone.
    fn keys_of(&self, node: &DesiredNode, pending: Option<&PendingRestore>) -> (BTreeSet<String>, bool) {
        let (named, absent) = (&self.policy.backups.restore_data, self.absent(&node.name));
        let is_new = self.is_new(&node.name);
        let is_wanted = |key: &&String| match pending {
            _ if !named.is_empty() => named.contains(*key),
            Some(pending) => pending.keys.contains(*key),
            None if is_new => !has_survived(self.changes, &node.name, key) && !self.has_replica(node, key),
            None => absent.is_empty() || absent.contains(*key),
        };
        (node.backed_up().filter(is_wanted).cloned().collect(), is_new || !absent.is_empty())
    }

    /// Whether another member still has the data, and gives the new one a copy.
    fn has_replica(&self, node: &DesiredNode, key: &str) -> bool {
        let observation = &self.prepared.observation;
        let is_replicated =
            node.recipes.data.iter().any(|it| it.key == key && it.kind == muster_types::DataKind::Replicated);
        let Some(record) = observation.records.get(&node.name).filter(|_| is_replicated) else { return false };
        let mut peers = self.prepared.desired.iter().filter(|peer| peer.group == node.group);
        replicas(key, record, &node.recipes.data, observation).iter().any(|peer| !self.is_new(&peer.name))
            || peers.any(|peer| has_survived(self.changes, &peer.name, key))
    }

    fn entries(
        &self,
        node: &DesiredNode,
        restore: &PendingRestore,
        pending: Option<&PendingRestore>,
    ) -> Vec<ResourceChange> {
        let which =
            restore.at.map_or("its latest backup".to_owned(), |at| format!("its last backup up to {}", shown_time(at)));
        let is_continued = pending.is_some_and(|pending| pending.id == restore.id);
        let mut reason = format!("it is restored from {which}");
        if is_continued {
            reason = format!("its restore from {which} continues; `--allow-destroy={}` gives that up", node.name);
        } else if !self.is_new(&node.name) {
            reason.push_str("; what is there is moved aside");
        }
        let is_due = restore.is_needed || self.unfinished(&node.name).is_some_and(|keys| !keys.is_empty());
        let risk = Risk::INTERRUPTS_WORK.only_if(!(is_continued && is_due || self.is_new(&node.name)));
        let entry = |key: &String| {
            let is_shared = node.recipes.backups.covered.get(key) == Some(&true);
            let reason = if is_shared { format!("on all of @{}, {reason}", node.group) } else { reason.clone() };
            ResourceChange::new(ResourceVerb::Update, ResourceKind::Backup, key, reason).on(&node.name)
        };
        let mut entries: Vec<_> = restore.keys.iter().map(|key| entry(key).with_risk(risk)).collect();

        // The node takes all its places as they are now.
        for key in self.absent(&node.name).difference(&restore.keys) {
            let reason = "it is absent and is not restored, so the node goes on without it";
            entries.push(
                ResourceChange::new(ResourceVerb::Remove, ResourceKind::Data, key, reason)
                    .destroying_data_of(&node.name),
            );
        }
        entries
    }
}
