//! The result of a copy.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_app::code::ErrorCode;
use muster_app::document::{VERSION, Version, milliseconds};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::about_node;
use muster_distribution::{NodeResult, Outcome, Sources};
use muster_storage::{Change, Report, StorageError, Transfer};
use schemars::JsonSchema;
use serde::Serialize;

/// The result of a copy.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CopyResult<'a> {
    version: Version,
    /// The exit code of `muster copy`.
    exit: u8,
    nodes: &'a [CopyReport],
    /// Why files of this machine were not copied to the nodes.
    not_read: Vec<&'a String>,
    /// Sockets, devices, and links that the target cannot hold.
    skipped: Vec<&'a String>,
    /// The part of the copy that concerns storage systems.
    storage: Option<&'a Report>,
    /// With `--background`.
    transfer: Option<&'a Transfer>,
}

documents! {
    pub const DOCUMENTS:
    "copy" => CopyResult<'_>,
}

/// The result for one node or host.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct CopyReport {
    pub node: String,
    /// Including those that it had already.
    pub files: u64,
    pub bytes: u64,
    /// Files that it had already.
    pub unchanged: u64,
    pub deleted: u64,
    /// The part of `bytes` that was sent over the network.
    pub received_bytes: u64,
    /// Only with `--dry-run`.
    pub changes: Vec<Change>,
    /// Why the copy is not complete.
    pub error: Option<String>,
    /// The reasons, of which `error` is the first. A node that receives files reports a hundred.
    pub failures: Vec<String>,
    pub duration_ms: u64,
}

/// What a copy has done.
#[derive(Default)]
pub struct Summary {
    pub nodes: Vec<CopyReport>,
    pub skipped: BTreeSet<String>,
    pub not_read: BTreeSet<String>,
    /// Whether the machines are the sources.
    pub is_download: bool,
    pub storage: Option<Report>,
    pub transfer: Option<Transfer>,
}

impl CopyReport {
    fn new(node: String, failures: Vec<String>, took: Duration) -> Self {
        Self { node, error: failures.first().cloned(), failures, duration_ms: milliseconds(took), ..Self::default() }
    }

    pub(crate) fn transferred(node: String, result: Result<Report, StorageError>, took: Duration) -> Self {
        let line = |message: &str, hint: &str| {
            // An error of the connection names the machine, and concerns no path.
            let message = message.split_once(&format!(": {node}: ")).map_or(message, |(_, rest)| rest);
            if hint.is_empty() { message.to_owned() } else { format!("{message}: {hint}") }
        };
        let failures = match &result {
            Ok(report) => report.failures.iter().map(|failure| line(&failure.message, &failure.hint)).collect(),
            Err(error) => vec![line(&error.message, &error.hint)],
        };
        let Report { files, bytes, unchanged, unchanged_bytes, deleted, changes, .. } = result.unwrap_or_default();
        let (files, received_bytes) = (files + unchanged, if changes.is_empty() { bytes } else { 0 });
        Self {
            files,
            bytes: bytes + unchanged_bytes,
            unchanged,
            deleted,
            received_bytes,
            changes,
            ..Self::new(node, failures, took)
        }
    }

    pub(crate) fn distributed(node: String, sources: &Sources, NodeResult { outcome, took }: NodeResult) -> Self {
        let Outcome { unchanged, written, deleted, received_bytes, changes, failures, .. } =
            outcome.unwrap_or_else(|error| Outcome { failures: vec![error], ..Outcome::default() });
        let (files, bytes) = (unchanged + written, if failures.is_empty() { sources.bytes() } else { received_bytes });
        Self { files, bytes, unchanged, deleted, received_bytes, changes, ..Self::new(node, failures, took) }
    }
}

impl Summary {
    /// Adds to the part of the copy that concerns storage systems, if it has one.
    pub(crate) fn add_storage(&mut self, report: &Report) {
        let Some(sum) = &mut self.storage else { return };
        sum.files += report.files;
        sum.bytes += report.bytes;
        sum.unchanged += report.unchanged;
        sum.unchanged_bytes += report.unchanged_bytes;
        sum.deleted += report.deleted;
        sum.missing += report.missing;
        sum.unverified += report.unverified;
        sum.failures.extend_from_slice(&report.failures);
        sum.skipped.extend_from_slice(&report.skipped);
    }

    pub fn document(&self) -> CopyResult<'_> {
        CopyResult {
            version: VERSION,
            exit: self.status().0,
            nodes: &self.nodes,
            not_read: self.not_read.iter().collect(),
            skipped: self.skipped.iter().collect(),
            storage: self.storage.as_ref(),
            transfer: self.transfer.as_ref(),
        }
    }

    /// Why the copy is not complete.
    pub fn failure(&self) -> Option<Failure> {
        let mut of_nodes = self.nodes.iter().filter_map(|node| Some(about_node(&node.node, node.error.as_ref()?)));
        let failure = if let Some(first) = of_nodes.next() {
            Failure::of_nodes(&first, of_nodes.count(), "", self.status())
        } else if let Some(first) = self.not_read.first() {
            Failure::new(first, "", self.status())
        } else {
            let first = self.storage.as_ref()?.failures.first()?;
            Failure::new(&first.message, &first.hint, self.status())
        };
        Some(failure.because(ErrorCode::CopyFailed))
    }

    pub fn status(&self) -> ExitStatus {
        let stored = self.storage.as_ref();
        let has_failed = self.nodes.iter().any(|node| node.error.is_some())
            || !self.not_read.is_empty()
            || stored.is_some_and(|report| !report.failures.is_empty());
        let has_copied = match stored.filter(|_| self.nodes.is_empty()) {
            Some(report) => report.files + report.unchanged > 0,
            None => self.nodes.iter().any(|node| node.error.is_none() || node.files > 0),
        };
        match (has_failed, has_copied) {
            (false, _) => ExitStatus::DONE,
            (true, true) => ExitStatus::PARTLY,
            (true, false) => ExitStatus::FAILED,
        }
    }
}
