//! The live display on a terminal: one line for each node that is not ready yet, and a summary line.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use muster_app::units::duration;
use muster_types::{NodeName, Phase, fold_names, natural_order};
use parking_lot::Mutex;

use crate::output::events::{ImageProgress, RunProgress, Seen, tone};
use crate::output::printer::{Tone, one_line, shown, terminal_size};
use crate::output::{Printer, UNFOLDED_NODES_MAX};

/// Rows that are left free for the shell.
const ROWS_LEFT: usize = 4;

/// The current display, for other parts of the program that print messages.
static DRAWN: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// Writes to stderr above the display, if there is one, without disturbing it.
pub(super) fn above(write: impl FnOnce()) {
    let drawn = DRAWN.lock().clone();
    match drawn {
        Some(bar) => bar.suspend(write),
        None => write(),
    }
}

pub(crate) struct Live {
    bar: ProgressBar,
    printer: Printer,
}

impl Live {
    pub(super) fn new(printer: &Printer) -> Self {
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
        // The template is constant and valid; if it were not, the default style would apply.
        if let Ok(style) = ProgressStyle::with_template("{msg}") {
            bar.set_style(style);
        }
        *DRAWN.lock() = Some(bar.clone());
        Self { bar, printer: printer.clone() }
    }

    pub(crate) fn draw(&self, progress: &RunProgress) {
        let (columns, rows) = terminal_size();
        self.bar.set_message(shown(&drawing(progress, &self.printer, columns, rows.saturating_sub(ROWS_LEFT).max(3))));
    }

    pub(super) fn finish(self) {
        DRAWN.lock().take();
        self.bar.finish_and_clear();
    }
}

fn drawing(progress: &RunProgress, printer: &Printer, columns: usize, rows: usize) -> String {
    let mut busy: Vec<_> = progress.nodes.iter().filter(|(_, seen)| seen.phase != Phase::Ready).collect();
    busy.sort_by(|(a, _), (b, _)| natural_order(a.as_str(), b.as_str()));
    let states = states(&busy, printer);
    let width = states.iter().map(|state| state.nodes.len()).max().unwrap_or(0).min(columns / 3);
    let images = progress.images.iter().take(rows.saturating_sub(2));
    let mut lines: Vec<String> =
        images.map(|(name, image_progress)| image(name, image_progress, printer, columns)).collect();
    let room = rows - 1 - lines.len();
    lines.extend(states.iter().take(room).map(|state| line(state, width, printer, columns)));
    let ready = progress.nodes.len() - busy.len();
    let more = states.iter().skip(room).map(|state| state.count).sum::<usize>();
    let more = if more > 0 { format!(", {more} more not shown") } else { String::new() };
    let elapsed = duration(progress.started.elapsed().as_millis());
    lines.push(printer.tone(&format!("{ready} of {} ready, {elapsed}{more}", progress.nodes.len()), Tone::Strong));
    lines.join("\n")
}

/// One line of the display.
struct State<'a> {
    /// A node set.
    nodes: String,
    count: usize,
    phase: &'static str,
    /// Of the first node.
    seen: &'a Seen,
}

/// A line for each node; if there are many, one for all that do the same.
fn states<'a>(busy: &[(&NodeName, &'a Seen)], printer: &Printer) -> Vec<State<'a>> {
    let mut states: Vec<(State<'a>, Vec<&str>)> = Vec::new();
    for (node, seen) in busy {
        let phase = printer.phase_word(node, seen.phase);
        let is_same = |state: &State<'_>| {
            state.phase == phase && state.seen.waiting_for == seen.waiting_for && state.seen.reason == seen.reason
        };
        match states.iter_mut().find(|(state, _)| busy.len() > UNFOLDED_NODES_MAX && is_same(state)) {
            Some((_, nodes)) => nodes.push(node.as_str()),
            None => states.push((State { nodes: String::new(), count: 0, phase, seen }, vec![node.as_str()])),
        }
    }
    let names = |nodes: Vec<&str>| if let [node] = nodes[..] { printer.with_host(node) } else { fold_names(nodes) };
    states.into_iter().map(|(state, nodes)| State { count: nodes.len(), nodes: names(nodes), ..state }).collect()
}

/// Shortens the name so that there is room for the progress.
fn image(name: &str, image_progress: &ImageProgress, printer: &Printer, columns: usize) -> String {
    let age = duration(image_progress.since.elapsed().as_millis());
    let name: String = name.chars().take(columns / 3).collect();
    let detail = if image_progress.detail.is_empty() { String::new() } else { format!(": {}", image_progress.detail) };
    let head = format!("image {name}");
    let used = head.chars().count() + 2 + 8 + 2;
    let words: String =
        one_line(&format!("{}{detail}", image_progress.step)).chars().take(columns.saturating_sub(used + 1)).collect();
    format!("{}  {age:>8}  {words}", printer.tone(&head, Tone::Busy))
}

fn line(state: &State<'_>, width: usize, printer: &Printer, columns: usize) -> String {
    let State { nodes, count, phase, seen } = state;
    let name = if *count > 1 && nodes.len() > width { format!("{count} nodes") } else { nodes.clone() };
    let name = format!("{name:<width$}");
    let mut age = duration(seen.since.elapsed().as_millis());
    if let Some(usually) = seen.usually {
        age = format!("{age} of ~{}", duration(usually.as_millis()));
    }
    let why = if seen.reason.is_empty() { &seen.waiting_for } else { &seen.reason };
    let why = if seen.output.is_empty() { why.clone() } else { format!("{why}: {}", seen.output) };
    let phase = printer.tone(&format!("{phase:<11}"), tone(seen.phase));
    let used = name.len() + 2 + 11 + 2 + age.len().max(8) + 2;
    let why: String = one_line(&why).chars().take(columns.saturating_sub(used + 1)).collect();
    format!("{name}  {phase}  {age:>8}  {why}")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Instant;

    use super::*;
    use crate::output::Format;
    use muster_app::durations::UsualDurations;

    #[test]
    fn a_hundred_nodes_fit_a_small_terminal() {
        let seen = |phase| Seen {
            phase,
            since: Instant::now(),
            waiting_for: "its agent".repeat(30),
            reason: String::new(),
            output: String::new(),
            usually: Some(std::time::Duration::from_secs(12)),
        };
        let name = |index: usize| format!("web-{index}").parse().unwrap();
        let mut nodes: BTreeMap<_, _> = (1..=100).map(|index| (name(index), seen(Phase::Booting))).collect();
        nodes.insert(name(7), seen(Phase::Ready));
        let image_progress =
            ImageProgress { since: Instant::now(), step: "unpacking 3 of 30".to_owned(), detail: "slurmd ".repeat(30) };
        let images = BTreeMap::from([("debian-12 with munge, slurmd and more".to_owned(), image_progress)]);
        let mut progress = RunProgress { nodes, images, ..RunProgress::new(UsualDurations::default()) };
        let printer = Printer::new(Format::Json);
        let folded = drawing(&progress, &printer, 60, 10);
        assert!(folded.lines().count() == 3 && folded.contains("\nweb-[1-6,8-100]  booting"), "{folded}");

        for (node, seen) in &mut progress.nodes {
            seen.reason = node.to_string();
        }
        let text = drawing(&progress, &printer, 60, 10);
        assert_eq!(text.lines().count(), 10);
        assert!(text.lines().all(|line| line.chars().count() <= 60), "{text}");
        assert!(text.starts_with("image debian-12 with munge"), "{text}");
        assert!(text.ends_with("91 more not shown"), "{text}");
    }
}
