//! Prints messages in the log format of Occopus on stdout, which other programs search.

use std::collections::BTreeMap;

use jiff::Zoned;
use muster_api::{Event, EventBody};
use muster_app::error::Failure;
use muster_console::output::Printer;
use muster_types::{NodeName, Phase};

/// Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct OccopusLog {
    printer: Printer,
}

impl OccopusLog {
    pub(crate) fn new(printer: Printer) -> Self {
        Self { printer }
    }

    pub(crate) fn printer(&self) -> &Printer {
        &self.printer
    }

    /// Prints `** 2021-11-30 13:28:53,463<TAB>text`; one log line for each line of the text.
    pub(crate) fn info(&self, text: &str) {
        let now = Zoned::now();
        let stamp = now.strftime("%Y-%m-%d %H:%M:%S");
        let milliseconds = now.millisecond();
        for line in text.lines() {
            self.printer.line(&format!("** {stamp},{milliseconds:03}\t{line}"));
        }
    }

    pub(crate) fn error(&self, text: &str) {
        self.info(text);
    }

    /// Prints a line without a timestamp, for scripts.
    pub(crate) fn plain(&self, text: &str) {
        self.printer.line(text);
    }

    /// Prints a message for people to stderr.
    pub(crate) fn note(&self, text: &str) {
        self.printer.note(text);
    }

    /// Prints an error as a log line, with a hint. Excerpts of files go to stderr, as in other commands.
    pub(crate) fn failure(&self, failure: &Failure) {
        match failure {
            Failure::Rejected { sources, diagnostics } => {
                self.printer.diagnostics(diagnostics, sources);
                for found in diagnostics.iter().filter(|found| found.is_error()) {
                    self.error(&placed(found, sources));
                }
            }
            Failure::Error { error, hint, .. } => {
                let words: Vec<String> = error.chain().map(ToString::to_string).collect();
                self.error(&words.join(": "));
                self.printer.hint(hint);
            }
        }
    }
}

/// `infra.yaml:3:5: what is wrong`
pub(crate) fn placed(found: &muster_doc::Diagnostic, sources: &muster_doc::SourceMap) -> String {
    let Some(span) = found.span else { return found.message.clone() };
    let (line, column) = sources.line_column(span);
    format!("{}:{line}:{column}: {}", sources.name(span.source), found.explained(sources))
}

/// Formats a node like Occopus: its name, and the id of one instance.
pub(crate) fn node_label(node: &NodeName, ids: &dyn Fn(&NodeName) -> String) -> String {
    let text = node.as_str();
    let name = text.rsplit_once('-').map_or(text, |(name, _)| name);
    format!("'{name}'/'{}'", ids(node))
}

/// Returns a function that prints the events of a run, once for each node and phase.
pub(crate) fn follow(voice: &OccopusLog, ids: &(dyn Fn(&NodeName) -> String + Sync)) -> impl FnMut(Event) + Send {
    let mut phases: BTreeMap<NodeName, Phase> = BTreeMap::new();
    move |event| match event.body {
        EventBody::Phase { node, phase, reason, .. } => {
            let node_words = node_label(&node, ids);
            if phases.insert(node, phase) != Some(phase)
                && let Some(text) = phase_message(phase, &node_words, &reason)
            {
                voice.info(&text);
            }
        }
        EventBody::Warning { node, message } => {
            let node = node.map(|node| format!("{}: ", node_label(&node, ids))).unwrap_or_default();
            voice.info(&format!("{node}{message}"));
        }
        EventBody::Image { image, step, .. } if step.is_empty() => voice.info(&format!("Image {image} is ready")),
        _ => {}
    }
}

fn phase_message(phase: Phase, node: &str, reason: &str) -> Option<String> {
    match phase {
        Phase::Creating => Some(format!("Creating node {node}")),
        Phase::Configuring => Some(format!("Configuring node {node}")),
        Phase::Checking => Some(format!("Health checking for node {node}")),
        Phase::Ready => Some(format!("Node {node} is ready.")),
        Phase::Failed => Some(format!("Error while creating node {node}: {reason}")),
        Phase::Draining => Some(format!("Draining node {node}")),
        Phase::Removing => Some(format!("Dropping node {node}")),
        Phase::Planned | Phase::Booting | Phase::Joining | Phase::Stopped => None,
    }
}
