//! The only place that writes to stdout and stderr. Escapes control characters in all text, so that terminals do not
//! interpret them; only `raw`, `raw_error` and `data` write bytes unchanged.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::{Arc, LazyLock, OnceLock};

use muster_api::WindowSize;
use muster_app::document::{Document, VERSION, Version};
use muster_app::env::{ERROR_DOCUMENT, UPLOAD_ROOT};
use muster_app::error::{ErrorReport, Failure};
use muster_app::exit::ExitStatus;
use muster_doc::{Diagnostic, SourceMap};
use muster_types::{Lines, NodeName, OneLine, Phase, is_obeyed_by_terminals};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;

use crate::output::live;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Text,
    /// One document at the end.
    Json,
    /// A stream of events.
    JsonLines,
}

/// The error that closed stdout. Global, because all printers share stdout.
static STDOUT_ENDED: OnceLock<io::Error> = OnceLock::new();

/// Marks the start of the program's own colour codes in text for the printer. The number is random, so text from nodes or
/// users cannot contain it.
static OWN_ESCAPE: LazyLock<String> = LazyLock::new(|| format!("\x1b{:020}", RandomState::new().hash_one(())));
const HOME_AND_CLEAR: &str = "\x1b[H\x1b[J";

#[derive(Debug, Clone)]
pub struct Printer {
    pub format: Format,
    colour_stdout: bool,
    colour_stderr: bool,
    /// Whether a live display is possible.
    pub live: bool,
    width: usize,
    /// The folder that contains the files of a remote client. It is removed from paths, so that the client's users see
    /// their own paths.
    upload_root: Option<String>,
    /// The existing hosts of the nodes that the command works on. Clones share it.
    on_hosts: Arc<Mutex<BTreeMap<NodeName, String>>>,
}

/// The document that any command prints when it fails, except for mistakes in a file: those are printed as by `validate`.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ErrorDocument<'a> {
    version: Version,
    error: ErrorReport<'a>,
}

/// The meaning of a text; the printer chooses its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    Good,
    Bad,
    Busy,
    Quiet,
    Strong,
}

impl Tone {
    fn code(self) -> &'static str {
        match self {
            Self::Good => "32",
            Self::Bad => "31",
            Self::Busy => "36",
            Self::Quiet => "2",
            Self::Strong => "1",
        }
    }
}

// Some methods do not need `self`: only code with a printer may print.
impl Printer {
    pub fn new(format: Format) -> Self {
        let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        let live = io::stderr().is_terminal() && format != Format::JsonLines && !plain_terminal();
        Self {
            format,
            colour_stdout: !plain && io::stdout().is_terminal(),
            colour_stderr: !plain && io::stderr().is_terminal(),
            live,
            width: terminal_size().0,
            upload_root: std::env::var(UPLOAD_ROOT).ok(),
            on_hosts: Arc::default(),
        }
    }

    pub(crate) fn set_on_hosts(&self, hosts: &BTreeMap<NodeName, String>) {
        self.on_hosts.lock().clone_from(hosts);
    }

    pub(crate) fn is_on_host(&self, node: &NodeName) -> bool {
        self.on_hosts.lock().contains_key(node)
    }

    /// The host of a node, unless the node has its name.
    pub(crate) fn other_host(&self, node: &NodeName) -> Option<String> {
        self.on_hosts.lock().get(node).filter(|host| host.split('.').next() != Some(node.as_str())).cloned()
    }

    /// `web-1 (n3)` for a node whose host has another name.
    pub fn with_host(&self, node: &str) -> String {
        let host = node.parse().ok().and_then(|node| self.other_host(&node));
        host.map_or_else(|| node.to_owned(), |host| format!("{node} ({host})"))
    }

    /// An existing host is neither created, booted nor removed when it joins or leaves.
    pub(crate) fn phase_word(&self, node: &NodeName, phase: Phase) -> &'static str {
        match phase {
            Phase::Creating if self.is_on_host(node) => "adding",
            Phase::Booting if self.is_on_host(node) => "starting",
            Phase::Removing if self.is_on_host(node) => "releasing",
            _ => phase.as_str(),
        }
    }

    pub fn width(&self) -> usize {
        self.width
    }

    pub fn is_text(&self) -> bool {
        self.format == Format::Text
    }

    /// Writes data that users may save to files, byte by byte.
    pub fn data(&self, text: &str) {
        self.raw(self.reported(text).as_bytes());
    }

    fn reported<'t>(&self, text: &'t str) -> Cow<'t, str> {
        self.upload_root.as_ref().map_or(Cow::Borrowed(text), |root| text.replace(root, "").into())
    }

    /// Writes one or more lines.
    pub fn line(&self, text: &str) {
        self.data(&format!("{}\n", shown(text)));
    }

    /// Replaces the content of the terminal.
    pub fn screen(&self, text: &str) {
        self.data(&format!("{HOME_AND_CLEAR}{}\n", shown(text)));
    }

    /// Writes a document; on a single line with `--jsonl`.
    pub fn json<T: Document>(&self, value: &T) -> Result<(), Failure> {
        if self.format == Format::JsonLines {
            return self.json_line(value);
        }
        let text = serde_json::to_string_pretty(value).map_err(anyhow::Error::from)?;
        self.data(&format!("{}\n", json_for_terminals(text)));
        Ok(())
    }

    pub fn json_line<T: Document>(&self, value: &T) -> Result<(), Failure> {
        let text = serde_json::to_string(value).map_err(anyhow::Error::from)?;
        self.data(&format!("{}\n", json_for_terminals(text)));
        Ok(())
    }

    /// Writes everything that is not data to stderr.
    pub fn note(&self, text: &str) {
        self.drawn(&shown(text));
    }

    fn drawn(&self, text: &str) {
        live::above(|| self.raw_error(format!("{}\n", self.reported(text)).as_bytes()));
    }

    /// Ignores errors, because there is no other place to report them.
    pub fn raw_error(&self, bytes: &[u8]) {
        io::stderr().lock().write_all(bytes).ok();
    }

    pub fn raw(&self, bytes: &[u8]) {
        let mut stdout = io::stdout().lock();
        if let Err(error) = stdout.write_all(bytes).and_then(|()| stdout.flush()) {
            STDOUT_ENDED.set(error).ok();
        }
    }

    /// Returns false when stdout is closed; commands that print without end then stop.
    pub fn is_read(&self) -> bool {
        STDOUT_ENDED.get().is_none()
    }

    /// Returns the error that prevented output. A reader that closed the pipe is not an error.
    pub fn loss(&self) -> Option<Failure> {
        let error = STDOUT_ENDED.get().filter(|error| error.kind() != io::ErrorKind::BrokenPipe)?;
        Some(Failure::new(format!("cannot write to standard output: {error}"), "", ExitStatus::FAILED))
    }

    /// For stderr.
    pub fn tone(&self, text: &str, tone: Tone) -> String {
        paint(text, tone, self.colour_stderr)
    }

    /// For stdout.
    pub fn data_tone(&self, text: &str, tone: Tone) -> String {
        paint(text, tone, self.colour_stdout)
    }

    pub fn hint(&self, text: &str) {
        if !text.is_empty() {
            self.note(&format!("{} {text}", self.tone("hint:", Tone::Busy)));
        }
    }

    /// Writes diagnostics as text to stderr.
    pub fn diagnostics(&self, diagnostics: &[Diagnostic], sources: &SourceMap) {
        let report = muster_doc::report(diagnostics, sources, self.colour_stderr, self.width);
        self.drawn(&shown_in_colour(report.trim_end()));
    }

    pub fn failure(&self, failure: &Failure) {
        let document = ErrorDocument { version: VERSION, error: failure.report() };
        if std::env::var_os(ERROR_DOCUMENT).is_some() {
            return self.drawn(&serde_json::json!(document).to_string());
        }

        match failure {
            Failure::Rejected { sources, diagnostics } if self.is_text() => {
                self.diagnostics(diagnostics, sources);
                let errors = diagnostics.iter().filter(|diagnostic| diagnostic.is_error()).count();
                let noun = if errors == 1 { "mistake" } else { "mistakes" };
                self.note(&format!("{} {errors} {noun}, nothing was changed", self.tone("error:", Tone::Bad)));
            }
            // If writing the error fails, that cannot be reported either.
            Failure::Rejected { sources, diagnostics } => {
                self.json_line(&muster_doc::documents(diagnostics, sources)).ok();
            }
            Failure::Error { error, hint, status, .. } if self.is_text() => {
                self.note(&format!("{} {}", self.tone("error:", Tone::Bad), in_one_line(error)));
                self.hint(hint);
                tracing::debug!(exit = status.0, "failed");
            }
            Failure::Error { .. } => {
                self.json_line(&document).ok();
            }
        }
    }
}

fn in_one_line(error: &anyhow::Error) -> String {
    error.chain().map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

pub(crate) fn paint(text: &str, tone: Tone, colour: bool) -> String {
    let own = &*OWN_ESCAPE;
    if colour { format!("{own}[{}m{text}{own}[0m", tone.code()) } else { text.to_owned() }
}

/// Prepares text for a terminal: keeps the program's own colours, and escapes all other control characters except line breaks.
pub fn shown(text: &str) -> String {
    text.split(&*OWN_ESCAPE).map(|part| Lines(part).to_string()).collect::<Vec<_>>().join("\x1b")
}

/// The same for text with colours from a library, which are kept; everything else is escaped.
fn shown_in_colour(text: &str) -> String {
    let mut parts = text.split('\x1b');
    let mut shown = parts.next().map(|first| Lines(first).to_string()).unwrap_or_default();
    for part in parts {
        let end = part.find(|letter: char| !letter.is_ascii_digit() && !matches!(letter, '[' | ';'));
        let is_colour = part.starts_with('[') && end.is_some_and(|end| part[end..].starts_with('m'));
        shown.push_str(if is_colour { "\x1b" } else { "\\x1b" });
        shown.push_str(&Lines(part).to_string());
    }
    shown
}

/// The same for text that must stay on one line; its colour marks are kept for the printer.
pub fn one_line(text: &str) -> String {
    text.split(&*OWN_ESCAPE).map(|part| OneLine(part).to_string()).collect::<Vec<_>>().join(OWN_ESCAPE.as_str())
}

/// Prefixes each line of a program's output, so that it cannot be mistaken for the output of something else.
pub fn with_head(head: &str, text: &str) -> String {
    let text = text.strip_suffix('\n').unwrap_or(text);
    let line = |line: &str| format!("{head}{}", line.strip_suffix('\r').unwrap_or(line));
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// Escapes characters that terminals interpret. The JSON document stays equivalent.
fn json_for_terminals(text: String) -> String {
    let obeyed = |letter: char| letter != '\n' && is_obeyed_by_terminals(letter);
    if !text.contains(obeyed) {
        return text;
    }
    let escaped = |letter: char| {
        if obeyed(letter) { format!("\\u{:04x}", u32::from(letter)) } else { letter.to_string() }
    };
    text.chars().map(escaped).collect()
}

fn plain_terminal() -> bool {
    std::env::var_os("TERM").is_some_and(|term| term == "dumb")
}

/// Columns and rows of the terminal, with a default if there is none.
pub fn terminal_size() -> (usize, usize) {
    muster_sys::terminal::size().map_or((100, 24), |(columns, rows)| (usize::from(columns), usize::from(rows)))
}

/// The same, for a terminal on a node or a controller.
pub fn window() -> WindowSize {
    let (columns, rows) = terminal_size();
    WindowSize { columns: u16::try_from(columns).unwrap_or(80), rows: u16::try_from(rows).unwrap_or(24) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_colours_reach_a_terminal() {
        let text = format!("{} \x1b[2J\x1b[31mred\r", paint("web-1", Tone::Good, true));
        assert_eq!(shown(&text), "\x1b[32mweb-1\x1b[0m \\x1b[2J\\x1b[31mred\\r");
        assert_eq!(shown(&one_line(&text)), shown(&text));
        assert_eq!(shown_in_colour("\x1b[38;5;1mred\x1b[0m \x1b[2J\x1b"), "\x1b[38;5;1mred\x1b[0m \\x1b[2J\\x1b");
    }

    #[test]
    fn every_line_of_a_program_is_prefixed() {
        assert_eq!(with_head("web-1  ", "a\r\nb\n"), "web-1  a\nweb-1  b");
        assert_eq!(with_head("web-1  ", ""), "web-1  ");
    }

    #[test]
    fn json_stays_equivalent_without_control_characters() {
        let texts = ["\u{9b}2J\u{7f}", "a\u{202e}b", "ü\n\x1b"];
        let json = json_for_terminals(serde_json::to_string_pretty(&texts).unwrap());
        assert!(!json.replace('\n', "").contains(is_obeyed_by_terminals), "{json}");
        assert_eq!(serde_json::from_str::<Vec<String>>(&json).unwrap(), texts);
    }
}
