//! Answers the engine's requests to one simulated agent.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use muster_api::{
    AgentRoute, ApplyEvent, ApplyRequest, Bootstrap, Check, CheckEvent, CheckState, ConfigPhase, HealthReport,
    KEPT_PART, LogStream, PREVIEW, REVOKE, REVOKED_PART, RevokeRequest, Revoked, SETTLE_SHARED, SharedRequest,
    StatusReply, TRIAL, TrialRequest, TrialStage, View,
};
use muster_engine::{AgentLink, Invitation, LinkError, LinkStream, RunEvent, RunInput};
use muster_provider::{Machine, MachineState};
use muster_types::{Generation, NodeName, Redacted, Timestamp};
use serde_json::{Value, from_value, json};
use tokio::time::Instant;

use super::applier::refusal;
use super::system::Defect;
use super::{Agents, Memory, Trouble};

/// How long the answer to an order waits for the end of a revert, as in the real agent.
const ANSWER_WAIT: Duration = Duration::from_secs(3);

pub(super) struct Link {
    agents: Agents,
    node: NodeName,
    address: IpAddr,
    /// A firewall lets an open connection pass.
    is_connected: AtomicBool,
}

impl Link {
    pub(super) fn new(agents: Agents, node: NodeName, address: IpAddr) -> Self {
        Self { agents, node, address, is_connected: AtomicBool::new(false) }
    }

    fn machine(&self) -> Result<(Machine, Bootstrap), LinkError> {
        let away = |reason: &str| LinkError::Unreachable { reason: reason.to_owned() };
        if self.agents.lock().meets(&self.node, &Trouble::Silence) {
            return Err(away("connection refused"));
        }
        if self.agents.lock().off.contains(&self.node) {
            return Err(away("no route to host"));
        }
        let machines = self.agents.machines();
        let machine = machines.into_iter().find(|machine| machine.addresses.contains(&self.address));
        let machine = machine.filter(|machine| machine.state == MachineState::Running);
        let machine = machine.ok_or_else(|| away("no route to host"))?;
        let user_data = self.agents.user_data(&machine.id).ok_or_else(|| away("no route to host"))?;
        let bootstrap: Bootstrap = serde_json::from_str(user_data.expose()).unwrap();
        if bootstrap.node != self.node {
            return Err(LinkError::Untrusted { reason: format!("it is {}", bootstrap.node) });
        }

        let mut state = self.agents.lock();
        let applier = state.applier(&machine);
        applier.advance();
        if applier.system.has(Defect::Firewall) && !self.is_connected.load(Ordering::Relaxed) {
            return Err(away("connection refused"));
        }
        self.is_connected.store(true, Ordering::Relaxed);
        Ok((machine, bootstrap))
    }

    async fn order_trial(&self, machine: &Machine, request: TrialRequest) -> Result<TrialStage, LinkError> {
        check_generation(&self.agents.memory(&machine.id), request.generation)?;
        let revert_end = self.agents.lock().applier(machine).order_trial(request.order)?;
        if let Some(end) = revert_end {
            tokio::time::sleep_until(end.min(Instant::now() + ANSWER_WAIT)).await;
            self.machine()?;
        }
        Ok(self.agents.lock().applier(machine).stage())
    }

    fn revoke(&self, machine: &Machine, request: RevokeRequest) -> Result<Revoked, LinkError> {
        let mut state = self.agents.lock();
        let memory = state.machines.entry(machine.id.clone()).or_default();
        check_generation(memory, request.generation)?;
        memory.generation = request.generation;
        state.applier(machine).revoke(request)
    }

    fn enrolled(&self) -> Result<(Machine, Bootstrap), LinkError> {
        let found = self.machine()?;
        match self.agents.memory(&found.0.id).enrolments {
            0 => Err(LinkError::NotEnrolled),
            _ => Ok(found),
        }
    }
}

#[async_trait]
impl AgentLink for Link {
    async fn status(&self) -> Result<StatusReply, LinkError> {
        let (machine, bootstrap) = self.enrolled()?;
        let memory = self.agents.memory(&machine.id);
        let mut state = self.agents.lock();
        let applier = state.applier(&machine);
        let revoked = applier.revoked.as_ref().map(|hash| (REVOKED_PART.to_owned(), json!(hash)));
        let parts = [(StatusReply::PROTECTED.to_owned(), json!(false)), (KEPT_PART.to_owned(), json!(applier.kept))];
        Ok(StatusReply {
            version: muster_types::upgrade::RELEASE.to_owned(),
            protocol: muster_api::upgrade::PROTOCOL.to_owned(),
            cluster: bootstrap.cluster,
            node: bootstrap.node,
            boot_id: String::new(),
            booted_at: machine.created_at,
            enrolled: true,
            certificate_not_after: memory.not_after,
            generation: memory.generation,
            config: applier.state(),
            token_reuses: 0,
            facts: memory.facts,
            membership: None,
            drifted: [memory.drifted, applier.missing_access()].concat(),
            used_at: Some(machine.created_at),
            health: memory.health,
            remark: None,
            parts: parts.into_iter().chain(revoked).collect(),
        })
    }

    async fn enrol(&self, token: &Redacted<String>) -> Result<(), LinkError> {
        let (machine, bootstrap) = self.machine()?;
        let mut state = self.agents.lock();
        let memory = state.machines.entry(machine.id).or_default();
        if memory.enrolments > 0 {
            return Ok(());
        }
        if muster_pki::token_hash(token.expose()) != bootstrap.token_sha256 {
            return Err(LinkError::Untrusted { reason: "it was started with another token".to_owned() });
        }
        memory.enrolments += 1;
        if state.meets(&self.node, &Trouble::LoseEnrolReply) {
            return Err(LinkError::Unreachable { reason: "connection reset".to_owned() });
        }
        Ok(())
    }

    async fn join(&self, invitation: &Invitation) -> Result<StatusReply, LinkError> {
        let status = self.status().await?;
        if invitation.contacts.is_empty() || !self.agents.lock().meets(&self.node, &Trouble::CutOff) {
            return Ok(status);
        }
        let alone = Some(format!("no answer from {}", invitation.contacts[0]));
        Ok(StatusReply { membership: Some(View { alone, ..View::default() }), ..status })
    }

    async fn renew(&self) -> Result<(), LinkError> {
        self.enrolled().map(drop)
    }

    async fn apply(&self, request: &ApplyRequest) -> Result<LinkStream<ApplyEvent>, LinkError> {
        let (machine, _) = self.enrolled()?;
        let mut state = self.agents.lock();
        let fails = state.meets(&self.node, &Trouble::FailStep);
        let reboots = state.meets(&self.node, &Trouble::Reboot);
        let breaks = reboots || state.meets(&self.node, &Trouble::BreakApply);
        let hangs = state.meets(&self.node, &Trouble::HangStep);
        if reboots {
            let away = std::iter::repeat_n(Trouble::Silence, 5);
            state.troubles.entry(self.node.clone()).or_default().extend(away);
        }

        check_generation(&state.machines[&machine.id], request.generation)?;
        let applier = state.applier(&machine);
        let is_done = applier.state().is_some_and(|it| it.hash == request.hash && it.phase == ConfigPhase::Done);
        let mut events: Vec<_> = applier.apply(request, fails)?.into_iter().map(Ok).collect();
        state.documents.send_modify(|count| *count += 1);

        let memory = state.machines.entry(machine.id).or_default();
        memory.generation = request.generation;
        memory.asked_to_apply += 1;
        if request.reload {
            memory.reloads += 1;
            memory.is_ill = false;
        }
        if !fails {
            memory.drifted.clear();
        }
        if !is_done {
            memory.applied.push(request.hash.clone());
            memory.document.clone_from(&request.document);
        }

        if breaks {
            events.truncate(2);
            events.push(Err(LinkError::Unreachable { reason: "connection reset".to_owned() }));
        }
        if hangs {
            events.truncate(4);
            return Ok(Box::pin(stream::iter(events).chain(stream::pending())));
        }
        if state.apply_time.is_zero() {
            return Ok(Box::pin(stream::iter(events)));
        }
        let delayed = tokio::time::sleep(state.apply_time).map(|()| stream::iter(events));
        Ok(Box::pin(delayed.flatten_stream()))
    }

    async fn checks(&self, checks: &[Check]) -> Result<LinkStream<CheckEvent>, LinkError> {
        let (machine, _) = self.enrolled()?;
        let mut state = self.agents.lock();
        let under = state.under;
        let memory = state.machines.entry(machine.id.clone()).or_default();
        memory.generation = memory.generation.max(under);
        let fails = memory.is_ill || state.applier(&machine).system.has(Defect::Check);
        let fails = state.meets(&self.node, &Trouble::FailCheck) || fails;
        if let Some(memory) = state.machines.get_mut(&machine.id).filter(|_| !checks.is_empty()) {
            let failing = fails.then(|| "port 80: connection refused".to_owned());
            let failing = failing.into_iter().collect();
            memory.health = Some(HealthReport::after(memory.health.take(), Timestamp::now(), failing));
        }
        let event = |index, state, reason: Option<&str>| {
            let check = "port 80".to_owned();
            Ok(CheckEvent { index, check, state, reason: reason.map(str::to_owned) })
        };
        let refused = Some("connection refused");
        let mut events = vec![event(0, CheckState::Waiting, refused)];
        if state.meets(&self.node, &Trouble::HangCheck) {
            return Ok(Box::pin(stream::iter(events).chain(stream::pending())));
        }
        if fails {
            events.push(event(0, CheckState::Failed, refused));
        } else {
            events.extend((0..checks.len()).map(|index| event(index, CheckState::Passed, None)));
        }
        Ok(Box::pin(stream::iter(events)))
    }

    /// `drain NODE` and `resume NODE` are understood where the configuration refers to the node.
    async fn run(&self, command: &str, input: RunInput<'_>) -> Result<LinkStream<RunEvent>, LinkError> {
        if !matches!(input, RunInput::Nothing) {
            return Err(LinkError::Unreachable { reason: "it does not accept input".to_owned() });
        }
        let (machine, _) = self.enrolled()?;
        let mut state = self.agents.lock();
        // The first line of a hook sets its reason.
        let command = command.lines().last().unwrap_or_default();
        state.ran.push(format!("{}: {command}", self.node));
        let subject = command.split_whitespace().last().unwrap_or_default();
        let document = state.machines.get(&machine.id).map(|memory| memory.document.clone()).unwrap_or_default();
        let is_known = document.contains(&format!(" {subject}~")) || command.contains("/var/lib/muster/data/");
        let line = |text: &str| Ok(RunEvent::Output { stream: LogStream::Stdout, text: text.to_owned() });
        if state.meets(&self.node, &Trouble::HangHook) {
            let held = Arc::clone(&state.running);
            let hangs = stream::pending().map(move |event| (event, Arc::clone(&held)).0);
            return Ok(Box::pin(stream::iter([line("job 12 of alice holds it")]).chain(hangs)));
        }
        let fails = state.meets(&self.node, &Trouble::FailHook);
        let (text, code) = match (is_known, fails) {
            (_, true) => ("the database is away", 1),
            (false, _) => ("no such node", 2),
            (true, false) => ("done", 0),
        };
        Ok(Box::pin(stream::iter([line(text), Ok(RunEvent::Ended { code })])))
    }

    async fn ping(&self) -> Result<(), LinkError> {
        self.machine().map(drop)
    }

    async fn call(&self, route: &AgentRoute<Value, Value>, request: &Value) -> Result<Value, LinkError> {
        let (machine, _) = self.enrolled()?;
        let request = request.clone();
        if route.path == PREVIEW.path {
            Ok(json!(self.agents.lock().applier(&machine).preview(&from_value(request).unwrap())))
        } else if route.path == TRIAL.path {
            let stage = self.order_trial(&machine, from_value(request).unwrap()).await?;
            Ok(json!(stage))
        } else if route.path == SETTLE_SHARED.path {
            let SharedRequest { released, .. } = from_value(request).unwrap();
            self.agents.lock().applier(&machine).kept.retain(|kept| !released.contains(&kept.item));
            Ok(Value::Null)
        } else if route.path == REVOKE.path {
            Ok(json!(self.revoke(&machine, from_value(request).unwrap())?))
        } else {
            Err(refusal("not_found", &format!("it has no route for {}", route.subject)))
        }
    }
}

fn check_generation(memory: &Memory, offered: Generation) -> Result<(), LinkError> {
    if offered < memory.generation {
        return Err(refusal("stale_generation", &format!("it has orders of generation {}", memory.generation)));
    }
    Ok(())
}
