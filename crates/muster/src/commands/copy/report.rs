//! Prints the result of a copy.

use std::path::PathBuf;
use std::time::Duration;

use muster_console::documents;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_console::output::printer::Tone;
use muster_console::output::table::{bytes, duration};
use muster_console::output::{Printer, VERSION, Version, milliseconds};
use muster_distribution::{NodeResult, Outcome};
use muster_storage::{Change, Report, Transfer};
use muster_types::natural_order;
use schemars::JsonSchema;
use serde::Serialize;

use super::pack::Size;

/// The result of a copy.
#[derive(Debug, Serialize, JsonSchema)]
struct Document<'a> {
    version: Version,
    /// The exit code of `muster copy`.
    exit: u8,
    nodes: &'a [CopyReport],
    /// Why files of this machine were not copied to the nodes.
    not_read: &'a [String],
    /// The part of the copy that concerns storage systems.
    storage: Option<&'a Report>,
    /// With `--background`.
    transfer: Option<&'a Transfer>,
}

documents! {
    pub(super) const DOCUMENTS:
    "copy" => Document<'_>,
}

/// The result for one node or host.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(super) struct CopyReport {
    pub(super) node: String,
    /// Including those that it had already.
    files: u64,
    bytes: u64,
    /// Files that it had already.
    unchanged: u64,
    deleted: u64,
    /// The part of `bytes` that was sent over the network.
    received_bytes: u64,
    /// Only with `--dry-run`.
    changes: Vec<Change>,
    /// Why the copy is not complete.
    pub(super) error: Option<String>,
    duration_ms: u64,
}

#[derive(Default)]
pub(super) struct Summary {
    pub(super) nodes: Vec<CopyReport>,
    pub(super) skipped: Vec<PathBuf>,
    pub(super) not_read: Vec<String>,
    pub(super) storage: Option<Report>,
    pub(super) transfer: Option<Transfer>,
}

impl CopyReport {
    pub(super) fn new(node: String, result: Result<Size, String>, time: Duration) -> Self {
        let Size { files, bytes } = result.as_ref().copied().unwrap_or_default();
        Self {
            node,
            files,
            bytes,
            received_bytes: bytes,
            error: result.err(),
            duration_ms: milliseconds(time),
            ..Self::default()
        }
    }

    pub(super) fn distributed(node: String, size: Size, NodeResult { outcome, took }: NodeResult) -> Self {
        let Outcome { unchanged, deleted, received_bytes, changes } = outcome.clone().unwrap_or_default();
        Self { unchanged, deleted, received_bytes, changes, ..Self::new(node, outcome.map(|_| size), took) }
    }
}

fn print_changes(prefix: &str, changes: &[Change], printer: &Printer) {
    for change in changes {
        let verb = if matches!(change, Change::Copy(_)) { "copy  " } else { "delete" };
        printer.line(&format!("{verb} {prefix}{}", change.path()));
    }
}

fn files(count: u64) -> String {
    format!("{count} file{}", if count == 1 { "" } else { "s" })
}

fn counted(count: u64, word: &str) -> String {
    if count == 0 { String::new() } else { format!(", {count} {word}") }
}

/// Prints what a copy between storage systems has left out, and why.
pub(crate) fn print_failures(report: &Report, printer: &Printer) {
    for failure in &report.failures {
        printer.note(&format!("{} {}", printer.tone("error:", Tone::Bad), failure.message));
    }
    let hints: std::collections::BTreeSet<&str> = report.failures.iter().map(|failure| failure.hint.as_str()).collect();
    hints.into_iter().filter(|hint| !hint.is_empty()).for_each(|hint| printer.hint(hint));
}

impl Summary {
    fn status(&self) -> ExitStatus {
        let stored = self.storage.as_ref();
        let has_failed = self.nodes.iter().any(|node| node.error.is_some())
            || !self.not_read.is_empty()
            || stored.is_some_and(|report| !report.failures.is_empty());
        let has_copied = match stored.filter(|_| self.nodes.is_empty()) {
            Some(report) => report.files + report.unchanged > 0,
            None => self.nodes.iter().any(|node| node.error.is_none()),
        };
        match (has_failed, has_copied) {
            (false, _) => ExitStatus::DONE,
            (true, true) => ExitStatus::PARTLY,
            (true, false) => ExitStatus::FAILED,
        }
    }

    pub(super) fn print(mut self, took: Duration, is_dry_run: bool, printer: &Printer) -> Result<ExitStatus, Failure> {
        self.nodes.sort_by(|one, other| natural_order(&one.node, &other.node));
        let (status, Self { nodes, skipped, not_read, storage, transfer }) = (self.status(), &self);
        if !printer.is_text() {
            let (storage, transfer) = (storage.as_ref(), transfer.as_ref());
            printer.json(&Document { version: VERSION, exit: status.0, nodes, not_read, storage, transfer })?;
            return Ok(status);
        }
        let (verb, time) = (if is_dry_run { "would copy" } else { "copied" }, duration(took.as_millis()));
        let skipped = skipped.iter().map(|path| path.display().to_string());
        for path in skipped.chain(storage.iter().flat_map(|report| report.skipped.clone())) {
            printer.note(&format!("skipped: {path} is neither a file nor a folder"));
        }
        if let Some(transfer) = transfer {
            printer.line(&transfer.id);
            printer.hint(&format!("follow it with `muster transfer wait {:.8}`", transfer.id));
        }
        if let Some(report) = storage {
            print_changes("", &report.changes, printer);
            print_failures(report, printer);
            let others = [(report.unchanged, "unchanged"), (report.deleted, "deleted"), (report.missing, "missing")];
            let others = others.map(|(count, word)| counted(count, word)).concat();
            printer.note(&format!("{verb} {}, {}, in {time}{others}", files(report.files), bytes(report.bytes)));
        }
        for report in nodes {
            print_changes(&format!("{}:", report.node), &report.changes, printer);
        }
        // Errors of connections start with the name already.
        let errors = nodes.iter().filter_map(|CopyReport { node, error, .. }| {
            error.as_ref().map(|error| format!("{node}: {}", error.strip_prefix(&format!("{node}: ")).unwrap_or(error)))
        });
        for error in errors.chain(not_read.iter().cloned()) {
            printer.note(&format!("{} {error}", printer.tone("error:", Tone::Bad)));
        }
        if !nodes.is_empty() {
            let sum = |count: fn(&CopyReport) -> u64| nodes.iter().map(count).sum::<u64>();
            let (files, good) =
                (files(sum(|node| node.files - node.unchanged)), sum(|node| node.error.is_none().into()));
            let size = if is_dry_run { String::new() } else { format!(", {}", bytes(sum(|node| node.received_bytes))) };
            let others =
                counted(sum(|node| node.unchanged), "unchanged") + &counted(sum(|node| node.deleted), "deleted");
            printer.note(&format!("{verb} {files}{size}, in {time}{others}; {good} of {} machines", nodes.len()));
        }
        Ok(status)
    }
}
