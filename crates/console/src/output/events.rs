//! Shows the events of a run: as a live display on a terminal, else as lines.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use muster_api::{Event, EventBody, StepOutcome};
use muster_app::durations::{SHOWN_MIN, UsualDurations};
use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_app::units::duration;
use muster_types::{ClusterName, NodeName, Phase};
use tokio::sync::mpsc;

use crate::output::changes::Changes;
use crate::output::live::Live;
use crate::output::printer::{Tone, one_line};
use crate::output::{Format, Printer, UNFOLDED_NODES_MAX};

/// Interval for updating times in the live display; events are shown immediately.
const TICK: Duration = Duration::from_millis(200);
/// Maximum length of an output line that is shown.
const OUTPUT_MAX: usize = 100;

/// The state of one node in this run.
#[derive(Debug, Clone)]
pub(crate) struct Seen {
    pub phase: Phase,
    pub since: Instant,
    pub waiting_for: String,
    pub reason: String,
    /// The last line printed by its current step.
    pub output: String,
    /// The usual duration of this phase, if it is long enough to be shown.
    pub usually: Option<Duration>,
}

/// The state of all nodes in a run, according to its events.
#[derive(Debug, Clone)]
pub(crate) struct RunProgress {
    pub started: Instant,
    pub nodes: BTreeMap<NodeName, Seen>,
    /// Images that are being built.
    pub images: BTreeMap<String, ImageProgress>,
    pub cluster: Option<ClusterName>,
    pub usual: UsualDurations,
}

/// The state of an image build.
#[derive(Debug, Clone)]
pub(crate) struct ImageProgress {
    pub since: Instant,
    pub step: String,
    pub detail: String,
}

impl RunProgress {
    pub(crate) fn new(usual: UsualDurations) -> Self {
        Self { started: Instant::now(), nodes: BTreeMap::new(), images: BTreeMap::new(), cluster: None, usual }
    }

    pub(super) fn output(&self, node: &str) -> Option<&str> {
        let (_, seen) = self.nodes.iter().find(|(name, _)| name.as_str() == node)?;
        Some(seen.output.as_str()).filter(|line| !line.is_empty())
    }

    /// Processes an event. Returns true if the display changes.
    pub(super) fn take(&mut self, event: &EventBody) -> bool {
        match event {
            EventBody::RunStarted { cluster, .. } => {
                self.cluster = Some(cluster.clone());
                false
            }
            EventBody::Phase { node, phase, waiting_for, reason } => {
                let seen = self.nodes.entry(node.clone()).or_insert_with(|| Seen {
                    phase: *phase,
                    since: Instant::now(),
                    waiting_for: String::new(),
                    reason: String::new(),
                    output: String::new(),
                    usually: None,
                });
                seen.output.clear();
                if seen.phase != *phase {
                    if let (Some(cluster), true) = (&self.cluster, is_step(seen.phase) && *phase != Phase::Failed) {
                        self.usual.learn(cluster, node, seen.phase, seen.since.elapsed());
                    }
                    seen.phase = *phase;
                    seen.since = Instant::now();
                }
                let usually = self.cluster.as_ref().and_then(|cluster| self.usual.of(cluster, node, *phase));
                seen.usually = usually.filter(|usually| is_step(*phase) && *usually >= SHOWN_MIN);
                seen.waiting_for.clone_from(waiting_for);
                seen.reason.clone_from(reason);
                true
            }
            EventBody::Step { node, step, outcome, index, total, timeout_ms } => {
                let Some(seen) = self.nodes.get_mut(node) else { return false };
                if *outcome == StepOutcome::Running {
                    let limit = timeout_ms.map(|limit| format!(" (at most {})", duration(limit.into())));
                    seen.waiting_for = format!("step {} of {total}: {step}{}", index + 1, limit.unwrap_or_default());
                    seen.output.clear();
                }
                true
            }
            EventBody::Output { node, text, .. } => {
                let last = text.lines().rfind(|line| !line.trim().is_empty());
                if let (Some(seen), Some(line)) = (self.nodes.get_mut(node), last) {
                    seen.output = printable(line);
                }
                // Shown with the next update.
                false
            }
            EventBody::Image { image, step, .. } if step.is_empty() => {
                self.images.remove(image);
                true
            }
            EventBody::Image { image, step, detail } => {
                let new = || ImageProgress { since: Instant::now(), step: String::new(), detail: String::new() };
                let image_progress = self.images.entry(image.clone()).or_insert_with(new);
                image_progress.step.clone_from(step);
                image_progress.detail.clone_from(detail);
                true
            }
            EventBody::RunFinished { .. }
            | EventBody::Checked { .. }
            | EventBody::Warning { .. }
            | EventBody::Failed { .. } => true,
            _ => false,
        }
    }
}

/// Converts a line of program output to printable text.
fn printable(line: &str) -> String {
    // Progress bars overwrite earlier text with carriage returns.
    let last = line.rsplit('\r').find(|part| !part.trim().is_empty()).unwrap_or_default();
    last.trim().chars().map(|letter| if letter.is_control() { ' ' } else { letter }).take(OUTPUT_MAX).collect()
}

/// Whether the duration of a phase depends only on the node itself.
fn is_step(phase: Phase) -> bool {
    matches!(phase, Phase::Creating | Phase::Booting | Phase::Joining | Phase::Configuring | Phase::Checking)
}

pub fn tone(phase: Phase) -> Tone {
    match phase {
        Phase::Ready => Tone::Good,
        Phase::Failed => Tone::Bad,
        Phase::Planned | Phase::Stopped => Tone::Quiet,
        _ => Tone::Busy,
    }
}

/// Shows events until the sender is dropped.
pub async fn show(mut events: mpsc::Receiver<Event>, printer: &Printer, paths: &Paths) -> Result<(), Failure> {
    let mut progress = RunProgress::new(UsualDurations::open(paths));
    let mut live = printer.live.then(|| Live::new(printer));
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut changes = Changes::default();
    loop {
        tokio::select! {
            // Cancelling the receive loses no event: it stays in the channel.
            event = events.recv() => {
                let Some(event) = event else { break };
                if printer.format == Format::JsonLines {
                    printer.json_line(&event)?;
                    continue;
                }
                let news = progress.take(&event.body);
                match &mut live {
                    Some(live) => {
                        let text = match &event.body {
                            EventBody::Warning { node: Some(_), .. } if progress.nodes.len() > UNFOLDED_NODES_MAX => {
                                changes.line(&event.body, &progress, printer)
                            }
                            other => permanent_lines(other, printer),
                        };
                        print(&Vec::from_iter(text), printer);
                        // Several events at the same time cause a single update.
                        if news && events.is_empty() {
                            live.draw(&progress);
                        }
                    }
                    None => {
                        if let Some(line) = changes.line(&event.body, &progress, printer) {
                            printer.note(&line);
                        }
                    }
                }
            }
            _ = tick.tick() => match &mut live {
                Some(live) => {
                    print(&changes.folded(&progress, false), printer);
                    live.draw(&progress);
                }
                None if printer.format != Format::JsonLines => {
                    print(&changes.folded(&progress, false), printer);
                    print(&changes.waits(&progress, printer), printer);
                }
                None => {}
            },
        }
    }
    if let Some(live) = live {
        live.finish();
    }
    print(&changes.folded(&progress, true), printer);
    progress.usual.save();
    Ok(())
}

fn print(lines: &[String], printer: &Printer) {
    if !lines.is_empty() {
        printer.note(&lines.join("\n"));
    }
}

/// Returns messages that stay visible above the live display.
pub(super) fn permanent_lines(event: &EventBody, printer: &Printer) -> Option<String> {
    match event {
        EventBody::Checked { provider, topic, found } => Some(format!("{provider}  {topic:<13}  {}", one_line(found))),
        EventBody::Warning { node, message } => {
            let node = node.as_ref().map(|node| format!("{node}: ")).unwrap_or_default();
            Some(format!("{} {node}{}", printer.tone("warning:", Tone::Busy), one_line(message)))
        }
        _ => None,
    }
}
