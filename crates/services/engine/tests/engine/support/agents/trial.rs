//! Keeps a document on trial on a simulated node, with the stages and orders of the real agent's `apply::trial`.

use std::time::Duration;

use muster_api::{TrialOrder, TrialStage, TrialTerms};
use muster_cloudinit::CloudConfig;
use muster_engine::LinkError;
use tokio::time::Instant;

use super::applier::{Applier, Configuration, busy, refusal};
use super::system::Cause;

pub(super) struct Trial {
    terms: TrialTerms,
    former: Configuration,
    stage: TrialStage,
    /// When the time of the stage has begun; `None` while the machine is off.
    since: Option<Instant>,
    is_overdue: bool,
}

impl Applier {
    pub(super) fn stage(&self) -> TrialStage {
        self.trial.as_ref().map_or(TrialStage::Absent, |trial| trial.stage.clone())
    }

    pub(super) fn reverting_to(&self) -> Option<&Configuration> {
        self.trial.as_ref().filter(|trial| trial.stage == TrialStage::Reverting).map(|trial| &trial.former)
    }

    /// Returns when the revert will end, if one is in progress.
    pub(super) fn order_trial(&mut self, order: TrialOrder) -> Result<Option<Instant>, LinkError> {
        let now = Instant::now();
        match (order, self.stage()) {
            (_, TrialStage::Reverting) | (TrialOrder::Close, TrialStage::Open) => {}
            (TrialOrder::Begin(terms), _) => self.begin_trial(*terms),
            (TrialOrder::Extend, stage) => self.enter(stage, now),
            (TrialOrder::Confirm, stage) => {
                if stage == TrialStage::Open {
                    self.enter(TrialStage::Confirmed, now);
                }
            }
            (TrialOrder::Revert, stage) => {
                if matches!(stage, TrialStage::Open | TrialStage::Confirmed) {
                    self.enter(TrialStage::Reverting, now);
                }
            }
            (TrialOrder::Close, _) => self.trial = None,
            (TrialOrder::Restrict, _) => {
                let current = self.complete_configuration().ok_or_else(busy)?;
                self.return_to(current, Cause::Revocation, now);
            }
        }
        Ok(self.deadline().filter(|_| self.stage() == TrialStage::Reverting))
    }

    /// A document that is not on trial stops the timer, since nobody would confirm it.
    pub(super) fn admit_document(&mut self, is_on_trial: bool) -> Result<(), LinkError> {
        let next = match self.stage() {
            TrialStage::Open if is_on_trial => TrialStage::Open,
            _ if is_on_trial => return Err(refusal("trial_over", "the trial has ended")),
            TrialStage::Reverting => return Err(busy()),
            _ => TrialStage::Confirmed,
        };
        self.enter(next, Instant::now());
        Ok(())
    }

    /// The time begins anew with the next `advance`, as after a boot.
    pub(super) fn stop_timer(&mut self) {
        if let Some(trial) = &mut self.trial {
            trial.since = None;
        }
    }

    /// Does what the running node has done by itself until now.
    pub(super) fn advance(&mut self) {
        let Some(trial) = &mut self.trial else { return };
        trial.since.get_or_insert_with(Instant::now);

        while let Some(at) = self.deadline().filter(|at| *at <= Instant::now()) {
            let next = match &mut self.trial {
                Some(trial) if trial.stage == TrialStage::Open => {
                    trial.is_overdue = true;
                    TrialStage::Reverting
                }
                _ => self.revert(at),
            };
            self.enter(next, at);
        }
    }

    /// When the stage ends by itself.
    fn deadline(&self) -> Option<Instant> {
        let trial = self.trial.as_ref()?;
        match trial.stage {
            TrialStage::Open => Some(trial.since? + Duration::from_millis(trial.terms.confirm_within_ms)),
            TrialStage::Reverting => Some(trial.since? + self.revert_time),
            _ => None,
        }
    }

    fn enter(&mut self, stage: TrialStage, at: Instant) {
        if let Some(trial) = &mut self.trial {
            trial.stage = stage;
            trial.since = Some(at);
        }
    }

    fn begin_trial(&mut self, mut terms: TrialTerms) {
        assert!(terms.checks.is_empty() && terms.access_programs.is_empty(), "simulated nodes run no scripts");
        let mut former = self.complete_configuration();
        if let Some(earlier) = self.trial.take()
            && (terms.continues || earlier.stage == TrialStage::Open)
            && former.as_ref().is_none_or(|current| current.hash != earlier.former.hash)
        {
            terms.obstacle = terms.obstacle.or(earlier.terms.obstacle);
            former = Some(earlier.former);
        }
        let nothing = || Configuration { hash: String::new(), document: CloudConfig::default() };
        let former = former.or_else(|| terms.is_first.then(nothing));
        let since = Some(Instant::now());
        self.trial = former.map(|former| Trial { terms, former, stage: TrialStage::Open, since, is_overdue: false });
    }

    /// Returns the stage in which the trial ends.
    fn revert(&mut self, at: Instant) -> TrialStage {
        let trial = self.trial.as_ref().unwrap();
        let cause = if trial.is_overdue { Cause::TimedRevert } else { Cause::OrderedRevert };
        let former = trial.former.clone();

        if let Some(tried) = self.last.as_ref().filter(|last| last.configuration.hash != former.hash) {
            let mut latest = tried.effective.clone();
            self.withheld.restrict(&mut latest);
            self.withheld = self.withheld_after(&former.document.steps, &latest, &trial.terms.login);
            if let Some(obstacle) = &trial.terms.obstacle {
                return TrialStage::Refused(obstacle.clone());
            }
        }

        if former.hash.is_empty() {
            // The reloads of the files that leave run once more.
            self.system.loaded.clear();
        }
        self.return_to(former, cause, at);
        match self.complete_configuration() {
            // A host that has never completed a document reports none again.
            Some(nothing) if nothing.hash.is_empty() => {
                self.last = None;
                TrialStage::Reverted
            }
            Some(_) => TrialStage::Reverted,
            None => TrialStage::Failed("a step failed".to_owned()),
        }
    }
}
