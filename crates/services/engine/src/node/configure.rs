//! Renders a node's configuration once the addresses it uses are known, and has the agent apply it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use muster_api::{ApplyEvent, ApplyRequest, ConfigPhase, EventBody, StepOutcome};
use muster_cloudinit::edit::EditedCommands;
use muster_cloudinit::{Document, Purpose, Step};
use muster_recipe::System;
use muster_spec::DEFAULT_TIMEOUT;
use muster_stdx::Backoff;
use muster_types::Phase;
use tokio::time::Instant;

use crate::EngineError;
use crate::agents::link::{AgentLink, LinkError};
use crate::agents::package_route::PackageRoute;
use crate::compile::{Members, RenderFault, Rendered};
use crate::engine::name_list::some;
use crate::inspect::foreign_data::host_of;
use crate::inspect::protection;
use crate::inspect::way_in::WayIn;
use crate::members::state::Blocked;
use crate::members::versions::Version;
use crate::node::context::{NodeRun, Source};
use crate::node::from_owner::{downloads, packages};
use crate::node::volumes::presence;
use crate::node::{checks, content, turns};
use crate::planning::edits::change::EDITED_COMMANDS;
use crate::planning::edits::executed_commands::{Rendering, as_run};
use crate::planning::systems;
use crate::records::lineage;
use crate::resources::configuration::package_servers;
use crate::run::fault::{Fault, LOG_LINES_MAX, Stop};
use crate::run::retry::Tries;
use crate::run::stragglers::Straggler;
use crate::stored::{self, Applied};

/// The step of a configuration that installs packages.
pub(crate) const PACKAGES: &str = "packages";

/// When the reload steps of a configuration run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reloads {
    IfChanged,
    /// Even if nothing has changed.
    Always,
}

/// Progress of the configuration, over all connections that were needed.
#[derive(Default)]
struct Progress {
    /// Steps whose end was reported; after a reconnect, the stream starts again from the beginning.
    reported: BTreeSet<String>,
    warned: BTreeSet<String>,
    step: Option<String>,
    index: usize,
    total: usize,
    timeout_ms: Option<u64>,
    log: VecDeque<String>,
    failed: Option<Fault>,
    /// Whether that step could not fetch its source.
    lacks_source: bool,
    /// Whether the agent still has to be told to run the reloads again.
    reloads: bool,
}

/// For a node that has booted with a new root: applies its recorded configuration, whatever the file says now, and runs the checks.
pub(crate) async fn restore(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let (_, mut rendered) = render(node).await?;
    match stored::applied(&node.record) {
        Applied::Nothing => {}
        Applied::Known(document) => rendered.document = document.clone(),
        Applied::Unreadable => {
            let hint = "run `muster up`, which applies the file instead";
            return Err(Fault::new("its recorded configuration cannot be read", hint).into());
        }
    }
    node.enter(Phase::Configuring, "").await;
    let link = node.link()?;
    apply(node, &link, &rendered, Reloads::IfChanged).await?;
    become_healthy(node, &link, &rendered).await
}

/// For a new machine whose system the plan could not know.
pub(super) async fn check_system(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let is_new = node.record.document_hash.is_none();
    let Some(desired) = node.desired.filter(|desired| is_new && !desired.recipes.systems.is_empty()) else {
        return Ok(());
    };
    let reported = |members: &Members| System::of_fact(&members.0.get(&desired.name)?.facts.as_ref()?.os);
    let Some(system) = node.run.state.with_members(reported) else { return Ok(()) };
    let warnings = systems::check([(desired, &system)].into_iter()).map_err(|error| {
        // Another machine would have the same system.
        node.tries = Tries::new(None);
        Fault::new(error.to_string(), error.hint())
    })?;
    let is_planned = host_of(desired).is_some() || desired.image.as_deref().and_then(System::of_image).is_some();
    for warning in warnings.into_iter().filter(|_| !is_planned) {
        node.run.emitter.warn(None, warning).await;
    }
    Ok(())
}

/// Waits for its health checks. If they fail and nothing was changed on the node, its reloads run once more.
pub(super) async fn become_healthy(
    node: &mut NodeRun<'_>,
    link: &Arc<dyn AgentLink>,
    rendered: &Rendered,
) -> Result<(), Stop> {
    let failed = match checks::run_checks(node, link, rendered).await {
        Err(Stop::Node(fault)) if node.tally.changed == 0 && has_reloads(&rendered.document) => fault,
        result => return result,
    };
    node.run.emitter.warn(Some(node.name()), format!("{}; its reloads run again", failed.reason)).await;
    apply(node, link, rendered, Reloads::Always).await?;
    if node.tally.changed == 0 { Err(Stop::Node(failed)) } else { checks::run_checks(node, link, rendered).await }
}

/// Renders its configuration; also returns the version of the member list that was used.
pub(crate) async fn render(node: &mut NodeRun<'_>) -> Result<(Version, Rendered), Stop> {
    loop {
        let version = node.run.state.version();
        let render = |members: &Members| {
            let rendered = node.run.desired_state.render(node.name(), members);
            let rendering = Rendering { desired_state: node.run.desired_state, node: node.name(), members };
            rendered.map(|rendered| as_run(rendering, rendered, Some(&node.record)))
        };
        let mut rendered = node.run.state.with_members(render);
        // Peers that wait for their turn to be replaced still have their addresses; a second pass corrects them.
        let group = &node.action.group;
        let takes_turns =
            node.run.config.policy.batch.is_some() || turns::is_in_quorum(node) || node.run.replacing.contains(group);
        if rendered.as_ref().map_or(takes_turns, |rendered| rendered.follows) {
            rendered = node.run.state.with_leaving(render).unwrap_or(rendered);
        }
        let wanted = match rendered {
            Ok(rendered) => return Ok((version, without_changed_commands(node, rendered))),
            Err(RenderFault::Waiting(wanted)) => wanted,
            Err(RenderFault::Bad(diagnostics)) => {
                let messages: Vec<&str> = diagnostics.iter().map(|d| d.message.as_str()).collect();
                let reason = format!("its configuration cannot be rendered: {}", messages.join("; "));
                let hint = diagnostics.first().map(|d| d.hint.clone()).unwrap_or_default();
                return Err(Fault::new(reason, hint).into());
            }
        };
        let blocked = |blocked: Blocked| {
            let hint = "remove that address from the template, or change the `needs` of the groups";
            Stop::from(Fault::new(blocked.reason, hint))
        };
        node.run.state.check_wanted(&wanted).map_err(blocked)?;
        node.enter(Phase::Configuring, &format!("the address of {}", some(&wanted))).await;
        node.run.state.addresses(node.name(), &wanted).await.map_err(blocked)?;
    }
}

/// If commands that the machine has already run were changed, only the other changes are applied. What is left out is
/// reported, and the next plan shows it again.
fn without_changed_commands(node: &mut NodeRun<'_>, rendered: Rendered) -> Rendered {
    node.outdated.clear();
    let is_approved = node
        .run
        .changes
        .iter()
        .any(|change| change.name == EDITED_COMMANDS && change.node.as_ref() == Some(node.name()));
    // Its record may be older than its document, after a killed run or a restore.
    let config = node.run.replies.get(node.name()).and_then(|reply| reply.as_ref().ok()?.config.as_ref());
    if is_approved || config.is_some_and(|config| config.hash == rendered.document.hash()) {
        return rendered;
    }

    // Where the edited commands cannot be left out, the agent refuses them by its journal.
    let Applied::Known(applied) = stored::applied(&node.record) else { return rendered };
    match EditedCommands::between(applied, &rendered.document) {
        Some(EditedCommands { reason, rest: Some(document), .. }) => {
            node.outdated = reason;
            Rendered { document, ..rendered }
        }
        _ => rendered,
    }
}

/// Reconnects if the connection breaks, since a configuration may reboot its node.
pub(crate) async fn apply(
    node: &mut NodeRun<'_>,
    link: &Arc<dyn AgentLink>,
    rendered: &Rendered,
    reloads: Reloads,
) -> Result<(), Stop> {
    node.run.config.links.store_derived_secrets();
    Box::pin(content::supply(node, link.as_ref(), &rendered.document)).await?;
    let reload = reloads == Reloads::Always;
    let limit = node.desired.and_then(|desired| desired.timeout);
    let steps = &rendered.document.steps;
    let offered = downloads::offered(steps);
    let way_in = Box::pin(way_in(node, steps)).await;
    let limit = limit.unwrap_or_else(|| DEFAULT_TIMEOUT.saturating_add(command_timeouts(steps)));
    let deadline = Instant::now() + limit;
    if !node.outdated.is_empty() {
        let message = format!(
            "{}; this change is not applied to the existing machine, use `muster node replace {}` for it",
            node.outdated,
            node.name()
        );
        node.run.emitter.warn(Some(node.name()), message).await;
    }
    let limits = &node.run.config.limits;
    let mut backoff = Backoff::new(limits.pause_first, limits.pause_longest).until(deadline);
    let mut progress = Progress { reloads: reload, ..Progress::default() };
    let mut reported = String::new();
    let mut supplied = BTreeSet::new();
    let route = PackageRoute::new(package_servers::approved(node.run.changes), steps);
    loop {
        let offered_sources = offered.difference(&supplied).cloned().collect();
        let mut request = ApplyRequest { reload: progress.reloads, offered_sources, ..request(node, rendered)? };
        way_in.add_to(&mut request.origins);
        let work = Box::pin(apply_once(node, link, &request, &mut progress));
        let applied = tokio::time::timeout_at(deadline, route.open_during(link.as_ref(), work)).await;
        let error = match applied {
            Ok(Ok(())) => match progress.failed.take() {
                None => return Ok(()),
                Some(fault)
                    if let Some(step) = fault.step.clone()
                        && (step == PACKAGES || progress.lacks_source)
                        && supplied.insert(step.clone()) =>
                {
                    let tries_again = if step == PACKAGES {
                        packages::install_from_owner(node, link.as_ref()).await?
                    } else {
                        Box::pin(downloads::send(node, link.as_ref(), &rendered.document, &step)).await?
                            || offered.contains(&step)
                    };
                    if !tries_again {
                        return Err(fault.into());
                    }
                    progress = Progress { reloads: reload, ..Progress::default() };
                    continue;
                }
                Some(fault) => return Err(fault.into()),
            },
            Ok(Err(error)) if !error.is_temporary() => return Err(refused(&error).into()),
            Ok(Err(error)) => error,
            Err(_) => return Err(progress.out_of_time(limit.as_secs()).into()),
        };
        let Some(pause) = backoff.pause_before_deadline() else {
            return Err(progress.out_of_time(limit.as_secs()).into());
        };
        if reported != error.to_string() {
            reported = error.to_string();
            node.enter(Phase::Configuring, &format!("its agent: {reported}")).await;
        }
        node.wait_for_agent(pause).await?;
    }
}

async fn way_in(node: &NodeRun<'_>, steps: &[Step]) -> WayIn {
    let Some(desired) = node.desired else { return WayIn::default() };
    let former = match stored::applied(&node.record) {
        Applied::Nothing => return WayIn::default(),
        Applied::Unreadable => None,
        Applied::Known(former) => Some(former.steps.as_slice()),
    };
    WayIn::for_edit(node.run.config, desired, former, steps).await
}

fn request(node: &NodeRun<'_>, rendered: &Rendered) -> Result<ApplyRequest, Stop> {
    let origins = node.desired.map(|desired| protection::origins(Some(&node.record), desired, rendered));
    let lineage = lineage::read(&*node.run.config.store, &node.record.cluster);
    let lineage = lineage.map_err(EngineError::store("read the earlier runs"))?;
    Ok(ApplyRequest {
        generation: node.run.hold.check()?,
        hash: rendered.document.hash().to_owned(),
        document: rendered.document.text().to_owned(),
        step_timeout_ms: node.desired.and_then(|desired| desired.timeout).and_then(milliseconds),
        reload: false,
        origins: muster_api::Origins {
            approved: crate::resources::configuration::removed_items(node.run.changes),
            accepts_data: presence::acceptance(node),
            is_earlier: node.source == Source::FormerFile || node.run.desired_state.is_rollback(),
            ..origins.unwrap_or_default()
        },
        is_on_trial: node.source == Source::PlannedFile && node.is_on_trial(),
        withholds_access: node.source == Source::FormerFile || !node.run.restores_access,
        offered_sources: Vec::new(),
        lineage: Some(Box::new(lineage)),
    })
}

/// Applies the document over one connection. `Ok` when it is finished, successfully or not.
async fn apply_once(
    node: &mut NodeRun<'_>,
    link: &Arc<dyn AgentLink>,
    request: &ApplyRequest,
    progress: &mut Progress,
) -> Result<(), LinkError> {
    let mut events = link.apply(request).await?;
    // The agent has recorded the request for reloads, and continues even if this connection breaks.
    progress.reloads = false;
    // If the file sets a timeout, only that applies.
    let may_hang = node.desired.is_some_and(|desired| desired.timeout.is_none());
    loop {
        let silence = node.run.config.limits.silence;
        let next = tokio::select! {
            biased;
            event = events.next() => event,
            found = node.run.pace.wait_until_straggling(&node.action.group, silence, node.has_failed), if may_hang => {
                progress.failed = Some(progress.hangs(found));
                return Ok(());
            }
        };
        let Some(event) = next else { break };
        match event? {
            ApplyEvent::Finished { phase, changed, .. } => {
                node.tally.changed = node.tally.changed.max(changed);
                if phase == ConfigPhase::Failed && progress.failed.is_none() && request.origins.held.is_empty() {
                    progress.failed = Some(Fault::new("its configuration failed", logs_hint(node)));
                }
                return Ok(());
            }
            event => emit_event(node, event, progress).await,
        }
    }
    Err(LinkError::Unreachable { reason: "the connection was closed before the configuration finished".to_owned() })
}

/// Whether a warning is about a file that commands are meant to change.
fn is_intended(node: &NodeRun<'_>, warning: &str) -> bool {
    let file = muster_api::sentences::file_changed_by_command(warning);
    file.zip(node.desired).is_some_and(|(path, desired)| desired.recipes.changed_by_commands.contains(path))
}

async fn emit_event(node: &NodeRun<'_>, event: ApplyEvent, progress: &mut Progress) {
    match event {
        ApplyEvent::Warning { message } => {
            if !is_intended(node, &message) && progress.warned.insert(message.clone()) {
                node.run.emitter.warn(Some(node.name()), message).await;
            }
        }
        ApplyEvent::Started { step, index, total, timeout_ms } => {
            (progress.index, progress.total, progress.timeout_ms) = (index, total, timeout_ms);
            if !progress.reported.contains(&step) && progress.step.as_ref() != Some(&step) {
                emit_step(node, &step, StepOutcome::Running, progress).await;
            }
            progress.step = Some(step);
            progress.log.clear();
        }
        ApplyEvent::Output { step, stream, text } => {
            progress.keep(&text);
            if !progress.reported.contains(&step) {
                node.run.emitter.emit(EventBody::Output { node: node.name().clone(), step, stream, text }).await;
            }
        }
        ApplyEvent::Done { step, outcome, .. } => {
            if !progress.reported.contains(&step) {
                emit_step(node, &step, outcome, progress).await;
                progress.reported.insert(step);
            }
        }
        ApplyEvent::Failed { step, exit_code, message, log } => {
            emit_step(node, &step, StepOutcome::Failed, progress).await;
            progress.lacks_source |= exit_code == Some(muster_cloudinit::Source::UNREACHABLE);
            let code = exit_code.map(|code| format!(" (exit code {code})")).unwrap_or_default();
            let log = if log.is_empty() { progress.log.iter().cloned().collect() } else { log };
            let reason = format!("{step} failed: {message}{code}");
            let fault = Fault::new(reason, logs_hint(node));
            if progress.failed.as_ref().is_some_and(|first| first.step.as_ref() != Some(&step)) {
                // Removals and revocations go on after a failure.
                node.run.emitter.warn(Some(node.name()), fault.reason).await;
            } else {
                progress.failed = Some(Fault { step: Some(step), log: last_lines(log), ..fault });
            }
        }
        ApplyEvent::Finished { .. } => {}
    }
}

async fn emit_step(node: &NodeRun<'_>, step: &str, outcome: StepOutcome, progress: &Progress) {
    let body = EventBody::Step {
        node: node.name().clone(),
        step: step.to_owned(),
        outcome,
        index: progress.index,
        total: progress.total,
        timeout_ms: progress.timeout_ms,
    };
    node.run.emitter.emit(body).await;
}

fn logs_hint(node: &NodeRun<'_>) -> String {
    let (name, cluster) = (node.name(), node.run.desired_state.cluster());
    let up = match node.run.desired_state.file() {
        "" | "-" | "cluster.yaml" => "muster up".to_owned(),
        file => format!("muster up {file}"),
    };
    format!("see the full log with `muster logs {name} -c {cluster}`, correct the file, then run `{up}` again")
}

impl Progress {
    fn keep(&mut self, text: &str) {
        for line in text.lines() {
            if self.log.len() == LOG_LINES_MAX {
                self.log.pop_front();
            }
            self.log.push_back(line.to_owned());
        }
    }

    fn out_of_time(&self, seconds: u64) -> Fault {
        let hint = "the node continues with it: run `muster up` again later. Run commands that never end in the \
                    background (`&`) or as a service, or raise the group's `timeout` in the cluster file";
        self.late(format!("its configuration took longer than {seconds} s{}", self.at()), hint)
    }

    fn hangs(&self, found: Straggler) -> Fault {
        let Straggler { silent, others, slowest } = found;
        let (silent, slowest) = (silent.as_secs(), slowest.as_secs() + 1);
        let hint = "the node continues with it: run `muster up` again later. Run commands that never end in the \
                    background (`&`) or as a service, or set the group's `timeout` in the cluster file to wait that long";
        let message = format!(
            "its configuration has made no progress for {silent} s{}; {others} others of its group finished within {slowest} s",
            self.at()
        );
        self.late(message, hint)
    }

    fn at(&self) -> String {
        self.step.as_ref().map(|step| format!(", in {step}")).unwrap_or_default()
    }

    fn late(&self, message: String, hint: &str) -> Fault {
        Fault { step: self.step.clone(), log: self.log.iter().cloned().collect(), ..Fault::timeout(message, hint) }
    }
}

fn has_reloads(document: &Document) -> bool {
    document.steps.iter().any(|step| step.purpose() == Purpose::Service)
}

/// The sum of the commands' own timeouts.
fn command_timeouts(steps: &[Step]) -> Duration {
    steps.iter().filter_map(Step::timeout).fold(Duration::ZERO, Duration::saturating_add)
}

fn milliseconds(span: Duration) -> Option<u64> {
    u64::try_from(span.as_millis()).ok()
}

fn last_lines(mut log: Vec<String>) -> Vec<String> {
    log.split_off(log.len().saturating_sub(LOG_LINES_MAX))
}

fn refused(error: &LinkError) -> Fault {
    let hint = match error {
        LinkError::Refused { hint, .. } if !hint.is_empty() => hint.clone(),
        _ => "check the node with `muster status`, then run `muster up` again".to_owned(),
    };
    Fault::new(format!("its agent has rejected the configuration: {error}"), hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeouts_of_commands_add_up() {
        let document = "runcmd: [one, {command: two, timeout: 1h}, {command: three, timeout: 30m}]\n";
        assert_eq!(command_timeouts(&Document::parse(document).unwrap().steps), Duration::from_mins(90));
    }
}
