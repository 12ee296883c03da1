//! Stores which nodes are away, notices their return, and shows them in the status.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use muster_api::{Condition, HealthState, StatusDocument};
use muster_app::error::Failure;
use muster_engine::ClusterHealth;
use muster_engine::compile::Compiled;
use muster_store::NodeRecord;
use muster_types::{MachineId, NodeName, Phase, ResourceKind, Timestamp};
use serde::{Deserialize, Serialize};

use crate::open::{EngineOptions, Opened};

/// Next to the keys.
const NAME: &str = "away";

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    marks: BTreeMap<NodeName, Mark>,
    /// The id of each node's last announcement of a shutdown. Its peers go on reporting it, but it counts once.
    shutdowns: BTreeMap<NodeName, String>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Mark {
    machine: MachineId,
    since: Timestamp,
    reason: Option<String>,
    /// The boot in which the node still answered when it was marked. Answers in that boot are no return.
    boot_id: Option<String>,
    /// A machine that has shut itself down is started by `up`, if its provider can.
    is_started_by_runs: bool,
}

/// The marks whose nodes still have the same machines.
async fn read(opened: &Opened) -> Result<Vec<(NodeRecord, Mark)>, Failure> {
    let Stored { mut marks, .. } = opened.pki.json(NAME)?.unwrap_or_default();
    if marks.is_empty() {
        return Ok(Vec::new());
    }
    let marked = opened.nodes().await?.into_iter().filter_map(|record| {
        let mark = marks.remove(&record.name).filter(|mark| Some(&mark.machine) == record.machine.as_ref())?;
        Some((record, mark))
    });
    Ok(marked.collect())
}

fn is_host(opened: &Opened, machine: &MachineId) -> bool {
    opened.providers.of(machine).capabilities().existing_hosts.is_some()
}

fn expect_absence(opened: &Opened, machine: &MachineId) {
    let provider = opened.providers.of(machine);
    if let Some(hosts) = provider.capabilities().existing_hosts {
        hosts.expect_absence(&provider.own_id(machine));
    }
}

/// Tells an opened cluster and its providers which nodes are away. A host that has left the `file` is to be removed.
pub(crate) async fn load(opened: &mut Opened, file: Option<&Compiled>) -> Result<(), Failure> {
    opened.away.clear();
    for (record, mark) in read(opened).await? {
        expect_absence(opened, &mark.machine);
        let is_listed = |file: &Compiled| file.hosts().iter().any(|host| host.node.as_ref() == Some(&record.name));
        if !mark.is_started_by_runs && (!is_host(opened, &mark.machine) || file.is_none_or(is_listed)) {
            opened.away.insert(record.name);
        }
    }
    Ok(())
}

/// The ids of the current boots; `None` for nodes that do not answer.
async fn boots(opened: &Opened, records: &[NodeRecord]) -> Result<Vec<Option<String>>, Failure> {
    let engine = opened.engine("node away", EngineOptions::default())?.engine;
    let asking: Vec<_> = records.iter().map(|record| engine.agent_status(record)).collect();
    Ok(join_all(asking).await.into_iter().map(|status| Some(status?.boot_id)).collect())
}

/// Ends the marks of the nodes that have returned.
pub(crate) async fn notice_returns(opened: &Opened) -> Result<(), Failure> {
    let (records, marks): (Vec<_>, Vec<_>) = read(opened).await?.into_iter().unzip();
    if records.is_empty() {
        return Ok(());
    }
    let boots = boots(opened, &records).await?;
    for ((record, mark), boot) in records.iter().zip(marks).zip(boots) {
        if boot.is_some() && boot != mark.boot_id {
            let end = |stored: &mut Stored| stored.marks.retain(|node, now| *node != record.name || *now != mark);
            // In a state that is read-only, the node stays away.
            opened.pki.update_json(NAME, end).ok();
        }
    }
    Ok(())
}

/// Marks nodes that have a machine.
pub async fn mark(opened: &Opened, records: &[NodeRecord], reason: Option<&str>) -> Result<(), Failure> {
    let boots = boots(opened, records).await?;
    let mut marks = BTreeMap::new();
    for (record, boot_id) in records.iter().zip(boots) {
        let Some(machine) = record.machine.clone() else {
            let hint = format!("leave it out with `muster up --limit '!{}'`", record.name);
            return Err(Failure::usage(format!("{} has no machine yet", record.name), hint));
        };
        let reason = reason.map(str::to_owned);
        let mark = Mark { machine, since: Timestamp::now(), reason, boot_id, is_started_by_runs: false };
        marks.insert(record.name.clone(), mark);
    }
    Ok(opened.pki.update_json(NAME, |stored: &mut Stored| stored.marks.extend(marks.clone()))?)
}

pub fn unmark(opened: &Opened, records: &[NodeRecord]) -> Result<(), Failure> {
    let is_named = |node: &NodeName| records.iter().any(|record| record.name == *node);
    Ok(opened.pki.update_json(NAME, |stored: &mut Stored| stored.marks.retain(|node, _| !is_named(node)))?)
}

/// All nodes that are away.
pub async fn nodes(opened: &Opened) -> Result<BTreeSet<NodeName>, Failure> {
    Ok(read(opened).await?.into_iter().map(|(record, _)| record.name).collect())
}

/// Marks the nodes that have shut down on request, and takes all that are away out of the reports.
pub async fn leave_out_of_healing(opened: &Opened, health: &mut ClusterHealth) -> Result<(), Failure> {
    Box::pin(notice_returns(opened)).await?;
    let records = if health.shut_down.is_empty() { Vec::new() } else { opened.nodes().await? };
    for NodeRecord { name, machine, .. } in records {
        let Some((id, machine)) = health.shut_down.get(&name).zip(machine) else { continue };
        let mark = Mark {
            is_started_by_runs: !is_host(opened, &machine),
            machine,
            since: Timestamp::now(),
            reason: Some("it was shut down on request".to_owned()),
            boot_id: None,
        };
        opened.pki.update_json(NAME, |stored: &mut Stored| {
            if stored.shutdowns.insert(name.clone(), id.clone()).as_ref() != Some(id) {
                stored.marks.insert(name.clone(), mark.clone());
            }
        })?;
    }
    for node in nodes(opened).await? {
        health.statements.remove(&node);
        health.unfinished.remove(&node);
    }
    Ok(())
}

/// The condition of each node that is away.
pub async fn conditions(opened: &Opened) -> Result<Vec<Condition>, Failure> {
    let condition = |(record, mark): (NodeRecord, Mark)| {
        let target = format!("{} -c {}", record.name, opened.name);
        let reason = mark.reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        let cause = format!("it is away since {}{reason}", mark.since.strftime("%Y-%m-%d"));
        let remedy = if mark.is_started_by_runs {
            format!("start it with `muster node start {target}`")
        } else {
            format!("this ends when it has booted and its agent answers, or with `muster node back {target}`")
        };
        Condition::new(ResourceKind::Node, record.name.as_str(), HealthState::Inactive, cause).with_remedy(remedy)
    };
    Ok(read(opened).await?.into_iter().map(condition).collect())
}

pub(crate) async fn add_conditions(opened: &Opened, status: &mut StatusDocument) -> Result<(), Failure> {
    for away in conditions(opened).await? {
        for node in status.nodes.iter_mut().filter(|node| node.name.as_str() == away.name) {
            node.reason.clone_from(&away.cause);
            if node.agent.is_none() {
                node.phase = Phase::Stopped;
            }
        }
        for condition in status.conditions.iter_mut().filter(|condition| condition.name == away.name) {
            match condition.kind {
                ResourceKind::Node => condition.clone_from(&away),
                ResourceKind::Configuration => condition.remedy.insert_str(0, "when it is back, "),
                _ => {}
            }
        }
    }
    Ok(())
}
