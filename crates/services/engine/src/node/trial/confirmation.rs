//! Confirms a change over a new connection, since a firewall lets an open one pass.

use std::time::Duration;

use muster_api::{TrialOrder, TrialStage};
use muster_stdx::Backoff;
use muster_types::Phase;
use tokio::time::Instant;

use crate::agents::script::{NodeScript, Output, ScriptError};
use crate::node::context::NodeRun;
use crate::node::trial::login::{Refusal, log_in};
use crate::node::trial::{agent_of, confirm_within};
use crate::run::fault::{Fault, Stop};
use crate::run::trial_agent::{ANSWER_LIMIT, TrialAgent};

/// A node that refuses this often has refused for good; one that is silent gets the whole time.
const REFUSALS_MAX: u32 = 5;

#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    /// The configuration that the agent has on trial.
    Configuration { needs_login: bool },
    /// The settings that this program of a recipe has brought into force.
    Access(&'a str),
}

enum Miss {
    Silent(String),
    Refused(Refusal),
    TooLate,
}

/// Ends the node's trial. After a failure, that is still open, or the node has reverted by itself.
pub(crate) async fn confirm_trial(node: &mut NodeRun<'_>, needs_login: bool, reboots: bool) -> Result<(), Stop> {
    let config = node.run.config;
    let machine = node.record.machine.as_ref().filter(|_| reboots);
    let boot = machine.map_or(Duration::ZERO, |machine| config.providers.of(machine).properties().boot_timeout);

    let limit = confirm_within(node) + config.limits.reach + boot;
    // The agent also answers while sshd stops or starts. A first document often restarts a host, or its jump host.
    let patience = match &node.record.document_hash {
        _ if reboots => limit,
        None => confirm_within(node),
        Some(_) => Duration::ZERO,
    };
    confirm(node, Subject::Configuration { needs_login }, limit, patience).await?;
    node.trial.send_replace(None);
    Ok(())
}

/// `patience`: how long refusals may go on that can end by themselves.
pub(crate) async fn confirm(
    node: &mut NodeRun<'_>,
    subject: Subject<'_>,
    limit: Duration,
    patience: Duration,
) -> Result<(), Stop> {
    let (what, step) = match subject {
        Subject::Configuration { .. } => ("its configuration", "confirmation"),
        Subject::Access(_) => ("its settings for access", "access"),
    };
    node.enter(Phase::Checking, &format!("a new connection, which confirms {what}")).await;

    let agent = agent_of(node)?;
    let mut backoff = Backoff::from_millis(250, 2000).until(Instant::now() + limit);
    let (mut refusals, mut is_lasting, mut refused_since) = (0, false, None);
    let cause = loop {
        let cause = match attempt(node, agent, subject).await {
            Ok(()) => return Ok(()),
            Err(Miss::TooLate) => break "it could not be reached until its time was over".to_owned(),
            Err(Miss::Silent(cause)) => {
                // A host that boots refuses before and after its silence.
                refused_since = None;
                cause
            }
            Err(Miss::Refused(refusal)) => {
                refusals += 1;
                is_lasting |= refusal.is_lasting;
                let is_late = refused_since.get_or_insert_with(Instant::now).elapsed() >= patience;
                if refusals >= REFUSALS_MAX && (is_lasting || is_late) {
                    break refusal.cause;
                }
                refusal.cause
            }
        };
        if !backoff.wait().await {
            break cause;
        }
    };

    let reason = format!("no new connection could confirm {what}: {cause}");
    let hint =
        "correct the settings of its firewall, its network, sshd or sudo in the file, then run `muster up` again";
    Err(Fault { step: Some(step.to_owned()), ..Fault::new(reason, hint) }.into())
}

/// The log-in comes first: the confirmation fails if the change was undone meanwhile.
async fn attempt(node: &NodeRun<'_>, agent: TrialAgent<'_>, subject: Subject<'_>) -> Result<(), Miss> {
    match subject {
        Subject::Configuration { needs_login } => {
            let login = if needs_login { log_in(node).await } else { Ok(()) };
            let order = if login.is_ok() { TrialOrder::Confirm } else { TrialOrder::Extend };
            match agent.order(order).await.map_err(|error| Miss::Silent(error.to_string()))? {
                TrialStage::Open | TrialStage::Confirmed => login.map_err(Miss::Refused),
                TrialStage::Absent if !node.is_on_trial() => login.map_err(Miss::Refused),
                _ => Err(Miss::TooLate),
            }
        }
        Subject::Access(program) => {
            log_in(node).await.map_err(Miss::Refused)?;
            let link = agent.config.links.node(agent.node, agent.address);
            match NodeScript::new(&format!("{program} confirm"), ANSWER_LIMIT).output(&*link).await {
                Ok(Output { code: 0, .. }) => Ok(()),
                Ok(Output { last_line, .. }) => Err(Miss::Refused(Refusal::lasting(last_line))),
                Err(ScriptError::TimedOut) => Err(Miss::Silent("no answer".to_owned())),
                Err(error) => Err(Miss::Refused(Refusal::lasting(error.to_string()))),
            }
        }
    }
}
