//! Begins, extends and ends the trial of a node's document, and ends access ahead of that document.

pub(crate) mod confirmation;
pub(crate) mod login;

use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

use muster_api::{OwnerLogin, RevokeRequest, TrialOrder, TrialStage, TrialTerms};
use muster_store::{FormerRecord, NodeRecord, TrialRecord};
use muster_types::NodeName;
use tokio::sync::watch;

use crate::EngineError;
use crate::agents::link::AgentLink;
use crate::compile::NodeValues;
use crate::inspect::foreign_data::host_of;
use crate::node::context::NodeRun;
use crate::planning::rollout::Revocation;
use crate::run::Run;
use crate::run::fault::{Fault, Stop};
use crate::run::revocation::{login_to, send};
use crate::run::trial_agent::TrialAgent;

/// How often a trial is extended within its time.
const EXTENSIONS: u32 = 4;

pub(crate) fn agent_of<'a>(node: &NodeRun<'a>) -> Result<TrialAgent<'a>, Stop> {
    Ok(TrialAgent {
        config: node.run.config,
        generation: node.run.hold.check()?,
        node: node.name(),
        address: node.address()?,
    })
}

/// How long the node waits for a new connection before it reverts.
pub(crate) fn confirm_within(node: &NodeRun<'_>) -> Duration {
    node.run.desired_state.rollout(&node.action.group).confirm_within
}

pub(crate) async fn owner_login(node: &NodeRun<'_>) -> OwnerLogin {
    login_to(node.run.config, &node.record, node.desired.and_then(host_of)).await
}

/// The terms of a trial that nothing keeps from reverting. `logs_in`: whether a log-in is going to confirm it.
pub(crate) async fn terms(node: &NodeRun<'_>, logs_in: bool) -> TrialTerms {
    let mut sudo_account = None;
    if let Some(machine) = node.record.machine.as_ref().filter(|_| logs_in) {
        let dialer = node.run.config.providers.of(machine).own_dialer();
        // The log-in needs the same settings, so it fails too, and reports the cause.
        sudo_account = dialer.sudo_account(machine).await.ok().flatten();
    }
    let access = node.desired.iter().flat_map(|desired| &desired.recipes.access);
    TrialTerms {
        confirm_within_ms: confirm_within(node).as_millis().try_into().unwrap_or(u64::MAX),
        continues: false,
        login: OwnerLogin::Unknown,
        obstacle: None,
        checks: Vec::new(),
        access_programs: access.map(|access| access.program.clone()).collect(),
        is_first: false,
        sudo_account,
    }
}

/// Uses the connection that the document is going to take. A node that has nothing to return to gets no trial.
pub(crate) async fn begin(node: &NodeRun<'_>, link: &(dyn AgentLink + 'static), terms: TrialTerms) -> Result<(), Stop> {
    let agent = agent_of(node)?;
    let order = TrialOrder::Begin(Box::new(terms));
    let stage = match agent.order_over(link, order.clone()).await {
        Ok(TrialStage::Open) => Ok(TrialStage::Open),
        _ => agent.insist(order, node.run.config.limits.reach).await,
    };
    let stage = stage.map_err(|error| {
        let hint = "check the node and its disk, then run `muster up` again";
        Fault::new(format!("it cannot save its configuration for a revert: {error}"), hint)
    })?;
    node.trial.send_replace((stage == TrialStage::Open).then_some(agent.address));
    Ok(())
}

/// Notes the trial in the node's record, so that the next run knows of it if this one is killed.
pub(crate) async fn record(node: &mut NodeRun<'_>, is_pending: bool, needs_login: bool) -> Result<(), EngineError> {
    let record = &mut node.record;
    let former = record.trial.take().and_then(|trial| trial.former).unwrap_or_else(|| FormerRecord {
        document: record.document.clone(),
        document_hash: record.document_hash.clone(),
        data: record.data.clone(),
    });
    record.trial = Some(Box::new(TrialRecord { is_pending, former: Some(former), needs_login }));
    node.save().await
}

/// Makes the record show the document from before the rollout.
pub(crate) fn reset_document(record: &mut NodeRecord) {
    if let Some(former) = record.trial.as_ref().and_then(|trial| trial.former.as_ref()) {
        record.document.clone_from(&former.document);
        record.document_hash.clone_from(&former.document_hash);
        // It may have been recorded for the edited file.
        record.values.remove(NodeValues::RAN_AS);
    }
}

/// Tells a node on trial that the owner is alive and reaches it, since checks may take longer than the trial's time.
pub(crate) async fn extend(
    run: &Run<'_>,
    node: &NodeName,
    mut trial: watch::Receiver<Option<IpAddr>>,
    confirm_within: Duration,
) -> Infallible {
    while trial.wait_for(Option::is_some).await.is_ok() {
        tokio::time::sleep(confirm_within / EXTENSIONS).await;
        let address = *trial.borrow();
        if let Some(address) = address {
            let agent = TrialAgent { config: run.config, generation: run.generation(), node, address };
            // The confirmation reports a node that is cut off.
            agent.order(TrialOrder::Extend).await.ok();
        }
    }
    std::future::pending().await
}

/// Returns why some access has not ended; `None` for a node that has not answered the plan.
pub(crate) async fn revoke(node: &NodeRun<'_>, revocation: &Revocation) -> Option<Vec<String>> {
    let run = node.run;
    let agent = agent_of(node).ok().filter(|_| run.replies.get(node.name()).is_some_and(Result::is_ok))?;

    let _slot = run.agent_slots.acquire().await;
    let request = RevokeRequest {
        generation: agent.generation,
        document: revocation.document.clone(),
        hash: revocation.hash.clone(),
        login: owner_login(node).await,
    };
    let mut problems = send(run.config, &node.record, &request).await;
    if revocation.needs_steps {
        problems.extend(agent.order(TrialOrder::Restrict).await.err().map(|error| error.to_string()));
    }
    Some(problems)
}
