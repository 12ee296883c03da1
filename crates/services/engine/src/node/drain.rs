//! Runs the hooks of recipes: drains nodes before their removal, and resumes nodes that are kept after all.

use std::collections::VecDeque;
use std::time::Duration;

use muster_api::{EventBody, StepOutcome};
use muster_provider::MachineState;
use muster_stdx::Backoff;
use muster_store::Drained;
use muster_types::{NodeName, Phase, Timestamp};
use tokio::time::Instant;

use crate::EngineError;
use crate::agents::link::RunEvent;
use crate::agents::script::{NodeScript, ScriptError};
use crate::compile::{Hook, HookKind, Members, NodeValues, RenderFault};
use crate::config::Drain;
use crate::engine::name_list::some;
use crate::node::context::NodeRun;
use crate::run::fault::{Fault, LOG_LINES_MAX, Stop};

/// Why a hook runs; it gets the name in lower case as `MUSTER_REASON`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    Join,
    Resume,
    /// An operator has asked for it.
    Drain,
    Remove,
    Replace,
    /// The machine has disappeared.
    Lost,
    Reboot,
    Update,
    Stop,
    /// All nodes are stopped.
    Shutdown,
}

/// A running hook.
struct Running<'h> {
    step: &'h str,
    hook: &'h Hook,
    limit: Duration,
    deadline: Instant,
    log: VecDeque<String>,
}

/// Runs the hooks `drain` and `leave` of a node that other nodes know. The state is recorded before and after, so that a later run can
/// continue, or resume the node.
pub(crate) async fn drain(node: &mut NodeRun<'_>, reason: Reason) -> Result<(), Stop> {
    if node.run.config.drain == Drain::Skip || !node.run.state.is_leaving(node.name()) {
        return Ok(());
    }
    if hooks_of(node, HookKind::Drain)?.is_empty() && hooks_of(node, HookKind::Leave)?.is_empty() {
        return Ok(());
    }
    node.leaving = true;
    // If the node is kept after all, it has to join again.
    node.record.values.remove(NodeValues::JOINED);
    record_leaving(node, Phase::Draining, "").await?;
    node.enter(Phase::Draining, "").await;
    for kind in [HookKind::Drain, HookKind::Leave] {
        let Err(stop) = run_hooks(node, kind, reason).await else { continue };
        if let Stop::Node(fault) = &stop {
            record_leaving(node, Phase::Draining, &fault.reason).await?;
        }
        return Err(stop);
    }
    Ok(record_leaving(node, Phase::Removing, "").await?)
}

/// Reverts the drain of a node that was about to be removed.
pub(crate) async fn resume(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    if !std::mem::take(&mut node.leaving) || node.record.drained == Some(Drained::Asked) {
        return Ok(());
    }
    // The node counts as being removed until the hook has finished.
    node.leaving = true;
    run_hooks(node, HookKind::Resume, Reason::Resume).await?;
    node.leaving = false;
    node.record.drained = None;
    Ok(())
}

/// Runs the drain hook of a node that is kept. Returns false if its recipe has none, or if draining is switched off.
pub(crate) async fn withdraw(node: &mut NodeRun<'_>, why: Drained, reason: Reason) -> Result<bool, Stop> {
    if hooks_of(node, HookKind::Drain)?.is_empty() || node.run.config.drain == Drain::Skip {
        return Ok(false);
    }
    // A drain that an operator requested is kept when the node is stopped.
    if node.record.drained != Some(Drained::Asked) {
        node.record.drained = Some(why);
    }
    node.save().await?;
    node.run.emitter.phase(node.name(), Phase::Draining, "", "").await;
    run_hooks(node, HookKind::Drain, reason).await?;
    Ok(true)
}

/// Gives a node that has just started the drains of others that it may have missed or forgotten.
pub(crate) async fn repeat_drains(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let run = node.run;
    for other in run.drained.iter().filter(|other| run.state.group_of.contains_key(**other)) {
        let hooks = run.state.with_members(|members| run.desired_state.hooks(other, HookKind::Drain, members));
        for hook in hooks.unwrap_or_default() {
            if hook.each && hook.on.contains(node.name()) {
                let command = format!("export MUSTER_REASON=drain\n{}", hook.command);
                let own = Hook { on: vec![node.name().clone()], each: false, command, ..hook };
                run_hook(node, HookKind::Drain.as_str(), &own, own.timeout).await?;
            }
        }
    }
    Ok(())
}

/// Runs the hook `left` if the node's last machine has been a member. A failure is only a warning: the machine is gone.
pub(crate) async fn run_left_hook(node: &mut NodeRun<'_>, reason: Reason) -> Result<(), Stop> {
    if node.record.facts.is_none() {
        return Ok(());
    }
    match run_hooks(node, HookKind::Left, reason).await {
        Err(Stop::Node(fault)) => node.run.emitter.warn(Some(node.name()), fault.reason).await,
        result => result?,
    }
    Ok(())
}

/// Runs hooks that `--no-drain` switches off.
pub(crate) async fn run_unless_skipped(node: &mut NodeRun<'_>, kind: HookKind, reason: Reason) -> Result<(), Stop> {
    if node.run.config.drain == Drain::Skip { Ok(()) } else { run_hooks(node, kind, reason).await }
}

pub(crate) async fn run_hooks(node: &mut NodeRun<'_>, kind: HookKind, reason: Reason) -> Result<(), Stop> {
    let is_off = matches!(reason, Reason::Remove | Reason::Replace) && has_nothing_to_end(node, kind);
    for mut hook in hooks_of(node, kind)? {
        if kind == HookKind::Left || is_off {
            hook.on.retain(|other| other != node.name());
            if hook.on.is_empty() {
                continue;
            }
        }
        hook.command = format!("export MUSTER_REASON={}\n{}", format!("{reason:?}").to_lowercase(), hook.command);
        let limit = match (kind, node.run.config.drain) {
            (HookKind::Drain, Drain::Within(limit)) => limit,
            _ => hook.timeout,
        };
        run_hook(node, kind.as_str(), &hook, limit).await?;
    }
    Ok(())
}

/// Whether the machine is stopped or lost, so that it cannot run this hook, and does not need it either.
fn has_nothing_to_end(node: &NodeRun<'_>, kind: HookKind) -> bool {
    if node.machine.as_ref().is_some_and(|machine| machine.state == MachineState::Removing) {
        return true;
    }
    let Some(machine) = node.machine.as_ref().filter(|machine| machine.state == MachineState::Stopped) else {
        return false;
    };
    // An existing host counts as stopped also if only its agent is, while its work goes on.
    let is_powered_off = node.run.config.providers.of(&machine.id).capabilities().existing_hosts.is_none();
    node.record.drained == Some(Drained::Stopped) || kind == HookKind::Drain && is_powered_off
}

async fn record_leaving(node: &mut NodeRun<'_>, phase: Phase, reason: &str) -> Result<(), EngineError> {
    node.record.phase = phase;
    node.record.reason = node.run.emitter.redactor.cleaned(reason);
    node.record.since = Timestamp::now();
    node.save().await
}

pub(crate) fn hooks_of(node: &NodeRun<'_>, kind: HookKind) -> Result<Vec<Hook>, Stop> {
    let hooks = |members: &Members| node.run.desired_state.hooks(node.name(), kind, members);
    let found = node.run.state.with_leaving(hooks).unwrap_or_else(|| node.run.state.with_members(hooks));
    found.map_err(|fault| match fault {
        RenderFault::Waiting(nodes) => {
            let message = format!("its hooks need facts of {}, which are not known yet", some(&nodes));
            Fault::new(message, "run the command again when those nodes are ready").into()
        }
        RenderFault::Bad(diagnostics) => {
            let message: Vec<&str> = diagnostics.iter().map(|d| d.message.as_str()).collect();
            let hint = diagnostics.first().map(|d| d.hint.clone()).unwrap_or_default();
            Fault::new(format!("its hooks cannot be rendered: {}", message.join("; ")), hint).into()
        }
    })
}

/// Runs the hook on the first node that answers, and repeats it if the connection breaks: hooks must allow this.
pub(crate) async fn run_hook(node: &mut NodeRun<'_>, step: &str, hook: &Hook, limit: Duration) -> Result<(), Stop> {
    let deadline = Instant::now() + limit;
    let mut running = Running { step, hook, limit, deadline, log: VecDeque::new() };
    emit_hook(node, step, StepOutcome::Running).await;
    let result = if hook.each {
        Box::pin(run_hook_everywhere(node, &mut running)).await
    } else {
        run_hook_somewhere(node, &mut running).await
    };
    emit_hook(node, step, if result.is_ok() { StepOutcome::Done } else { StepOutcome::Failed }).await;
    result
}

/// A node that was running at the start, but does not answer, gets a warning; a drained node then stays drained.
async fn run_hook_everywhere(node: &NodeRun<'_>, running: &mut Running<'_>) -> Result<(), Stop> {
    let run = node.run;
    for runner in &running.hook.on {
        run.hold.check()?;
        let Some(address) = run.state.address_of(runner) else { continue };
        let link = run.config.links.node(runner, address);
        let answers = matches!(tokio::time::timeout(run.config.limits.ask, link.status()).await, Ok(Ok(_)));
        if answers {
            match tokio::time::timeout_at(running.deadline, run_hook_on(node, &*link, running)).await {
                Ok(Ok(0)) => continue,
                Ok(Ok(code)) => return Err(running.failed(runner, code).into()),
                Err(_) => return Err(running.out_of_time(runner).into()),
                Ok(Err(_)) => {}
            }
        }
        if run.replies.contains_key(runner) {
            let message = format!("{runner} does not answer, and has missed its {} hook", running.step);
            if running.step == HookKind::Resume.as_str() {
                return Err(Fault::new(message, "run the command again when it answers, or stop it").into());
            }
            run.emitter.warn(Some(node.name()), message).await;
        }
    }
    Ok(())
}

async fn run_hook_somewhere(node: &mut NodeRun<'_>, running: &mut Running<'_>) -> Result<(), Stop> {
    let limits = &node.run.config.limits;
    let give_up_at = running.deadline.min(Instant::now() + limits.reach);
    let mut backoff = Backoff::new(limits.pause_first, limits.pause_longest).until(give_up_at);
    let mut silent = "there is no node to run it on".to_owned();
    loop {
        for runner in &running.hook.on {
            node.run.hold.check()?;
            let Some(address) = node.run.state.address_of(runner) else { continue };
            let link = node.run.config.links.node(runner, address);
            match run_hook_on(node, &*link, running).await {
                Ok(0) => return Ok(()),
                Ok(code) => return Err(running.failed(runner, code).into()),
                Err(ScriptError::TimedOut) => return Err(running.out_of_time(runner).into()),
                Err(error) => silent = format!("{runner}: {error}"),
            }
        }
        let Some(pause) = backoff.pause_before_deadline() else {
            let message = format!("no node can run its {} hook: {silent}", running.step);
            return Err(Fault::new(message, running.hint("check `muster status`, then run the command again")).into());
        };
        tokio::time::sleep(pause).await;
    }
}

async fn run_hook_on(
    node: &NodeRun<'_>,
    link: &dyn crate::AgentLink,
    running: &mut Running<'_>,
) -> Result<i32, ScriptError> {
    let limit = running.deadline.saturating_duration_since(Instant::now());
    let mut script = NodeScript::new(&running.hook.command, limit).start(link).await?;
    loop {
        match script.next().await? {
            RunEvent::Output { stream, text } => {
                if running.log.len() == LOG_LINES_MAX {
                    running.log.pop_front();
                }
                running.log.push_back(text.clone());
                if let Some(message) = text.strip_prefix("warning: ") {
                    node.run.emitter.warn(Some(node.name()), message.trim_end().to_owned()).await;
                }
                node.run
                    .emitter
                    .emit(EventBody::Output { node: node.name().clone(), step: running.step.to_owned(), stream, text })
                    .await;
            }
            RunEvent::Ended { code } => return Ok(code),
        }
    }
}

async fn emit_hook(node: &NodeRun<'_>, step: &str, outcome: StepOutcome) {
    node.run
        .emitter
        .emit(EventBody::Step {
            node: node.name().clone(),
            step: step.to_owned(),
            outcome,
            index: 0,
            total: 1,
            timeout_ms: None,
        })
        .await;
}

impl Running<'_> {
    fn failed(&self, node: &NodeName, code: i32) -> Fault {
        let message = format!("its {} hook on {node} failed (exit code {code}){}", self.step, self.last_line());
        self.fault(Fault::new(
            message,
            self.hint("fix the problem that its last lines show, then run the command again"),
        ))
    }

    fn out_of_time(&self, node: &NodeName) -> Fault {
        let seconds = self.limit.as_secs_f32();
        let message = format!("its {} hook on {node} did not end within {seconds} s{}", self.step, self.last_line());
        let hint = "run the command again later, if needed with more time (`--drain-timeout 1h`)";
        self.fault(Fault::timeout(message, self.hint(hint)))
    }

    fn fault(&self, fault: Fault) -> Fault {
        Fault { step: Some(self.step.to_owned()), log: self.log.iter().cloned().collect(), ..fault }
    }

    fn last_line(&self) -> String {
        self.log.iter().rev().find(|line| !line.trim().is_empty()).map(|line| format!(": {line}")).unwrap_or_default()
    }

    fn hint(&self, first: &str) -> String {
        match self.step {
            "drain" => format!("{first}, or skip draining with `--no-drain`"),
            "leave" | "stop" => format!("{first}, or skip the hook with `--no-drain`"),
            _ => first.to_owned(),
        }
    }
}
