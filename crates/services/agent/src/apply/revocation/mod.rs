//! Ends the access of users that a document no longer mentions, and reports that as a step.

mod damage;
mod early;
mod people;
pub(super) mod reserve;
mod sessions;

use std::collections::BTreeSet;
use std::time::Instant;

use muster_api::StepOutcome;
use muster_cloudinit::{Grant, StepKind};

use super::Shared;
use super::progress::{Failure, milliseconds};
use super::removal::List;
use super::step_runner::{Mode, Stop, Worker};
use super::steps::undo::Ledger;
use super::steps::{Grants, StepError, Terms, look_up_accounts};

/// The name of the step in progress reports; it is not part of the document.
pub(super) const STEP: &str = "access";

impl Shared {
    pub(super) fn grants(&self) -> Grants<'_> {
        Grants { machine: &self.machine, path: &self.grants, document: self }
    }

    /// Only a node that has given access needs the space to end it.
    pub(super) fn reserve_space(&self) {
        if self.grants().holders().is_ok_and(|holders| !holders.is_empty()) {
            reserve::fill(&self.folder);
        }
    }
}

impl Worker {
    /// Returns the users who had access before.
    pub(super) fn record_grants(&self) -> Result<BTreeSet<String>, Stop> {
        if self.mode == Mode::Ask {
            let ended = self.shared.end_early_revocation(&self.document.steps);
            ended.map_err(|error| self.fail_access(0, &StepError::Journal(error)))?;
        }
        let grants = self.shared.grants();
        let record = || grants.holders().and_then(|holders| grants.add(&self.document.steps).map(|()| holders));
        let holders = record().or_else(|_| {
            let _space = reserve::release(&self.shared.folder);
            record()
        });
        self.shared.reserve_space();
        holders.map_err(|error| self.fail_access(0, &error))
    }

    /// Runs last, so that an account which takes the place of a removed one works by then.
    pub(super) async fn revoke_grants(&self, spared: &[String]) -> Result<(), Stop> {
        let begun = Instant::now();
        let ends_access = self.shared.grants().ending(&self.document.steps).is_ok_and(|ending| !ending.is_empty());
        let _space = ends_access.then(|| reserve::release(&self.shared.folder));
        let result = self.shared.grants().revoke_others(&self.document.steps, spared).await;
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
        self.require_known_access()
    }

    /// Must precede all that may end access.
    pub(super) fn set_terms(&self) {
        let machine = &self.shared.machine;
        // The removals report a list that cannot be read.
        let origins = List::read(&self.shared.folder).map(List::into_origins).unwrap_or_default();
        let terms = Terms::of_document(&origins, &self.document.steps, Ledger::of(machine).is_some());
        let withheld = origins.is_revert.then(|| self.shared.withheld().unwrap_or_default());
        machine.set_terms(match withheld {
            Some(withheld) => terms.for_revert(withheld),
            None => terms,
        });
    }

    /// A run must not succeed while a damaged record may hide access.
    pub(super) fn require_known_access(&self) -> Result<(), Stop> {
        self.shared.require_known_access().map_err(|message| self.fail_access_with(0, message))
    }

    /// Runs the edited steps of the `holders` of access, which may take a key or a rule away, and then the revocations.
    pub(super) async fn revoke_after_failure(&mut self, holders: &BTreeSet<String>) -> Result<(), Stop> {
        if self.run.replaced().is_cancelled() {
            return Ok(());
        }
        let folder = self.shared.folder.clone();
        let _space = reserve::release(&folder);

        // The step that has failed may have been meant to replace an account's only way in.
        let mut spared = Vec::new();
        for (index, slot) in self.run.slots().into_iter().enumerate().take(self.document.steps.len()) {
            let kind = &self.document.steps[index].kind;
            let user = match kind {
                StepKind::User(user) => user.name.clone(),
                StepKind::Password(password) => password.user.clone(),
                StepKind::AuthorizedKeys(keys) => keys.user.clone(),
                _ => continue,
            };
            look_up_accounts(&self.shared.machine, &self.document.steps[index]).await;
            let is_due = slot.outcome == StepOutcome::Pending
                && self.shared.facts(|facts| facts.done(&slot.id, &slot.hash).is_none())
                && holders.contains(&user)
                && !matches!(self.shared.machine.directory().user(&user), Ok(None));
            if slot.outcome == StepOutcome::Failed || is_due && self.step(index).await.is_err() {
                if holders.contains(&user) {
                    self.run.warn(format!("{user} may still have the earlier access, because {} has failed", slot.id));
                }
                spared.push(user);
            }
        }
        self.revoke_grants(&spared).await
    }

    fn start_access(&self) -> usize {
        let index = self.run.add(STEP);
        self.run.started(index);
        index
    }

    fn fail_access(&self, duration_ms: u64, error: &StepError) -> Stop {
        self.fail_access_with(duration_ms, error.one_line())
    }

    fn fail_access_with(&self, duration_ms: u64, message: String) -> Stop {
        let failure = Failure { exit_code: None, message, last_lines: Vec::new() };
        self.run.failed(self.start_access(), duration_ms, failure);
        Stop
    }
}
