//! Removes a cluster, and checks that nothing of it is left.

use std::collections::BTreeMap;

use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::interrupt::Interrupt;
use muster_app::question::{Question, QuestionKind};
use muster_app::report::Report;
use muster_cluster::context::Context;
use muster_cluster::expiry::remove_expired;
use muster_cluster::open::{EngineOptions, Opened, lost_keys, orphans};
use muster_cluster::resources::expiry::pending;
use muster_cluster::run::remove::{forget, give_up, require_no_backups};
use muster_cluster::run::{self, Consent, Finished, Goal, Refusal, RemovalGoal};
use muster_engine::{Exit, Outcome, holds_data};
use muster_plan::Plan;
use muster_provider::{Machine, Tags};
use muster_store::ClusterRecord;
use muster_types::{ClusterName, MachineId, NodeName, RunId, fold};

pub struct DownRequest {
    /// By name or by file.
    pub cluster: Option<String>,
    /// Leave the changes on existing hosts.
    pub keep_files: bool,
    /// Forget what cannot be removed.
    pub give_up: bool,
    /// Also delete machines that store backups of data.
    pub deletes_backups: bool,
}

pub enum Removal {
    /// An earlier run has removed everything but the cluster's folder.
    NothingLeft(ClusterName),
    Declined,
    /// `left` says in words what remains on hosts.
    Removed {
        outcome: Outcome,
        left: &'static str,
    },
    Incomplete(Outcome),
    /// The leftovers of the outcome may remain.
    Forgotten(Outcome),
}

pub async fn down(request: DownRequest, context: &Context) -> Result<(Removal, ExitStatus), Failure> {
    let store = context.store()?;
    let (name, record) = choose(request.cluster.as_deref(), context).await?;
    let Some(found) = look(&name, record.is_some(), context).await.transpose() else {
        // The record is deleted before the keys: an earlier `down` was interrupted between the two.
        forget(context, &name)?;
        return Ok((Removal::NothingLeft(name), ExitStatus::DONE));
    };
    let found = if request.give_up { found } else { Ok(found?) };
    if let Some((opened, _)) = found.as_ref().ok().filter(|_| !request.deletes_backups) {
        require_no_backups(opened).await?;
    }
    if context.yes && context.is_implied(request.cluster.as_deref(), &name) {
        refuse_protected(&name, context).await?;
    }
    // A node that was never created has no data to lose.
    let recorded = store.nodes(&name).await?.into_iter().filter_map(|node| Some((node.name, node.machine?)));
    let mut machines: BTreeMap<NodeName, MachineId> = recorded.collect();
    if let Ok((_, listed)) = &found {
        machines.extend(listed.iter().map(|machine| (machine.name.clone(), machine.id.clone())));
    }
    let is_released = |(node, machine): &(&NodeName, &MachineId)| match &found {
        Ok((opened, _)) => opened.providers.of(machine).keeps_machines(),
        Err(_) => record.as_ref().is_some_and(|record| record.reading.hosts.contains_key(*node)),
    };
    let released = machines.iter().filter(is_released).count();
    let rest = if request.give_up { ", and forget what cannot be removed" } else { "" };
    let text = format!("Remove cluster {name}{}{rest}?", consequences(machines.len() - released, released));
    if !context.ask(&Question::new(QuestionKind::RemoveCluster, text).about([&name]))? {
        return Ok((Removal::Declined, ExitStatus::FAILED));
    }
    if let Ok((opened, listed)) = &found
        && let Some(hosts) = opened.hosts(context)
    {
        let nodes: Vec<NodeName> = listed.iter().map(|machine| machine.name.clone()).collect();
        hosts.ask_password(&[], &nodes).await?;
    }
    if let Some(ClusterRecord { reading, .. }) = &record {
        context.reporter.report(Report::OnHosts(&reading.named_hosts()));
    }
    let interrupt = context.reporter.resumable(&format!("muster down {name}"))?;
    let mut remains = Vec::new();
    let result = match found {
        Ok((opened, _)) => {
            let goal = RemovalGoal { keeps_files: request.keep_files, ..RemovalGoal::by_user(&opened) };
            Box::pin(remove_confirmed(goal, &interrupt, context)).await.map(|finished| {
                remains = finished.remains;
                finished.outcome
            })
        }
        Err(failure) => Err(failure),
    };
    let is_done = result.as_ref().is_ok_and(|outcome| outcome.exit == Exit::Done);
    if request.give_up && !is_done && interrupt.status().is_none() {
        return Ok((Removal::Forgotten(remove_local_state(&name, result, context).await?), ExitStatus::DONE));
    }
    let mut outcome = result?;
    let left = match record {
        Some(record) if record.removing && !record.reading.hosts.is_empty() => "what this or an earlier run has listed",
        _ if remains.is_empty() => "nothing",
        _ => "what is listed above",
    };
    if is_done {
        outcome.leftovers.append(&mut remains);
        pending::settle(context).await?;
    }
    let status = interrupt.status().filter(|_| !is_done).unwrap_or(ExitStatus(outcome.exit.code()));
    Ok((if is_done { Removal::Removed { outcome, left } } else { Removal::Incomplete(outcome) }, status))
}

/// What happens to so many machines, as a part of the question.
fn consequences(deleted: usize, released: usize) -> String {
    let noun = if deleted == 1 { "node" } else { "nodes" };
    let deletion = format!(" with its {deleted} {noun} and all their data");
    let release = match released {
        0 => return deletion,
        1 => ", and release 1 host, which keeps its disks".to_owned(),
        count => format!(", and release {count} hosts, which keep their disks"),
    };
    if deleted == 0 { release } else { deletion + &release }
}

/// The author of `--yes` may have meant another cluster. Existing hosts keep their disks, but lose their services and secrets.
async fn refuse_protected(name: &ClusterName, context: &Context) -> Result<(), Failure> {
    let nodes = context.store()?.nodes(name).await?;
    let protected: Vec<NodeName> = nodes.into_iter().filter(holds_data).map(|node| node.name).collect();
    if protected.is_empty() {
        return Ok(());
    }
    let message = format!("cluster {name} was not named, and has protected data on {}", fold(&protected));
    let hint = format!("if you mean that cluster, name it: `muster down {name} --yes`");
    Err(Failure::usage(message, hint).because(ErrorCode::ProtectedData))
}

/// Returns the plan of `down`, and warns if that would be refused. Changes nothing, and needs no lease.
pub async fn preview(cluster: Option<&str>, keeps_files: bool, context: &Context) -> Result<Plan, Failure> {
    let (name, record) = choose(cluster, context).await?;
    let Some((opened, _)) = look(&name, record.is_some(), context).await? else {
        return Ok(Plan::of_removal(name, String::new(), Vec::new()));
    };
    let engine = opened.engine("down", EngineOptions::default())?.engine;
    let goal = RemovalGoal { keeps_files, ..RemovalGoal::by_user(&opened) };
    let proposal = run::plan(&engine, Goal::Remove(goal), context).await?;
    let plan = proposal.plan().expect("a removal has entries").clone();

    if let Err(refused) = run::approve(proposal, &Consent::yes())
        && !matches!(refused.refusal, Refusal::NoLease)
    {
        let failure = Failure::from(refused);
        context.reporter.warning(&format!("`down` will be refused: {}", failure.message()));
        if let Failure::Error { hint, .. } = &failure {
            context.reporter.hint(hint);
        }
    }
    Ok(plan)
}

/// Selects a cluster that has a record, or of which a folder is left.
async fn choose(cluster: Option<&str>, context: &Context) -> Result<(ClusterName, Option<ClusterRecord>), Failure> {
    let store = context.store()?;
    let name = context.choose(store.as_ref(), cluster).await?;
    let record = store.cluster(&name).await?;
    if record.is_none() && !orphans::names(context).await?.contains(&name) {
        return Err(context.unknown_cluster(store.as_ref(), &name).await?);
    }
    Ok((name, record))
}

/// Opens the cluster and lists its machines; `None` if no provider has anything of it.
async fn look(
    name: &ClusterName,
    is_recorded: bool,
    context: &Context,
) -> Result<Option<(Opened, Vec<Machine>)>, Failure> {
    let opened = if is_recorded {
        Box::pin(context.open_with_current_credentials(name)).await?
    } else {
        let Some(opened) = orphans::open(context, name).await? else { return Ok(None) };
        lost_keys::refuse(&opened).await?;
        opened
    };
    let listed = opened.providers.list(&Tags::new()).await?;
    Ok(Some((opened, listed)))
}

/// The user is asked before this, because taking the lease interrupts the work of the controller and of an expiry.
async fn remove_confirmed(
    goal: RemovalGoal<'_>,
    interrupt: &Interrupt,
    context: &Context,
) -> Result<Finished, Failure> {
    let mut ready = goal.opened.engine("down", EngineOptions::default())?;
    remove_expired::take_lease(&ready.engine, &goal.opened.name, context).await?;
    let result =
        run::carry_out(&mut ready, Goal::Remove(goal), &Consent::yes(), interrupt.token.clone(), context).await;
    // `give_up` takes the lease again. If it was lost, the result says so.
    ready.engine.release().await.ok();
    result
}

async fn remove_local_state(
    name: &ClusterName,
    attempt: Result<Outcome, Failure>,
    context: &Context,
) -> Result<Outcome, Failure> {
    let mut outcome = attempt.unwrap_or_else(|failure| Outcome {
        cluster: name.clone(),
        run: RunId::new(""),
        nodes: Vec::new(),
        removed: Vec::new(),
        untouched: 0,
        leftovers: Vec::new(),
        warnings: vec![failure.message()],
        rollout: None,
        exit: Exit::Done,
        took: std::time::Duration::ZERO,
    });
    outcome.leftovers = give_up(name, context).await?;
    outcome.exit = Exit::Done;
    pending::settle(context).await?;
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_question_tells_deleted_machines_from_released_hosts() {
        assert_eq!(consequences(2, 0), " with its 2 nodes and all their data");
        assert_eq!(consequences(0, 1), ", and release 1 host, which keeps its disks");
        assert_eq!(
            consequences(2, 3),
            " with its 2 nodes and all their data, and release 3 hosts, which keep their disks"
        );
    }
}
