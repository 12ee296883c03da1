//! Backs up all data before a run with an irreversible step, which may change the data of other nodes than its own, and the
//! data of a node before its machine goes.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_backup::Order;
use muster_plan::{Plan, ResourceChange, ResourceVerb, Verb};
use muster_types::{NodeName, Phase, ResourceKind};

use super::call::{in_run, status_of};
use crate::EngineError;
use crate::compile::Coverage;
use crate::inspect::held_data::absent_data;
use crate::planning::prepared::Prepared;
use crate::resources::orders::{Execution, Orders, Round, Stage};
use crate::resources::resource::PlanInputs;

const OVERRIDE: &str = "to go on without a backup, add `--no-backup`";
const REASON: &str = "before the steps that cannot be reverted";

type Keys = BTreeMap<NodeName, BTreeSet<String>>;

struct Backups {
    keys: Keys,
    /// A node that has data, and cannot back it up. The run stops only after it has ended access.
    obstacle: Option<(NodeName, String)>,
}

/// Such a run may wait for hours, or stop, before it reaches any node.
pub fn begins_with_backup(plan: &Plan) -> bool {
    plan.changes().iter().any(|change| change.kind == ResourceKind::Backup && change.reason == REASON)
}

pub(super) fn plan(inputs: PlanInputs<'_>, changes: &mut Vec<ResourceChange>) -> Option<Box<dyn Orders>> {
    let (prepared, policy) = (inputs.prepared, &inputs.engine.config.policy);
    if policy.backups.skips_backup {
        return None;
    }
    let is_due =
        changes.iter().any(|it| it.irreversible && !it.node.as_ref().is_some_and(|node| is_new(prepared, node)));
    let Backups { mut keys, obstacle } =
        if is_due { of_all(prepared, &policy.away) } else { Backups { keys: Keys::new(), obstacle: None } };
    for (node, leaving) in of_leaving(prepared) {
        keys.entry(node).or_default().extend(leaving);
    }
    keys.retain(|_, keys| !keys.is_empty());

    let entry = |node, key| ResourceChange::new(ResourceVerb::Add, ResourceKind::Backup, key, REASON).on(node);
    changes.extend(keys.iter().flat_map(|(node, keys)| keys.iter().map(move |key| entry(node, key))));
    changes.extend(obstacle.iter().map(|(node, key)| entry(node, key)));
    (!keys.is_empty() || obstacle.is_some()).then(|| Box::new(Backups { keys, obstacle }) as Box<dyn Orders>)
}

fn is_new(prepared: &Prepared, node: &NodeName) -> bool {
    prepared.plan.actions().iter().any(|action| action.node == *node && !action.extra && action.verb == Verb::Create)
}

/// The data that a node can back up now, each with whether it is replicated.
fn present_data(prepared: &Prepared, node: &NodeName) -> Option<BTreeMap<String, bool>> {
    let reply = prepared.replies.get(node)?.as_ref().ok()?;
    let status = status_of(reply)?;
    let gone = &absent_data(reply) | &status.unfinished();
    Some(status.covered.into_iter().filter(|(key, _)| !gone.contains(key)).collect())
}

fn of_all(prepared: &Prepared, away: &BTreeSet<NodeName>) -> Backups {
    let (mut keys, mut replicated, mut missing) = (Keys::new(), BTreeSet::new(), Vec::new());
    for node in prepared.desired.iter().filter(|it| !is_new(prepared, &it.name) && !away.contains(&it.name)) {
        let Some(record) = prepared.observation.records.get(&node.name).filter(|it| it.document_hash.is_some()) else {
            continue;
        };
        if let Some(mut data) = present_data(prepared, &node.name) {
            data.retain(|key, is_replicated| !*is_replicated || replicated.insert((&node.group, key.clone())));
            keys.insert(node.name.clone(), data.into_keys().collect());
        } else {
            let is_held = |key: &&String| record.data.claims.contains_key(*key) || key.starts_with(Coverage::VOLUME);
            missing.extend(node.backed_up().filter(is_held).map(|key| (node, key.clone())));
        }
    }
    let obstacle = missing.into_iter().find(|(node, key)| !replicated.contains(&(&node.group, key.clone())));
    Backups { keys, obstacle: obstacle.map(|(node, key)| (node.name.clone(), key)) }
}

/// The data of the nodes that work and lose their machines, unless a member that stays has a copy.
fn of_leaving(prepared: &Prepared) -> Keys {
    let actions = || prepared.plan.actions().iter().filter(|action| !action.extra);
    let (mut keys, mut replicated) = (Keys::new(), BTreeSet::new());
    for action in actions().filter(|action| action.verb.is_destructive()) {
        let mut data = present_data(prepared, &action.node).unwrap_or_default();
        data.retain(|key, is_replicated| {
            let mut staying = actions().filter(|it| it.group == action.group && !it.verb.is_destructive());
            let has_copy =
                staying.any(|it| present_data(prepared, &it.node).is_some_and(|data| data.contains_key(key)));
            !*is_replicated || !has_copy && replicated.insert((&action.group, key.clone()))
        });
        keys.insert(action.node.clone(), data.into_keys().collect());
    }
    keys
}

#[async_trait]
impl Orders for Backups {
    async fn apply(&self, stage: Stage, execution: &Execution<'_>) -> Result<(), EngineError> {
        if stage != Stage::BeforeNodes || !matches!(execution.orders.round, Round::Only | Round::Without(_)) {
            return Ok(());
        }
        if let Some((node, key)) = &self.obstacle {
            return Err(EngineError::DataAtRisk {
                message: format!(
                    "the plan has a step that cannot be reverted, and {node} cannot back up {key} before it"
                ),
                hint: format!("make sure that it answers, and set up its backups in a run of their own; {OVERRIDE}"),
            });
        }
        execution.run.hold.check()?;
        let back_up = |(node, keys): (&NodeName, &BTreeSet<String>)| {
            let (node, order) = (node.clone(), Order::Run { keys: keys.clone(), accepts: false });
            async move { in_run(execution.run, &node, Phase::Ready, &order).await.1.map_err(|fault| (node, fault)) }
        };
        // An interrupted run changes no node.
        let Some(results) = execution.token.run_until_cancelled(join_all(self.keys.iter().map(back_up))).await else {
            return Ok(());
        };
        results.into_iter().collect::<Result<(), _>>().map_err(|(node, fault)| EngineError::NodesRefuse {
            message: format!("no node got the changes, since the backup on {node} has failed: {fault}"),
            hint: format!("{}; {OVERRIDE}", fault.remedy),
        })
    }
}
