//! Reports the state of a cluster from provider, store and agents within a bounded time.

use std::collections::BTreeSet;

use muster_api::{
    ConfigPhase, ConfigState, HealthReport, NodeStatus, PeerReport, STATUS_VERSION, StatusDocument, StatusReply,
    StepOutcome, check_text,
};
use muster_provider::{Machine, MachineState};
use muster_store::{Drained, IntentAction, NodeRecord};
use muster_types::{ClusterName, NodeName, Phase, Timestamp};

use crate::agents::link::{Agents, Replies};
use crate::compile::Compiled;
use crate::desired_state::DesiredState;
use crate::execute::expiry;
use crate::inspect::facts::{Reports, agents, ask_agents, members};
use crate::inspect::health_checks::{CheckInputs, FOR_DISPLAY, diagnose, is_starting, remark, should_pass};
use crate::inspect::held_data::missing_data;
use crate::inspect::observe::{Observation, node_of, observe_available};
use crate::inspect::ownership::unrecorded_members;
use crate::inspect::peer_reports::peer_reports;
use crate::planning::recorded_nodes;
use crate::records::lineage::NewerOwner;
use crate::report::last_run::{LastRun, last_run};
use crate::report::{causes, conditions, machine};
use crate::resources::resource::HealthInputs;
use crate::resources::{self, volumes};
use crate::{Engine, EngineError};

/// The slower observations that a status includes.
#[derive(Debug, Clone, Copy)]
pub struct Probes {
    pub health_checks: bool,
    /// Reads the security groups of clouds, and logs in to the hosts whose firewalls Muster changes.
    pub firewalls: bool,
}

impl Engine {
    /// Reports every recorded or listed node. A node is ready only if its agent confirms it now, and if its health checks passed
    /// when they last ran.
    pub async fn status(&self, cluster: &ClusterName) -> Result<StatusDocument, EngineError> {
        self.status_by(cluster, None, None, false).await
    }

    /// The same, after running the health checks of all nodes, or of one.
    pub async fn status_with_health(
        &self,
        desired_state: &dyn DesiredState,
        only: Option<&NodeName>,
    ) -> Result<StatusDocument, EngineError> {
        self.status_by(desired_state.cluster(), Some(HealthRequest { desired_state, only }), None, false).await
    }

    /// The same for all nodes, with the volumes that the file defines.
    pub async fn status_of_file(&self, file: &Compiled, probes: Probes) -> Result<StatusDocument, EngineError> {
        let asked = probes.health_checks.then_some(HealthRequest { desired_state: file, only: None });
        self.status_by(file.cluster(), asked, Some(file), probes.firewalls).await
    }

    async fn status_by(
        &self,
        cluster: &ClusterName,
        asked: Option<HealthRequest<'_>>,
        file: Option<&Compiled>,
        reads_firewalls: bool,
    ) -> Result<StatusDocument, EngineError> {
        let available = observe_available(&self.config, cluster).await?;
        let silent = available.silent.keys().cloned().collect();
        let observation = available.partial()?;
        let agents = agents(&self.config, &observation);
        let asked_at = Timestamp::now();
        let mut replies = ask_agents(&self.config, &agents).await;
        let answered = asked_at..Timestamp::now();
        if let Some(asked) = asked {
            self.renew_health(asked, &observation, &agents, &mut replies).await;
        }
        let mut said = peer_reports(&replies, observation.records.keys());
        let reported = last_run(&self.config, observation.cluster.as_ref()).await?;
        let redactor = &self.config.redactor;
        let nodes = observation.records.values().map(|record| {
            let mut status = recorded(&observation, record, &replies);
            let is_under_way = !matches!(status.phase, Phase::Ready | Phase::Failed | Phase::Stopped)
                && !check_text::are_unknown(causes::failing(&status));
            if let Some(reported) = reported.get(&record.name).filter(|_| is_under_way && status.waiting_for.is_empty())
            {
                status.waiting_for.clone_from(&reported.waiting_for);
            }
            // It may contain output of a command.
            redactor.clean(&mut status.waiting_for);
            with_peers(status, said.remove(&record.name), matches!(replies.get(&record.name), Some(Err(_))))
        });
        let mut nodes: Vec<NodeStatus> = nodes.collect();
        let known = |machine: &&Machine| {
            observation
                .assignment
                .machines
                .iter()
                .any(|(name, assigned)| assigned.machine == machine.id && observation.records.contains_key(name))
        };
        nodes.extend(observation.machines.values().filter(|machine| !known(machine)).map(unrecorded));
        let new = reported.iter().filter(|(node, reported)| reported.is_new && !observation.is_known(node));
        nodes.extend(new.map(|(node, reported)| planned(node, reported)));
        nodes.sort_by(|a, b| {
            (&a.group, a.name.index(), &a.name, &a.id).cmp(&(&b.group, b.name.index(), &b.name, &b.id))
        });
        let term = observation.cluster.as_ref().and_then(|record| record.term);
        let answers = replies.values().map(|reply| reply.as_ref().ok()?.used_at);
        let used_at = term.filter(|term| term.idle_ms.is_some()).and_then(|term| expiry::last_use(term, answers));
        let (renewals, now) = (self.config.links.renewals(), Timestamp::now());
        let mut conditions = conditions::of_nodes(&nodes, Reports { observation: &observation, replies: &replies });
        if nodes.iter().any(|node| matches!(node.phase, Phase::Failed | Phase::Checking)) {
            let described = asked.map(|asked| asked.desired_state).or(file.map(|file| file as &dyn DesiredState));
            let desired = described.map(|described| recorded_nodes(described, &observation));
            causes::add(
                Reports { observation: &observation, replies: &replies },
                &mut nodes,
                &mut conditions,
                &desired.unwrap_or_default(),
            );
        }

        let compared = file.filter(|_| reads_firewalls).map(|file| recorded_nodes(file, &observation));
        let inputs = HealthInputs {
            config: &self.config,
            observation: &observation,
            silent: &silent,
            replies: &replies,
            nodes: &nodes,
            node_conditions: &conditions,
            file,
            firewalls_of: compared.as_deref().unwrap_or_default(),
        };
        let volumes: Vec<_> = volumes::observe(inputs).into_iter().map(|(volume, _)| volume).collect();
        let of_resources = resources::conditions(inputs).await;
        let of_machines = machine::conditions(inputs, &volumes, &answered);
        conditions.extend(of_resources);

        conditions.extend(conditions::of_unrecorded(&unrecorded_members(&self.config, cluster, &replies).await?));
        let held = self.config.store.generation(cluster).await.map_err(EngineError::store("read the generation"))?;
        let newest = crate::inspect::ownership::newest_generation(&replies, observation.machines.values());
        let owner = self.unknown_run(cluster, &replies)?.or_else(|| NewerOwner::by_generation(held, newest));
        let owner = owner.filter(|_| observation.cluster.is_some());
        conditions.extend(owner.map(|owner| conditions::of_owner(cluster, owner)));
        conditions.extend(of_machines);
        conditions.extend(conditions::of_warnings(&replies));
        conditions.extend(conditions::of_certificates(&replies, &renewals, now + self.config.limits.renew_before));
        Ok(StatusDocument {
            version: STATUS_VERSION,
            cluster: cluster.clone(),
            provider: observation.provider_names(&self.config.providers),
            nodes,
            ends_at: term.and_then(|term| term.ends_at),
            idle_ms: term.and_then(|term| term.idle_ms),
            used_at,
            conditions,
            services: Vec::new(),
            voters: Vec::new(),
            volumes,
            kept: crate::resources::configuration::kept_now(&self.config, &replies),
            renewed: renewals.into_iter().filter_map(|(node, result)| result.ok().map(|()| node)).collect(),
        })
    }
}

/// Asks for the health checks of all nodes, or of one.
#[derive(Clone, Copy)]
struct HealthRequest<'a> {
    desired_state: &'a dyn DesiredState,
    only: Option<&'a NodeName>,
}

impl Engine {
    /// Runs the health checks and replaces the last results that agents have reported.
    async fn renew_health(
        &self,
        HealthRequest { desired_state, only }: HealthRequest<'_>,
        observation: &Observation,
        agents: &Agents,
        replies: &mut Replies,
    ) {
        let desired = recorded_nodes(desired_state, observation);
        let reports = Reports { observation, replies };
        let members = members(&desired, reports, &BTreeSet::new());
        // The cause of a node's failure may be in the groups that it needs.
        let needs = desired.iter().find(|node| Some(&node.name) == only).map_or(&[][..], |node| &node.needs);
        let asked =
            desired.iter().filter(|node| only.is_none_or(|only| *only == node.name) || needs.contains(&node.group));
        let asked = asked.map(|node| &node.name);
        let asked: Vec<&NodeName> = asked.filter(|node| should_pass(node, reports)).collect();
        let ground = CheckInputs { desired_state, members: &members, reports, agents };
        let mut failing = diagnose(&self.config, &ground, &asked, FOR_DISPLAY).await;
        let at = Timestamp::now();
        for node in asked {
            let Some(Ok(reply)) = replies.get_mut(node) else { continue };
            let failing = failing.remove(node).unwrap_or_default();
            reply.health = Some(HealthReport::after(reply.health.take(), at, failing));
        }
    }
}

/// Adds what the peers report about a node. It is shown only if there is a problem, or if the node does not answer.
fn with_peers(mut status: NodeStatus, said: Option<PeerReport>, is_silent: bool) -> NodeStatus {
    status.peers = said.filter(|said| said.asked > 0);
    let reported = status.peers.as_ref().and_then(|said| if is_silent { said.words() } else { said.news() });
    if let Some(reported) = reported.filter(|_| matches!(status.phase, Phase::Ready | Phase::Failed)) {
        if !status.reason.is_empty() {
            status.reason.push_str("; ");
        }
        status.reason.push_str(&reported);
    }
    status
}

/// The state of a node, as it is shown.
struct View {
    phase: Phase,
    waiting_for: String,
    reason: String,
}

impl View {
    fn new(phase: Phase, reason: impl Into<String>) -> Self {
        Self { phase, waiting_for: String::new(), reason: reason.into() }
    }
}

fn recorded(observation: &Observation, record: &NodeRecord, replies: &Replies) -> NodeStatus {
    let machine = observation.machine(&record.name);
    let is_removing = observation.cluster.as_ref().is_some_and(|cluster| cluster.removing);
    let order = observation.intents.iter().rfind(|intent| intent.node == record.name).map(|intent| intent.action);
    // A node that a run is just changing has not failed.
    let order = order.filter(|_| record.phase != Phase::Failed);
    let is_silent = matches!(replies.get(&record.name), Some(Err(_)));
    let view = match machine {
        _ if order == Some(IntentAction::Remove) => View::new(Phase::Removing, ""),
        Some(_) if order == Some(IntentAction::Reboot) && is_silent => View::new(Phase::Booting, ""),
        Some(_) if order == Some(IntentAction::Stop) && is_silent => View::new(Phase::Draining, "it is being stopped"),
        _ if is_removing && record.phase != Phase::Failed => View::new(Phase::Removing, record.reason.clone()),
        None => absent(record),
        Some(machine) => match machine.state {
            MachineState::Running => running_view(record, &record.name, replies),
            // No run removes it, and the provider knows why it is lost.
            MachineState::Removing
                if machine.diagnosis.is_some() || record.phase == Phase::Ready && machine.detail.is_some() =>
            {
                View { phase: Phase::Failed, ..not_running(machine) }
            }
            _ => not_running(machine),
        },
    };
    let reply = replies.get(&record.name).and_then(|reply| reply.as_ref().ok());
    let view = match reply.filter(|_| view.phase == Phase::Ready).and_then(missing_data) {
        Some((cause, _)) => View::new(Phase::Failed, cause),
        None => view,
    };
    let failing = reply.and_then(|reply| reply.health.as_ref()).filter(|health| !health.failing.is_empty());
    let (view, since) = match (reply, failing) {
        (Some(reply), Some(health)) if view.phase == Phase::Ready => {
            let failing = causes::of_checks(&health.failing);
            let view = if is_starting(reply) {
                View { waiting_for: failing, ..View::new(Phase::Checking, "") }
            } else if check_text::are_unknown(&health.failing) {
                View::new(Phase::Checking, failing)
            } else {
                View::new(Phase::Failed, format!("a health check fails: {failing}"))
            };
            (view, health.since)
        }
        _ => (view, record.since),
    };
    let view = with_remark(view, machine, reply);
    let id = machine.map(|machine| &machine.id).or(record.machine.as_ref());
    NodeStatus {
        name: record.name.clone(),
        group: record.group.clone(),
        phase: view.phase,
        addresses: addresses(machine, record),
        id: id.map(ToString::to_string).unwrap_or_default(),
        since,
        waiting_for: view.waiting_for,
        reason: view.reason,
        agent: reply.map(|reply| reply.version.clone()),
        health: reply.and_then(|reply| reply.health.clone()),
        peers: None,
        drained: view.phase == Phase::Draining && record.drained == Some(Drained::Asked) && record.is_drain_complete,
        worker: reply.and_then(muster_api::WorkerState::of),
    }
}

/// Adds the remark of provider or agent about a running machine. For other machines it is already the reason.
fn with_remark(mut view: View, machine: Option<&Machine>, reply: Option<&StatusReply>) -> View {
    let running = machine.filter(|machine| machine.state == MachineState::Running);
    let remark = remark(running).or_else(|| reply?.remark.as_deref());
    if let Some(remark) = remark.filter(|remark| !view.reason.contains(remark)) {
        let before = if view.reason.is_empty() { String::new() } else { format!("{}; ", view.reason) };
        view.reason = format!("{before}its machine: {remark}");
    }
    view
}

fn addresses(machine: Option<&Machine>, record: &NodeRecord) -> Vec<String> {
    let addresses = machine.map_or(&record.addresses, |machine| &machine.addresses);
    let public = machine.and_then(|machine| machine.tags.get(muster_provider::PUBLIC_ADDRESS_TAG));
    addresses.iter().map(ToString::to_string).chain(public.cloned()).collect()
}

fn absent(record: &NodeRecord) -> View {
    match (&record.machine, record.phase) {
        (Some(machine), _) => View::new(Phase::Failed, format!("its machine {machine} is gone")),
        (None, phase) => View::new(phase, record.reason.clone()),
    }
}

fn not_running(machine: &Machine) -> View {
    let detail = machine.detail.clone().unwrap_or_default();
    match machine.state {
        MachineState::Creating | MachineState::Running => View::new(Phase::Booting, detail),
        MachineState::Paused if detail.is_empty() => View::new(Phase::Stopped, "its machine is paused"),
        MachineState::Stopped | MachineState::Paused => View::new(Phase::Stopped, detail),
        MachineState::Failed if detail.is_empty() => View::new(Phase::Failed, "its machine has failed"),
        MachineState::Failed => View::new(Phase::Failed, detail),
        MachineState::Removing => View::new(Phase::Removing, detail),
    }
}

fn running_view(record: &NodeRecord, node: &NodeName, replies: &Replies) -> View {
    let status = match replies.get(node) {
        Some(Ok(status)) => status,
        Some(Err(error)) if record.phase == Phase::Ready => {
            return View::new(Phase::Failed, format!("its agent does not answer: {error}"));
        }
        Some(Err(error)) if record.phase != Phase::Failed => {
            let waiting_for = format!("its agent: {error}");
            return View { waiting_for, ..View::new(Phase::Joining, record.reason.clone()) };
        }
        Some(Err(_)) | None => return View::new(record.phase, record.reason.clone()),
    };
    if record.drained.is_some() && record.phase == Phase::Ready {
        let taken_back = match &record.drained {
            Some(Drained::Asked) => {
                format!("drained on request; resume it with `muster node resume {node} -c {}`", record.cluster)
            }
            _ => "drained before a stop; resume it with `muster up`".to_owned(),
        };
        return View::new(Phase::Draining, taken_back);
    }
    let phase = status.config.as_ref().map(|config| config.phase);
    match (record.phase, phase) {
        (_, Some(ConfigPhase::Applying)) => {
            let waiting_for = status.config.as_ref().and_then(running_step).unwrap_or_default();
            View { waiting_for, ..View::new(Phase::Configuring, "") }
        }
        (Phase::Ready, Some(ConfigPhase::Failed)) => View::new(Phase::Failed, "its last configuration failed"),
        (Phase::Ready | Phase::Failed | Phase::Draining | Phase::Removing, _) => {
            View::new(record.phase, record.reason.clone())
        }
        // A run is processing it, or was interrupted.
        (_, Some(ConfigPhase::Done)) => View::new(Phase::Checking, record.reason.clone()),
        (_, Some(ConfigPhase::Failed)) => View::new(Phase::Configuring, "its last configuration failed"),
        (_, None) => View::new(Phase::Configuring, record.reason.clone()),
    }
}

/// `step 2 of 5: runcmd[0] (for 3 min of at most 10 min; last line: waiting for db-1)`
fn running_step(config: &ConfigState) -> Option<String> {
    let (index, step) =
        config.steps.iter().enumerate().find(|(_, step)| matches!(step.outcome, StepOutcome::Running))?;
    let detail = step.detail.as_ref().map(|detail| format!(" ({detail})")).unwrap_or_default();
    Some(format!("step {} of {}: {}{detail}", index + 1, config.steps.len(), step.id))
}

/// A node that a run was to create, but did not start or has rolled back.
fn planned(name: &NodeName, reported: &LastRun) -> NodeStatus {
    let reason = match (reported.waiting_for.as_str(), reported.reason.as_str()) {
        ("", "") => "the last run did not create it, or rolled it back",
        ("", reason) => reason,
        _ => "",
    };
    NodeStatus {
        name: name.clone(),
        group: name.group(),
        phase: Phase::Planned,
        addresses: Vec::new(),
        id: String::new(),
        since: reported.at,
        waiting_for: reported.waiting_for.clone(),
        reason: reason.to_owned(),
        agent: None,
        health: None,
        peers: None,
        drained: false,
        worker: None,
    }
}

fn unrecorded(machine: &Machine) -> NodeStatus {
    let name = node_of(machine);
    NodeStatus {
        group: name.group(),
        name,
        phase: Phase::Failed,
        addresses: machine.addresses.iter().map(ToString::to_string).collect(),
        id: machine.id.to_string(),
        since: machine.created_at,
        waiting_for: String::new(),
        reason: "this machine is not recorded; the next `muster up` adopts or removes it".to_owned(),
        agent: None,
        health: None,
        peers: None,
        drained: false,
        worker: None,
    }
}
