//! Ends the access of users that a document no longer mentions, and reports that as a step.

use std::time::Instant;

use muster_api::StepOutcome;
use muster_cloudinit::{Grant, parse_document};

use super::Shared;
use super::progress::{Failure, milliseconds};
use super::step_runner::{Stop, Worker};
use super::steps::{Grants, StepError};

/// The name of the step in progress reports; it is not part of the document.
const STEP: &str = "access";

impl Shared {
    pub(super) fn grants(&self) -> Grants<'_> {
        Grants { machine: &self.machine, path: &self.grants }
    }

    /// Earlier versions kept no list, so it is taken from their last document.
    pub(super) fn import_grants(&self, text: &str) {
        if !self.grants.exists()
            && let Ok(document) = parse_document(text)
            && let Err(error) = self.grants().import(&document.steps)
        {
            tracing::error!(error = error.one_line(), "cannot list the access that an earlier version has given");
        }
    }
}

impl Worker {
    pub(super) fn record_grants(&self) -> Result<(), Stop> {
        self.shared.grants().add(&self.document.steps).map_err(|error| self.fail_access(0, &error))
    }

    /// Runs last, so that an account which takes the place of a removed one works by then.
    pub(super) async fn revoke_grants(&self) -> Result<(), Stop> {
        let begun = Instant::now();
        let result = self.shared.grants().revoke_others(&self.document.steps).await;
        let duration_ms = milliseconds(begun.elapsed());
        for warning in self.shared.machine.take_warnings() {
            self.run.warn(format!("{STEP}: {warning}"));
        }
        let ended = result.map_err(|error| self.fail_access(duration_ms, &error))?;
        if !ended.is_empty() {
            let lines: Vec<String> = ended.iter().map(Grant::line).collect();
            let detail = format!("revoked: {}", lines.join(", "));
            self.run.ended(self.start_access(), StepOutcome::Done, duration_ms, Some(detail));
        }
        Ok(())
    }

    fn start_access(&self) -> usize {
        let index = self.run.add(STEP);
        self.run.started(index);
        index
    }

    fn fail_access(&self, duration_ms: u64, error: &StepError) -> Stop {
        let failure = Failure { exit_code: None, message: error.one_line(), last_lines: Vec::new() };
        self.run.failed(self.start_access(), duration_ms, failure);
        Stop
    }
}
