//! Logs in anew: before a change, to learn what works, and after it, to require the same.

use std::io::ErrorKind;
use std::time::Duration;

use muster_api::HAS_LOST_SUDO;
use muster_provider::Login;
use muster_stdx::{Backoff, chain};
use muster_store::LoginDefect;
use muster_types::MachineId;
use tokio::time::timeout;

use crate::node::context::NodeRun;
use crate::run::Run;
use crate::run::trial_agent::ANSWER_LIMIT;

/// After failed log-ins, sshd may refuse their address for a while.
const LOGIN_PENALTY: Duration = Duration::from_secs(30);

pub(crate) struct Refusal {
    pub(crate) cause: String,
    /// False if it may end by itself, as during a reboot.
    pub(crate) is_lasting: bool,
}

impl Refusal {
    pub(crate) fn lasting(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), is_lasting: true }
    }

    fn temporary(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), is_lasting: false }
    }
}

/// Logs in without the change, and notes in the record what does not work. Fails only if the account cannot log in.
pub(crate) async fn probe(node: &mut NodeRun<'_>) -> Result<(), String> {
    let result = log_in_to(node.run, node.record.machine.as_ref()).await;
    node.record.login_defect = match &result {
        Ok(Login::Complete | Login::SudoWantsPassword) => None,
        Ok(Login::WithoutRoot(_)) => Some(LoginDefect::NoRoot),
        Err(_) => Some(LoginDefect::NoLogin),
    };
    result.map(drop).map_err(|refusal| refusal.cause)
}

/// The same after failed log-ins.
pub(crate) async fn probe_after_revert(node: &mut NodeRun<'_>) -> Result<(), String> {
    let mut backoff = Backoff::from_millis(1000, 8000).within(LOGIN_PENALTY);
    loop {
        let result = probe(node).await;
        if result.is_ok() || !backoff.wait().await {
            return result;
        }
    }
}

/// Logs in with the change, and becomes root unless that failed before. Succeeds at once if the provider needs no log-in.
pub(crate) async fn log_in(node: &NodeRun<'_>) -> Result<(), Refusal> {
    match log_in_to(node.run, node.record.machine.as_ref()).await? {
        Login::WithoutRoot(cause) if node.record.login_defect != Some(LoginDefect::NoRoot) => {
            Err(Refusal::lasting(cause))
        }
        Login::SudoWantsPassword if node.is_on_trial() => {
            if has_lost_sudo(node).await.map_err(Refusal::temporary)? {
                return Err(Refusal::lasting("the account may no longer use `sudo`"));
            }
            Ok(())
        }
        Login::Complete | Login::SudoWantsPassword | Login::WithoutRoot(_) => Ok(()),
    }
}

async fn has_lost_sudo(node: &NodeRun<'_>) -> Result<bool, String> {
    let link = node.link().map_err(|_| "it has no address")?;
    let answer = timeout(ANSWER_LIMIT, link.ask(&HAS_LOST_SUDO, &())).await.map_err(|_| "no answer")?;
    answer.map_err(|error| error.to_string())
}

pub(crate) async fn log_in_to(run: &Run<'_>, machine: Option<&MachineId>) -> Result<Login, Refusal> {
    let Some(machine) = machine else { return Ok(Login::Complete) };
    let _slot = run.login_slots.acquire().await;
    let dialer = run.config.providers.of(machine).own_dialer();
    let result =
        timeout(ANSWER_LIMIT, dialer.log_in_anew(machine)).await.map_err(|_| Refusal::temporary("no answer"))?;
    result.map_err(|error| Refusal { cause: chain(&error), is_lasting: error.kind() == ErrorKind::PermissionDenied })
}
