//! Keeps a configuration on trial: the node returns to its former one unless the owner confirms it in time.
//!
//! The stage changes only under the lock for orders, so a confirmation and the end of the time cannot both take effect.

mod blank;
pub(super) mod commands;
mod first;
mod iptables;
mod revert;
mod setters;
pub(super) mod stored;
mod sudo;
mod tables;
mod units;
mod withheld;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{ApplyRequest, ConfigPhase, ConfigState, TrialOrder, TrialRequest, TrialStage, TrialTerms};
use muster_cloudinit::{Step, parse_document};

use super::removal::List;
use super::request::blocking;
use super::{Applier, ApplyRefusal, Shared};
use crate::node::records::{self, DamagedRecords, Loss};
pub(super) use blank::is_blank;
use stored::{Configuration, Trial};

/// How long an answer waits for the end of a revert.
const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// The time for the answer to a confirmation to leave a machine that is about to be switched off.
const ANSWER_TIME: Duration = Duration::from_secs(2);

impl Applier {
    /// For the owner, a host whose first document was reverted has none.
    pub(super) fn reported_state(&self) -> Option<ConfigState> {
        self.state().filter(|state| state.phase != ConfigPhase::Done || !is_blank(&state.hash))
    }

    pub(super) async fn order_trial(&self, request: TrialRequest) -> Result<TrialStage, ApplyRefusal> {
        let shared = &self.shared;
        let trial = &shared.trial;
        let turn = shared.orders.lock().await;
        self.check(request.generation)?;

        match (request.order, trial.stage()) {
            (_, TrialStage::Reverting) => {}
            (TrialOrder::Begin(terms), _) => {
                let shared = Arc::clone(shared);
                blocking(move || shared.begin_trial(*terms)).await?.map_err(ApplyRefusal::Journal)?;
            }
            (TrialOrder::Extend, _) => trial.extend(),
            (TrialOrder::Confirm, TrialStage::Open) => {
                trial.enter(TrialStage::Confirmed).map_err(ApplyRefusal::Journal)?;
            }
            (TrialOrder::Revert, TrialStage::Open | TrialStage::Confirmed) => trial.enter_anyway(TrialStage::Reverting),
            (TrialOrder::Close, stage) if stage != TrialStage::Open => {
                trial.close().map_err(ApplyRefusal::Journal)?;
                shared.tidy_content().await;
            }
            (TrialOrder::Restrict, _) => shared.apply_restricted(ANSWER_WAIT).await?,
            (TrialOrder::Confirm | TrialOrder::Revert | TrialOrder::Close, _) => {}
        }
        drop(turn);

        let mut stage = trial.stage.subscribe();
        drop(tokio::time::timeout(ANSWER_WAIT, stage.wait_for(|stage| *stage != TrialStage::Reverting)).await);
        Ok(trial.stage())
    }
}

impl Shared {
    /// Reverts when the time is over, or on request. Runs as long as the agent.
    pub(super) async fn watch_trial(self: Arc<Self>) -> Result<(), tokio::sync::watch::error::RecvError> {
        let mut changes = self.trial.stage.subscribe();
        loop {
            let stage = changes.borrow_and_update().clone();
            match stage {
                TrialStage::Open => tokio::select! {
                    // The next pass reads the stage again.
                    changed = changes.changed() => changed?,
                    // Losing this wait lets the time begin anew.
                    () = self.time_for_confirmation() => {
                        let _turn = self.orders.lock().await;
                        if !changes.has_changed()? && self.current().is_none() {
                            tracing::warn!("nobody has confirmed the configuration; returning to the former one");
                            self.trial.enter_anyway(TrialStage::Reverting);
                        }
                    }
                },
                TrialStage::Reverting => {
                    let stage = Box::pin(self.revert()).await;
                    tracing::info!(?stage, "the revert has ended");
                    let _turn = self.orders.lock().await;
                    self.trial.enter_anyway(stage);
                }
                _ => changes.changed().await?,
            }
        }
    }

    /// The time counts from the end of the steps, since a command that is stopped halfway could damage data.
    async fn time_for_confirmation(&self) {
        // The revert reports a trial that cannot be read.
        let limit_ms = self.trial.read().ok().flatten().map_or(0, |trial| trial.terms.confirm_within_ms);
        if let Some(run) = self.current() {
            run.finished().await;
        }
        tokio::time::sleep(Duration::from_millis(limit_ms)).await;
    }

    /// Waits for the end of an open trial, and returns whether the document stays. Nobody can confirm a machine that is off.
    pub(super) async fn outlasts_trial(&self) -> bool {
        if self.trial.stage() != TrialStage::Open {
            return true;
        }
        let mut stages = self.trial.stage.subscribe();
        let stage = stages.wait_for(|stage| *stage != TrialStage::Open).await.map(|stage| stage.clone());
        tokio::time::sleep(ANSWER_TIME).await;
        matches!(stage, Ok(TrialStage::Confirmed | TrialStage::Absent))
    }

    /// An owner that reconnects after a revert must not apply the same document again.
    pub(super) fn check_trial(&self, request: &ApplyRequest) -> Result<(), ApplyRefusal> {
        match self.trial.stage() {
            TrialStage::Open => Ok(()),
            _ if request.is_on_trial => Err(ApplyRefusal::TrialOver),
            TrialStage::Reverting => Err(ApplyRefusal::Busy { step: "a step".to_owned() }),
            _ => Ok(()),
        }
    }

    /// Notes that a document has begun. Nobody is going to confirm one that is not on trial.
    pub(super) fn note_document(&self, is_on_trial: bool) {
        match self.trial.stage() {
            TrialStage::Open if is_on_trial => self.trial.extend(),
            TrialStage::Absent | TrialStage::Confirmed => {}
            _ => self.trial.enter_anyway(TrialStage::Confirmed),
        }
    }

    fn begin_trial(&self, mut terms: TrialTerms) -> io::Result<()> {
        let stage = self.trial.stage();
        let current = self.complete_configuration()?;
        let earlier = self.trial.read_earlier()?.filter(|earlier| {
            let has_returned = current.as_ref().is_some_and(|it| it.request.hash == earlier.former.request.hash);
            !has_returned && (terms.continues || stage == TrialStage::Open)
        });

        let continues = earlier.is_some();
        let sudo_before = terms.sudo_account.as_deref().map(|account| self.sudo_before(account, earlier.as_ref()));
        let former = match (earlier, current) {
            (Some(earlier), _) => {
                // A revert now takes back both edits.
                terms.obstacle = terms.obstacle.or(earlier.terms.obstacle);
                terms.checks.retain(|check| !earlier.terms.checks.contains(check));
                terms.checks.extend(earlier.terms.checks);
                earlier.former
            }
            (None, Some(current)) if !current.is_blank() => {
                self.complete_content();
                current
            }
            (None, None) if !terms.is_first || self.may_be_in_use() => return self.trial.close(),
            (None, _) => self.blank_configuration(&terms),
        };
        if terms.is_first || former.is_blank() {
            // A program that a revert has to keep would bring the tried settings into force.
            terms.access_programs.clear();
        }

        if let Err(error) = self.note_units(continues, &former) {
            // The edit may be the one that repairs systemd.
            tracing::warn!(%error, "cannot record the state of the units");
            records::remove(&self.folder.join(stored::UNITS_FILE))?;
        }
        self.trial.begin(&Trial { terms, former, sudo_before })
    }

    /// The steps of the document to which the node could return.
    pub(super) fn former_steps(&self) -> io::Result<Vec<Step>> {
        let Some(trial) = self.trial.read()? else { return Ok(Vec::new()) };
        let former = parse_document(&trial.former.request.document);
        former.map(|former| former.steps).map_err(|_| io::Error::other("the former configuration cannot be parsed"))
    }

    /// The current configuration, unless it has failed, is unfinished, or has lost its document.
    fn complete_configuration(&self) -> io::Result<Option<Configuration>> {
        let facts = self.facts(Clone::clone);
        if !matches!(facts.finished, Some((ConfigPhase::Done, _))) {
            return Ok(None);
        }
        let document = match self.journal(|journal| journal.document()) {
            Err(error) if records::is_damage(&error) => {
                let path = self.folder.join(super::journal::FILE);
                DamagedRecords::beside(&path).keep_copy(&path, &fs_err::read(&path)?, Loss::Other)?;
                return Ok(None);
            }
            document => document?,
        };
        let list = List::read(&self.folder)?;
        let lacks_origins = list.lacks_origins();
        let mut origins = list.origins_for_return();
        if lacks_origins {
            origins.data = self.data.declared();
        }

        let request = ApplyRequest {
            generation: facts.generation,
            hash: facts.hash,
            document,
            step_timeout_ms: facts.step_timeout.and_then(|limit| limit.as_millis().try_into().ok()),
            reload: false,
            origins,
            is_on_trial: false,
            withholds_access: true,
            offered_sources: Vec::new(),
            lineage: None,
        };
        Ok(Some(Configuration {
            request,
            done: facts.done.into_values().collect(),
            lacks_origins,
            tables: None,
            iptables: None,
        }))
    }
}
