//! The state that all steps of a node share during a run: its record, its machine and its open intents.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_api::EventBody;
use muster_plan::{Action, Plan, Verb};
use muster_provider::{Machine, MachineState};
use muster_spec::OnFailure;
use muster_store::{Drained, Intent, IntentAction, NodeRecord};
use muster_types::{MachineId, NodeName, Phase, Timestamp};
use tokio::sync::watch;

use crate::EngineError;
use crate::agents::link::AgentLink;
use crate::compile::DesiredNode;
use crate::inspect::health_checks::remark;
use crate::inspect::observe::{Observation, has_volumes};
use crate::inspect::protection;
use crate::providers::token::new_token;
use crate::run::Run;
use crate::run::fault::{Fault, Stop};
use crate::run::outcome::NodeOutcome;
use crate::run::retry::Tries;

/// The inputs of a node's task.
pub(crate) struct NodePart<'a> {
    pub(crate) action: &'a Action,
    pub(crate) extras: Vec<&'a Action>,
    /// `None` for a node that is to be removed.
    pub(crate) desired: Option<&'a DesiredNode>,
    pub(crate) record: Option<NodeRecord>,
    pub(crate) open: Vec<Intent>,
    pub(crate) machine: Option<Machine>,
}

/// The plan by node: one task each.
pub(crate) fn parts<'a>(plan: &'a Plan, desired: &'a [DesiredNode], observation: &Observation) -> Vec<NodePart<'a>> {
    let desired: BTreeMap<&NodeName, &DesiredNode> = desired.iter().map(|node| (&node.name, node)).collect();
    let mut open: BTreeMap<&NodeName, Vec<Intent>> = BTreeMap::new();
    for intent in &observation.intents {
        open.entry(&intent.node).or_default().push(intent.clone());
    }
    let mut extras: BTreeMap<&NodeName, Vec<&Action>> = BTreeMap::new();
    for action in plan.actions().iter().filter(|action| action.extra) {
        extras.entry(&action.node).or_default().push(action);
    }
    let mains = plan.actions().iter().filter(|action| !action.extra);
    let part = |action: &'a Action| NodePart {
        action,
        extras: extras.remove(&action.node).unwrap_or_default(),
        desired: desired.get(&action.node).copied(),
        record: observation.records.get(&action.node).cloned(),
        open: open.remove(&action.node).unwrap_or_default(),
        machine: observation.machine(&action.node).cloned(),
    };
    mains.map(part).collect()
}

/// How far the creation of a machine has come.
#[derive(Default)]
pub(crate) struct Creation {
    /// Created in this run: it is enrolled without a status request first.
    pub(crate) is_new: bool,
    /// Whether the record's token is the one for the create of this run.
    pub(crate) has_token: bool,
    /// Whether a create with the record's token may have created a machine, even if later attempts are refused.
    pub(crate) may_have_machine: bool,
}

/// The figures of the node's outcome.
pub(crate) struct Tally {
    /// Number of configuration steps that were run.
    pub(crate) changed: usize,
    /// How many times a configuration was applied, including those that changed nothing.
    pub(crate) applied: usize,
    /// Whether a part of a configuration was applied in advance.
    pub(crate) has_staged: bool,
    pub(crate) begun: Instant,
    /// Time until it was ready.
    pub(crate) ready_after: Duration,
}

/// Where the document that is being applied comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    PlannedFile,
    /// The file before the edit of a rollout.
    FormerFile,
}

/// Steps are functions of their modules that take this.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct NodeRun<'a> {
    pub(crate) run: &'a Run<'a>,
    pub(crate) action: &'a Action,
    pub(crate) desired: Option<&'a DesiredNode>,
    pub(crate) record: NodeRecord,
    /// Unfinished intents of earlier runs.
    pub(crate) open: Vec<Intent>,
    /// The intent that is completed by the final write of the node's record.
    pub(crate) intent: Option<Intent>,
    pub(crate) machine: Option<Machine>,
    /// The machine that was listed when the run started.
    pub(crate) machine_seen: Option<MachineId>,
    pub(crate) creation: Creation,
    pub(crate) tally: Tally,
    /// It was about to be removed; its record keeps this state until it is ready or removed.
    pub(crate) leaving: bool,
    /// Whether its data is being restored from backups.
    pub(crate) is_restored: bool,
    /// Whether it had failed in an earlier run.
    pub(crate) has_failed: bool,
    /// Why its machine does not fully match the file, although it works; empty if it does.
    pub(crate) outdated: String,
    /// Whether its machine has just started, and its health checks have not passed since.
    pub(crate) is_starting: bool,
    pub(crate) source: Source,
    /// The address of its agent while a trial waits for its confirmation.
    pub(crate) trial: watch::Sender<Option<IpAddr>>,
    /// Remaining attempts by the failure policy of its group.
    pub(crate) tries: Tries,
    pub(crate) extras: Vec<&'a Action>,
    pub(crate) leftovers: Vec<String>,
}

impl<'a> NodeRun<'a> {
    pub(crate) fn new(run: &'a Run<'a>, part: NodePart<'a>) -> Self {
        let record = part.record.unwrap_or_else(|| blank(run, part.action, part.machine.as_ref()));
        let stays = matches!(part.action.verb, Verb::Configure | Verb::Start);
        let was_leaving = matches!(record.phase, Phase::Draining | Phase::Removing);
        let leaving = stays && (was_leaving || record.drained == Some(Drained::Stopped));
        let has_failed = record.phase == Phase::Failed;
        let tries = Tries::new(part.desired.map(|desired| match desired.on_failure {
            // A machine with data is not replaced because of a failure.
            OnFailure::Replace if is_protected(run, desired, &record) => OnFailure::Retry(1),
            policy => policy,
        }));
        Self {
            run,
            action: part.action,
            desired: part.desired,
            record,
            open: part.open,
            intent: None,
            machine_seen: part.machine.as_ref().map(|machine| machine.id.clone()),
            machine: part.machine,
            creation: Creation { may_have_machine: part.action.token.is_some(), ..Creation::default() },
            tally: Tally {
                changed: 0,
                applied: 0,
                has_staged: false,
                begun: Instant::now(),
                ready_after: Duration::ZERO,
            },
            extras: part.extras,
            leaving,
            is_restored: false,
            has_failed,
            outdated: String::new(),
            is_starting: false,
            source: Source::PlannedFile,
            trial: watch::Sender::new(None),
            tries,
            leftovers: Vec::new(),
        }
    }

    /// Completes an intent that is not about the node's current machine; the node's record is not changed.
    pub(crate) async fn finish_unrelated(&mut self, intent: &Intent) -> Result<(), EngineError> {
        if self.record.revision > 0 {
            return self.finish(intent).await;
        }
        self.finish_without_record(intent).await
    }

    pub(crate) async fn finish_without_record(&mut self, intent: &Intent) -> Result<(), EngineError> {
        let (store, generation) = (&self.run.config.store, self.run.generation());
        let finished = store.finish(&intent.cluster, &intent.id, None, generation).await;
        finished.map_err(EngineError::store("record a result"))?;
        self.record.revision = 0;
        self.emit_recorded(intent.action).await;
        Ok(())
    }

    pub(crate) fn link(&self) -> Result<Arc<dyn AgentLink>, Stop> {
        Ok(self.run.config.links.node(self.name(), self.address()?))
    }

    pub(crate) fn address(&self) -> Result<IpAddr, Stop> {
        let address = self.record.addresses.first().copied();
        address.ok_or_else(|| Fault::new("it has no address", "check the network settings of the provider").into())
    }

    /// The provider's remark about a problem of the running machine. `age`: how old the information may be.
    pub(crate) async fn machine_problem(&mut self, age: Duration) -> Option<String> {
        let id = self.machine.as_ref()?.id.clone();
        if let Ok(Some(machine)) = self.run.seen(&id, age).await {
            self.machine = Some(machine);
        }
        remark(self.machine.as_ref().filter(|machine| machine.state == MachineState::Running)).map(str::to_owned)
    }

    /// Waits before an agent that does not answer is queried again. Fails if its machine has gone down.
    pub(crate) async fn wait_for_agent(&mut self, pause: Duration) -> Result<(), Stop> {
        tokio::time::sleep(pause).await;
        // At first the agent is probably still starting, so the provider need not be queried.
        if pause < self.run.config.limits.pause_longest / 20 {
            return Ok(());
        }
        let Some(id) = &self.record.machine else { return Ok(()) };
        let machine = self.run.seen(id, self.run.moment()).await?;
        // A machine that is not listed may appear later.
        let down = machine.filter(|found| matches!(found.state, MachineState::Stopped | MachineState::Failed));
        let Some(machine) = down else { return Ok(()) };
        let detail = machine.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
        self.machine = Some(machine);
        Err(Fault::new(format!("its machine went down{detail}"), "run `muster up` to start it again").into())
    }

    pub(crate) fn name(&self) -> &'a NodeName {
        &self.action.node
    }

    pub(crate) async fn mark_ready(&mut self) -> Result<(), EngineError> {
        self.record.enrol_token = None;
        self.record.updating_since = None;
        if let Some(trial) = &mut self.record.trial {
            trial.is_pending = false;
        }
        let outdated = std::mem::take(&mut self.outdated);
        self.write_end(Phase::Ready, &outdated).await?;
        self.run.emitter.phase(self.name(), Phase::Ready, "", &outdated).await;
        self.tally.ready_after = self.tally.begun.elapsed();
        Ok(())
    }

    pub(crate) fn is_on_trial(&self) -> bool {
        self.trial.borrow().is_some()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.machine.as_ref().is_some_and(|machine| machine.state == MachineState::Running)
    }

    /// A change that has failed on one node is not applied to the next one, which works.
    pub(crate) async fn stay_unchanged(&mut self, before: Phase, failed: &NodeName) -> NodeOutcome {
        let reason = format!("not changed: the same change has failed on {failed}");
        let is_lost = self.run.with_lost_data.lock().contains(self.name());
        let before = if is_lost { Phase::Failed } else { before };
        self.run.emitter.phase(self.name(), before, "", &reason).await;
        self.run.state.end(self.name(), Ok(()));
        // No other node may wait for its new address, or for its new list of peers.
        self.run.state.drop_member(self.name());
        self.run.state.stop_following(self.name(), &reason);
        let cluster = self.run.desired_state.cluster();
        let hint = format!(
            "repair {failed} (see `muster explain {failed} -c {cluster}`); the next `muster up` continues from here"
        );
        NodeOutcome { verb: Verb::Keep, ..self.outcome(before, Fault::new(reason, hint)) }
    }

    pub(crate) async fn emit_failure(&mut self, fault: &Fault) {
        let body = EventBody::Failed {
            node: Some(self.name().clone()),
            step: fault.step.clone(),
            message: fault.reason.clone(),
            log: fault.log.clone(),
            hint: fault.hint.clone(),
        };
        self.run.emitter.emit(body).await;
        self.run.emitter.phase(self.name(), Phase::Failed, "", &fault.reason).await;
    }

    /// Reports a phase. It is stored with the next write of the node's record.
    pub(crate) async fn enter(&mut self, phase: Phase, waiting_for: &str) {
        if !self.leaving {
            self.record.phase = phase;
        }
        self.run.state.update_node(self.name(), |standing| {
            standing.phase = Some(phase);
            if phase != Phase::Planned {
                standing.begun.get_or_insert_with(Instant::now);
            }
        });
        self.run.emitter.phase(self.name(), phase, waiting_for, "").await;
    }

    pub(crate) async fn write_end(&mut self, phase: Phase, reason: &str) -> Result<(), EngineError> {
        self.record.failed_in_update = (phase == Phase::Failed).then_some(false);
        self.write_phase(phase, reason).await
    }

    /// The same for a node whose packages could not be updated.
    pub(crate) async fn write_failed_update(&mut self, reason: &str) -> Result<(), EngineError> {
        self.record.failed_in_update = Some(true);
        self.write_phase(Phase::Failed, reason).await
    }

    async fn write_phase(&mut self, phase: Phase, reason: &str) -> Result<(), EngineError> {
        self.record.phase = phase;
        self.record.reason = self.run.emitter.redactor.cleaned(reason);
        self.record.since = Timestamp::now();
        match self.intent.take() {
            Some(intent) => self.finish(&intent).await,
            None => self.save().await,
        }
    }

    pub(crate) async fn save(&mut self) -> Result<(), EngineError> {
        let written = self.run.config.store.put_node(&self.record, self.run.generation()).await;
        self.record.revision = written.map_err(EngineError::store("record a node"))?;
        Ok(())
    }

    /// Records and reports an intent. An open intent of an earlier run for the same action is reused.
    pub(crate) async fn begin(
        &mut self,
        action: IntentAction,
        machine: Option<MachineId>,
    ) -> Result<Intent, EngineError> {
        let open = self.open.iter().position(|intent| intent.action == action && intent.machine == machine);
        if let Some(open) = open {
            return Ok(self.open.swap_remove(open));
        }
        let intent = Intent {
            id: new_token(),
            cluster: self.record.cluster.clone(),
            node: self.name().clone(),
            action,
            machine,
            provider: None,
            begun_at: Timestamp::now(),
        };
        self.emit_intent(&intent).await;
        // The log is written before the provider is called, so that it contains every call even after a crash. It is written
        // before the lease is checked, so that there is no delay between the check and the call.
        let begun = self.run.config.store.begin(&intent, self.run.generation());
        let (written, ()) = tokio::join!(begun, self.run.emitter.flush());
        written.map_err(EngineError::store("record an intent"))?;
        Ok(intent)
    }

    pub(crate) async fn emit_intent(&self, intent: &Intent) {
        let body = EventBody::Intent {
            node: intent.node.clone(),
            action: word(intent.action).to_owned(),
            token: intent.id.to_string(),
        };
        self.run.emitter.emit(body).await;
    }

    /// Marks an intent as completed, and stores the node's current record with it.
    pub(crate) async fn finish(&mut self, intent: &Intent) -> Result<(), EngineError> {
        let (store, generation) = (&self.run.config.store, self.run.generation());
        let written = store.finish(&intent.cluster, &intent.id, Some(&self.record), generation).await;
        self.record.revision = written.map_err(EngineError::store("record a result"))?;
        self.emit_recorded(intent.action).await;
        Ok(())
    }

    pub(crate) async fn emit_recorded(&self, action: IntentAction) {
        let body = EventBody::Recorded { node: self.name().clone(), action: word(action).to_owned() };
        self.run.emitter.emit(body).await;
    }
}

/// A new record for a node that has none. An unrecorded machine is adopted as it is.
fn blank(run: &Run<'_>, action: &Action, machine: Option<&Machine>) -> NodeRecord {
    NodeRecord {
        cluster: run.hold.cluster().clone(),
        name: action.node.clone(),
        group: action.group.clone(),
        revision: 0,
        machine: machine.map(|machine| machine.id.clone()),
        token: machine.map_or_else(new_token, |machine| machine.token.clone()),
        machine_hash: String::new(),
        addresses: Vec::new(),
        phase: Phase::Planned,
        since: Timestamp::now(),
        reason: String::new(),
        enrol_token: None,
        document: None,
        document_hash: None,
        facts: None,
        drained: None,
        is_drain_complete: false,
        agent_release: None,
        is_upgrading: false,
        failed_in_update: None,
        login_defect: None,
        updating_since: None,
        trial: None,
        keep: run.protected_without_record.contains(&action.node),
        data: muster_types::NodeData::default(),
        values: std::collections::BTreeMap::new(),
    }
}

/// Whether its machine is older than this run, and may be replaced only with explicit permission.
fn is_protected(run: &Run<'_>, desired: &DesiredNode, record: &NodeRecord) -> bool {
    // A configuration that has failed or was not recorded may have started the software all the same.
    let has_existed = record.machine.is_some() || record.document_hash.is_some();
    let stays =
        protection::is_protected(record, desired) || !protection::may_replace_failed(desired, &run.config.policy);
    let holds_data = stays && has_existed || has_volumes(record);
    holds_data && !run.config.policy.allow_destroy.contains(&desired.name)
}

pub(crate) fn word(action: IntentAction) -> &'static str {
    match action {
        IntentAction::Create => "create",
        IntentAction::Start => "start",
        IntentAction::Configure => "configure",
        IntentAction::Remove => "remove",
        IntentAction::Stop => "stop",
        IntentAction::Reboot => "reboot",
    }
}
