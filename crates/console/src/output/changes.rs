//! Writes the progress of a run as lines for logs and pipes: one for each change, and the nodes that are still waiting
//! every ten seconds. In large runs, nodes with the same change share a line.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use muster_api::{EventBody, StepOutcome};
use muster_app::units::duration;
use muster_types::{NodeName, Phase, fold_names};

use crate::output::events::{RunProgress, permanent_lines, tone};
use crate::output::printer::{Tone, one_line};
use crate::output::{Printer, UNFOLDED_NODES_MAX};

/// Interval for repeating what a node is waiting for.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of reasons that get their own line for each phase; later ones appear with the next repetition.
const REASONS_MAX: usize = 8;
/// How long a line waits for further nodes with the same change.
const FOLD_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Changes {
    /// What was last printed for each node and image.
    printed: BTreeMap<String, PrintedState>,
    /// In the order of their first events.
    held: Vec<HeldLine>,
}

/// A line that waits for further nodes.
struct HeldLine {
    /// When the first and the last node were added.
    first: Instant,
    last: Instant,
    /// The text before and after the nodes.
    start: String,
    end: String,
    nodes: Vec<NodeName>,
}

struct PrintedState {
    at: Instant,
    phase: Option<Phase>,
    /// The reasons printed in this phase, without numbers: `unpacking 3 of 30` and `unpacking 4 of 30` are the same.
    reasons: BTreeSet<String>,
}

impl Changes {
    /// Returns the line for an event, unless it repeats the previous one, or is held for `folded`.
    pub(super) fn line(&mut self, event: &EventBody, progress: &RunProgress, printer: &Printer) -> Option<String> {
        let elapsed = duration(progress.started.elapsed().as_millis());
        match event {
            EventBody::Phase { node, phase, waiting_for, reason } => {
                let why = if reason.is_empty() { waiting_for } else { reason };
                if !self.is_news(node.as_str(), Some(*phase), why) {
                    return None;
                }
                let phase = printer.tone(&format!("{:<11}", printer.phase_word(node, *phase)), tone(*phase));
                let usually = progress.nodes.get(node).and_then(|seen| seen.usually);
                let usually =
                    usually.map(|time| format!("  (usually {})", duration(time.as_millis()))).unwrap_or_default();
                let end = format!("  {phase}  {}{usually}", one_line(why)).trim_end().to_owned();
                let host = printer.other_host(node).map(|host| format!("  (host {host})")).unwrap_or_default();
                self.of_node(node, String::new(), end, progress).map(|line| line + &host)
            }
            EventBody::Warning { node: Some(node), message } => {
                let start = format!("{} ", printer.tone("warning:", Tone::Busy));
                self.of_node(node, start, format!(": {}", one_line(message)), progress)
            }
            EventBody::Image { image, step, .. } => {
                let step = if step.is_empty() { "ready" } else { step };
                let name = format!("image {image}");
                self.is_news(&name, None, step).then(|| format!("{elapsed:>7}  {name}  {}", one_line(step)))
            }
            EventBody::Step { node, step, outcome: StepOutcome::Failed, .. } => {
                let end = format!("  {}  {step}", printer.tone("step failed", Tone::Bad));
                self.of_node(node, String::new(), end, progress)
            }
            other => Some(format!("{elapsed:>7}  {}", permanent_lines(other, printer)?)),
        }
    }

    fn of_node(&mut self, node: &NodeName, start: String, end: String, progress: &RunProgress) -> Option<String> {
        if progress.nodes.len() <= UNFOLDED_NODES_MAX {
            return Some(format!("{:>7}  {start}{node}{end}", duration(progress.started.elapsed().as_millis())));
        }
        // The lines of each node keep their order.
        let now = Instant::now();
        let after = self.held.iter().rposition(|line| line.nodes.contains(node)).map_or(0, |position| position + 1);
        match self.held[after..].iter_mut().find(|line| line.start == start && line.end == end) {
            Some(line) => {
                line.nodes.push(node.clone());
                line.last = now;
            }
            None => self.held.push(HeldLine { first: now, last: now, start, end, nodes: vec![node.clone()] }),
        }
        None
    }

    /// Returns the held lines if the first has waited long enough, or if the run has ended.
    pub(super) fn folded(&mut self, progress: &RunProgress, has_ended: bool) -> Vec<String> {
        if !has_ended && self.held.first().is_none_or(|line| line.first.elapsed() < FOLD_TIME) {
            return Vec::new();
        }
        let text = |HeldLine { last, start, end, nodes, .. }| {
            let elapsed = duration(Instant::duration_since(&last, progress.started).as_millis());
            format!("{elapsed:>7}  {start}{}{end}", fold_names(nodes.iter().map(NodeName::as_str)))
        };
        self.held.drain(..).map(text).collect()
    }

    fn is_news(&mut self, subject: &str, phase: Option<Phase>, reason: &str) -> bool {
        let now = Instant::now();
        let new = || PrintedState { at: now, phase, reasons: BTreeSet::new() };
        let reported = self.printed.entry(subject.to_owned()).or_insert_with(new);
        if reported.phase != phase {
            *reported = new();
        }
        let is_news = reported.reasons.len() < REASONS_MAX && reported.reasons.insert(without_numbers(reason));
        if is_news {
            reported.at = now;
        }
        is_news
    }

    /// Returns a line for each reason to wait, with its nodes, if nothing was printed about one of them for a while.
    pub(super) fn waits(&mut self, progress: &RunProgress, printer: &Printer) -> Vec<String> {
        let silent = |reported: &PrintedState, limit| reported.at.elapsed() >= limit;
        let is_waiting = |phase| !matches!(phase, Phase::Ready | Phase::Failed | Phase::Stopped);
        let nodes = progress.nodes.iter().filter(|(_, seen)| is_waiting(seen.phase));
        let names: Vec<String> = nodes
            .map(|(node, _)| node.to_string())
            .chain(progress.images.keys().map(|image| format!("image {image}")))
            .collect();
        if !names.iter().any(|name| self.printed.get(name).is_none_or(|reported| silent(reported, REPEAT_INTERVAL))) {
            return Vec::new();
        }
        // Includes nodes that are due soon, so that all are printed at the same time.
        let due = names
            .into_iter()
            .filter(|name| self.printed.get(name).is_none_or(|reported| silent(reported, REPEAT_INTERVAL / 2)));
        let due: BTreeSet<String> = due.collect();
        for name in &due {
            if let Some(reported) = self.printed.get_mut(name) {
                reported.at = Instant::now();
            }
        }
        still(progress, &due, printer)
    }
}

fn still(progress: &RunProgress, due: &BTreeSet<String>, printer: &Printer) -> Vec<String> {
    let elapsed = duration(progress.started.elapsed().as_millis());
    let images = progress.images.iter().map(|(image, image_progress)| (format!("image {image}"), &image_progress.step));
    let images = images.filter(|(name, _)| due.contains(name));
    let images = images.map(|(name, step)| format!("{elapsed:>7}  {name}  {step}"));
    let mut waits: BTreeMap<(Phase, &str, &str), Vec<&str>> = BTreeMap::new();
    for (node, seen) in progress.nodes.iter().filter(|(node, _)| due.contains(node.as_str())) {
        waits
            .entry((seen.phase, printer.phase_word(node, seen.phase), &seen.waiting_for))
            .or_default()
            .push(node.as_str());
    }
    let nodes = waits.into_iter().map(|((phase, word, waiting_for), nodes)| {
        let said = nodes.iter().find_map(|node| Some((node, progress.output(node)?)));
        let said = said.map(|(node, line)| format!("; last output of {node}: {line}")).unwrap_or_default();
        let phase = printer.tone(&format!("{word:<11}"), tone(phase));
        format!("{elapsed:>7}  {}  {phase}  {}{said}", fold_names(nodes), one_line(waiting_for)).trim_end().to_owned()
    });
    images.chain(nodes).collect()
}

/// Removes digits, so that `unpacking 3 of 30` and `unpacking 4 of 30` are printed once.
fn without_numbers(step: &str) -> String {
    step.chars().filter(|letter| !letter.is_ascii_digit()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Format;
    use muster_app::durations::UsualDurations;

    fn phase(node: &str, phase: Phase, waiting_for: &str) -> EventBody {
        EventBody::Phase {
            node: NodeName::new(node).unwrap(),
            phase,
            waiting_for: waiting_for.to_owned(),
            reason: String::new(),
        }
    }

    /// Removes the time at the beginning.
    fn words(line: &str) -> &str {
        line.trim_start().split_once("  ").unwrap().1
    }

    #[test]
    fn a_silent_run_prints_what_it_is_waiting_for() {
        let mut progress = RunProgress::new(UsualDurations::default());
        progress.take(&phase("db-1", Phase::Ready, ""));
        for node in ["web-1", "web-2", "web-3"] {
            progress.take(&phase(node, Phase::Configuring, "step 2 of 3: runcmd[0]"));
        }
        let text = "Get:1 packages\nwaiting for the mirror\n".to_owned();
        let (node, step) = (NodeName::new("web-2").unwrap(), "runcmd[0]".to_owned());
        progress.take(&EventBody::Output { node, step, stream: muster_api::LogStream::Stdout, text });
        progress.take(&phase("late-1", Phase::Planned, "group web"));
        let lines = Changes::default().waits(&progress, &Printer::new(Format::Text));
        let lines: Vec<&str> = lines.iter().map(|line| words(line)).collect();
        let last = "web-[1-3]  configuring  step 2 of 3: runcmd[0]; last output of web-2: waiting for the mirror";
        assert_eq!(lines, ["late-1  planned      group web", last]);
    }

    #[test]
    fn many_nodes_with_the_same_change_share_a_line() {
        let (mut progress, printer) = (RunProgress::new(UsualDurations::default()), Printer::new(Format::Text));
        let nodes: Vec<NodeName> = (1..=200).map(|number| format!("n{number}").parse().unwrap()).collect();
        printer.set_on_hosts(&nodes[..199].iter().map(|node| (node.clone(), format!("host-of-{node}"))).collect());
        for node in &nodes {
            progress.take(&phase(node.as_str(), Phase::Planned, ""));
        }
        let mut changes = Changes::default();
        for node in &nodes {
            let warning = EventBody::Warning { node: Some(node.clone()), message: "its disk is full".to_owned() };
            for event in [phase(node.as_str(), Phase::Creating, ""), warning] {
                assert_eq!(changes.line(&event, &progress, &printer), None);
            }
        }

        let lines = changes.folded(&progress, true);
        let lines: Vec<&str> = lines.iter().map(|line| words(line)).collect();
        let expected = [
            "n[1-199]  adding",
            "warning: n[1-199]: its disk is full",
            "n200  creating",
            "warning: n200: its disk is full",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn only_changes_get_a_line() {
        let (progress, printer) = (RunProgress::new(UsualDurations::default()), Printer::new(Format::Text));
        let mut changes = Changes::default();
        let image = |step: &str| EventBody::Image {
            image: "debian-12".to_owned(),
            step: step.to_owned(),
            detail: String::new(),
        };
        let events = [
            image("unpacking 1 of 58"),
            phase("db-1", Phase::Planned, "image debian-12: unpacking 1 of 58"),
            image("unpacking 2 of 58"),
            phase("db-1", Phase::Planned, "image debian-12: unpacking 2 of 58"),
            image(""),
            phase("db-1", Phase::Checking, "port 80: connection refused"),
            phase("db-1", Phase::Checking, "port 80: no answer"),
            phase("db-1", Phase::Checking, "port 80: connection refused"),
            phase("db-1", Phase::Ready, ""),
        ];
        let lines: Vec<String> = events.iter().filter_map(|event| changes.line(event, &progress, &printer)).collect();
        let lines: Vec<&str> = lines.iter().map(|line| words(line)).collect();
        let expected = [
            "image debian-12  unpacking 1 of 58",
            "db-1  planned      image debian-12: unpacking 1 of 58",
            "image debian-12  ready",
            "db-1  checking     port 80: connection refused",
            "db-1  checking     port 80: no answer",
            "db-1  ready",
        ];
        assert_eq!(lines, expected);
        assert!(changes.waits(&progress, &printer).is_empty(), "no node is waiting");
    }
}
