//! Confirms a change over a new connection, since a firewall lets an open one pass.

use std::time::Duration;

use muster_api::{HAS_LOST_SUDO, TrialOrder, TrialStage};
use muster_provider::Login;
use muster_stdx::{Backoff, chain};
use muster_types::{MachineId, Phase};
use tokio::time::{Instant, timeout};

use crate::agents::script::{NodeScript, Output, ScriptError};
use crate::node::context::NodeRun;
use crate::node::trial::{agent_of, confirm_within};
use crate::run::Run;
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
    Refused(String),
    TooLate,
}

/// Ends the node's trial. After a failure, that is still open, or the node has reverted by itself.
pub(crate) async fn confirm_trial(node: &mut NodeRun<'_>, needs_login: bool) -> Result<(), Stop> {
    let config = node.run.config;
    let reboots = node.action.steps.iter().any(|step| step == "power_state");
    let machine = node.record.machine.as_ref().filter(|_| reboots);
    let boot = machine.map_or(Duration::ZERO, |machine| config.providers.of(machine).properties().boot_timeout);

    let limit = confirm_within(node) + config.limits.reach + boot;
    confirm(node, Subject::Configuration { needs_login }, limit).await?;
    node.trial.send_replace(None);
    Ok(())
}

pub(crate) async fn confirm(node: &mut NodeRun<'_>, subject: Subject<'_>, limit: Duration) -> Result<(), Stop> {
    let (what, step) = match subject {
        Subject::Configuration { .. } => ("its configuration", "confirmation"),
        Subject::Access(_) => ("its settings for access", "access"),
    };
    node.enter(Phase::Checking, &format!("a new connection, which confirms {what}")).await;

    let agent = agent_of(node)?;
    let mut backoff = Backoff::from_millis(250, 2000).until(Instant::now() + limit);
    let mut refusals = 0;
    let cause = loop {
        let cause = match attempt(node, agent, subject).await {
            Ok(()) => return Ok(()),
            Err(Miss::TooLate) => break "it could not be reached until its time was over".to_owned(),
            Err(Miss::Silent(cause)) => cause,
            Err(Miss::Refused(cause)) => {
                refusals += 1;
                cause
            }
        };
        if refusals == REFUSALS_MAX || !backoff.wait().await {
            break cause;
        }
    };

    let reason = format!("no new connection could confirm {what}: {cause}");
    let hint =
        "correct the settings of its firewall, its network, sshd or sudo in the file, then run `muster up` again";
    Err(Fault { step: Some(step.to_owned()), ..Fault::new(reason, hint) }.into())
}

/// Logs in anew, and becomes root. Succeeds at once if the provider needs no log-in.
pub(crate) async fn log_in(node: &NodeRun<'_>) -> Result<(), String> {
    let login = log_in_to(node.run, node.record.machine.as_ref()).await?;
    if login == Login::Complete || !node.is_on_trial() {
        return Ok(());
    }

    let link = node.link().map_err(|_| "it has no address")?;
    let answer = timeout(ANSWER_LIMIT, link.ask(&HAS_LOST_SUDO, &())).await.map_err(|_| "no answer")?;
    if answer.map_err(|error| error.to_string())? {
        return Err("the account may no longer use `sudo`".to_owned());
    }
    Ok(())
}

pub(crate) async fn log_in_to(run: &Run<'_>, machine: Option<&MachineId>) -> Result<Login, String> {
    let Some(machine) = machine else { return Ok(Login::Complete) };
    let _slot = run.login_slots.acquire().await;
    let dialer = run.config.providers.of(machine).own_dialer();
    let result = timeout(ANSWER_LIMIT, dialer.log_in_anew(machine)).await.map_err(|_| "no answer")?;
    result.map_err(|error| chain(&error))
}

/// The log-in comes first: the confirmation fails if the change was undone meanwhile.
async fn attempt(node: &NodeRun<'_>, agent: TrialAgent<'_>, subject: Subject<'_>) -> Result<(), Miss> {
    match subject {
        Subject::Configuration { needs_login } => {
            let login = if needs_login { log_in(node).await } else { Ok(()) };
            let order = if login.is_ok() { TrialOrder::Confirm } else { TrialOrder::Extend };
            match agent.order(order).await.map_err(|error| Miss::Silent(error.to_string()))? {
                TrialStage::Open | TrialStage::Confirmed => login.map_err(Miss::Refused),
                _ => Err(Miss::TooLate),
            }
        }
        Subject::Access(program) => {
            log_in(node).await.map_err(Miss::Refused)?;
            let link = agent.config.links.node(agent.node, agent.address);
            match NodeScript::new(&format!("{program} confirm"), ANSWER_LIMIT).output(&*link).await {
                Ok(Output { code: 0, .. }) => Ok(()),
                Ok(Output { last_line, .. }) => Err(Miss::Refused(last_line)),
                Err(ScriptError::TimedOut) => Err(Miss::Silent("no answer".to_owned())),
                Err(error) => Err(Miss::Refused(error.to_string())),
            }
        }
    }
}
