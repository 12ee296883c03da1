//! Shows the progress of image builds: live on a terminal, a line for each step in logs, events for programs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use muster_api::EventBody;
use muster_app::units::duration;
use muster_console::output::printer::{Tone, shown, terminal_size};
use muster_console::output::{Format, Printer};
use muster_provider::BuildProgress;
use parking_lot::Mutex;

pub(crate) struct Progress {
    printer: Printer,
    start: Instant,
    bar: Option<ProgressBar>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The current step of each image.
    now: BTreeMap<String, BuildProgress>,
    /// Steps that were already logged, without their counts.
    reported: BTreeSet<String>,
}

impl Progress {
    pub(crate) fn new(printer: &Printer) -> Self {
        let bar = printer.live.then(|| {
            let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
            // The template is constant and valid; if it were not, the default style would apply.
            if let Ok(style) = ProgressStyle::with_template("{msg}") {
                bar.set_style(style);
            }
            bar
        });
        Self { printer: printer.clone(), start: Instant::now(), bar, seen: Mutex::default() }
    }

    pub(crate) fn show(&self, image: &str, now: &BuildProgress) {
        let mut seen = self.seen.lock();
        seen.now.insert(image.to_owned(), now.clone());
        let elapsed = duration(self.start.elapsed().as_millis());
        if self.printer.format == Format::JsonLines {
            let (image, step, detail) = (image.to_owned(), now.step.clone(), now.detail.clone());
            // A reader that has gone away is not an error.
            self.printer.json_line(&EventBody::Image { image, step, detail }).ok();
        } else if let Some(bar) = &self.bar {
            let columns = terminal_size().0.saturating_sub(1);
            let mut lines: Vec<String> = seen.now.iter().map(|(image, now)| line(image, now, columns)).collect();
            lines.push(self.printer.tone(&elapsed, Tone::Strong));
            bar.set_message(shown(&lines.join("\n")));
        } else if seen.reported.insert(without_counts(&format!("{image}: {}", now.step))) {
            self.printer.note(&format!("{elapsed:>7}  {image}: {}", now.step));
        }
    }

    pub(crate) fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

fn line(image: &str, now: &BuildProgress, columns: usize) -> String {
    let text = format!("{image}: {}  {}", now.step, now.detail);
    text.trim_end().chars().take(columns).collect()
}

/// Removes counts from a step, so that a log has a line for each step instead of each package.
fn without_counts(step: &str) -> String {
    step.chars().filter(|letter| !letter.is_ascii_digit()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_that_differ_only_in_counts_are_equal() {
        assert_eq!(without_counts("unpacking 8 of 12 packages"), without_counts("unpacking 12 of 12 packages"));
        assert_ne!(without_counts("unpacking 1 of 12 packages"), without_counts("setting up 1 of 12 packages"));
        let now = BuildProgress { step: "unpacking".to_owned(), detail: "x".repeat(300) };
        assert_eq!(line("debian-12", &now, 40).chars().count(), 40);
    }
}
