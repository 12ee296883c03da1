//! Returns the node to the configuration that it had before a trial.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{ConfigPhase, StepOutcome, TrialStage};
use muster_cloudinit::{CloudConfig, Execution, Step, StepId, StepKind, parse_document};
use muster_stdx::chain;
use muster_types::shell::quote;
use tokio::time::Instant;

use super::stored::Trial;
use crate::apply::journal::Done;
use crate::apply::progress::Run;
use crate::apply::removal::List;
use crate::apply::steps::kinds::copy;
use crate::apply::steps::{StepError, holds};
use crate::apply::subprocess::run_briefly;
use crate::apply::{ApplyRefusal, Shared};
use crate::node::records::remove;

const SCRIPT_LIMIT: Duration = Duration::from_mins(10);
const LOG_FILE: &str = "reverted.log";
const LOG_LINES_MAX: usize = 1000;

impl Shared {
    /// Can be repeated after a crash. Returns the stage in which the trial ends.
    pub(super) async fn revert(self: &Arc<Self>) -> TrialStage {
        let trial = match self.trial.read() {
            Ok(Some(trial)) => Arc::new(trial),
            Ok(None) => return TrialStage::Absent,
            Err(error) => return TrialStage::Refused(format!("cannot read its former configuration: {error}")),
        };
        let Ok(former) = parse_document(&trial.former.request.document) else {
            return TrialStage::Refused("this agent cannot parse the former configuration".to_owned());
        };

        let tried = self.lock().run.clone().filter(|run| run.hash() != trial.former.request.hash);
        let mut reopened = Ok(());
        if let Some(tried) = tried {
            if let Err(reason) = self.prepare_revert(&trial, &former, &tried).await {
                return TrialStage::Refused(reason);
            }
            if trial.former.is_blank() {
                let trial = Arc::clone(&trial);
                reopened = self.restore_on_thread(move |shared| shared.reopen_host(&trial, tried.steps())).await;
            }
        }

        // The firewall returns even if another step has failed.
        let applied = Box::pin(self.restore_steps_and_units(&trial, &former)).await;
        let opened = restore_access(&trial.terms.access_programs).await;
        let completed = self.restore_on_thread(move |shared| shared.complete_firewall(&trial.former)).await;
        applied.and(reopened).and(opened).and(completed).map_or_else(TrialStage::Failed, |()| TrialStage::Reverted)
    }

    async fn restore_on_thread(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<(), StepError> + Send + 'static,
    ) -> Result<(), String> {
        let result = self.on_thread(move |shared| Ok(work(shared))).await;
        result.map_err(|error| error.to_string())?.map_err(|error| error.one_line())
    }

    async fn restore_steps_and_units(self: &Arc<Self>, trial: &Trial, former: &CloudConfig) -> Result<(), String> {
        // Packages stay, and nothing would start their units again when the edit returns.
        let is_new_software = |step: &Step| {
            matches!(step.execution(), Execution::PackageManager(_))
                && former.steps.iter().all(|known| known.hash != step.hash)
        };
        let tried = self.lock().run.clone().filter(|run| run.hash() != trial.former.request.hash);
        if tried.is_some()
            && trial.former.is_blank()
            && let Err(error) = self.on_thread(Self::note_reverted_units).await
        {
            tracing::warn!(%error, "cannot record the units that the first document has started");
        }
        let may_stop = !trial.former.request.origins.is_protected
            && tried.is_some_and(|run| !run.steps().iter().any(is_new_software));
        if let Err(error) = self.on_thread(move |shared| shared.release_units(may_stop)).await {
            tracing::warn!(%error, "cannot reset the start limits of units");
        }
        let mut applied = self.apply_former(trial).await;
        let mut started = self.on_thread(Self::start_former_units).await;
        // A reload fails while its unit is down, and the unit may have needed its former files to start.
        if applied.is_err() && !matches!(started, Ok(false)) {
            applied = self.apply_former(trial).await;
            started = self.on_thread(Self::start_former_units).await;
        }
        applied.and(started.map(drop).map_err(|error| error.to_string()))
    }

    pub(in crate::apply) async fn on_thread<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let shared = Arc::clone(self);
        tokio::task::spawn_blocking(move || work(&shared)).await?
    }

    /// The error says why the node must stay as it is.
    async fn prepare_revert(&self, trial: &Trial, former: &CloudConfig, tried: &Run) -> Result<(), String> {
        // A later run may have ended what the edit on trial still gives.
        let mut latest = CloudConfig { steps: tried.steps().to_vec(), ..CloudConfig::default() };
        self.withheld().map_err(|error| format!("cannot read which access has ended: {error}"))?.restrict(&mut latest);
        // Healing may bring the former configuration even to a node that refuses now.
        self.withhold(&former.steps, &latest.steps, tried.prunes, &trial.terms.login)
            .map_err(|error| format!("cannot record the access that has ended: {error}"))?;

        if let Some(obstacle) = &trial.terms.obstacle {
            return Err(obstacle.clone());
        }
        for check in &trial.terms.checks {
            self.run_check(check.expose()).await.map_err(|cause| format!("the check of a recipe {cause}"))?;
        }

        if let Err(error) = self.save_logs(tried) {
            tracing::warn!(%error, "cannot save the output of the failed steps");
        }
        Ok(())
    }

    /// The revert deletes or replaces the logs of the steps that have failed.
    fn save_logs(&self, tried: &Run) -> io::Result<()> {
        let mut lines = Vec::new();
        for step in tried.config_state().steps.iter().filter(|step| step.outcome == StepOutcome::Failed) {
            let output = self.logs.tail(&step.id, LOG_LINES_MAX)?;
            lines.extend(output.iter().map(|line| format!("{}: {line}\n", step.id)));
        }
        muster_stdx::write_atomic(&self.folder.join(LOG_FILE), lines.concat().as_bytes(), 0o600)
    }

    /// The steps of the `former` document whose files something other than the edit has changed. They may hold data.
    pub(in crate::apply) fn changed_files(&self, former: &CloudConfig, carried: &[Done]) -> Vec<StepId> {
        let run = self.lock().run.clone();
        let tried = run.as_ref().map(|run| run.steps()).unwrap_or_default();
        let carried: BTreeMap<&str, &Done> = carried.iter().rev().map(|done| (done.hash.as_str(), done)).collect();
        let hashes: BTreeSet<_> = former.steps.iter().map(|step| &step.hash).collect();
        let edits = tried.iter().filter(|step| matches!(step.kind, StepKind::File(_)) && !hashes.contains(&step.hash));
        let edited: BTreeSet<&String> = edits.filter_map(Step::file).collect();
        let is_changed = |step: &&Step| match (&step.kind, carried.get(step.hash.as_str())) {
            (StepKind::Copy(copied), _) => copy::upkeep::has_edits(&self.machine, copied),
            (StepKind::File(file), Some(done)) => {
                !file.append
                    && !edited.contains(&file.path)
                    && self.machine.inside(&file.path).exists()
                    && !holds(&self.machine, &step.kind, &done.memo)
            }
            _ => false,
        };
        former.steps.iter().filter(is_changed).map(|step| step.id.clone()).collect()
    }

    /// The steps of the `former` document for accounts that somebody has deleted, and that the edit does not want either.
    pub(in crate::apply) fn deleted_accounts(&self, former: &CloudConfig) -> Vec<StepId> {
        let run = self.lock().run.clone();
        let tried = run.as_ref().map(|run| run.steps()).unwrap_or_default();
        let wanted: BTreeSet<&String> = tried.iter().filter_map(account_of).collect();
        let is_deleted =
            |name: &String| !wanted.contains(name) && matches!(self.machine.directory().user(name), Ok(None));
        former
            .steps
            .iter()
            .filter(|step| account_of(step).is_some_and(is_deleted))
            .map(|step| step.id.clone())
            .collect()
    }

    /// The script has secrets, so it must not be an argument.
    async fn run_check(&self, script: &str) -> Result<(), String> {
        let path = self.scratch.join("revert-check");
        muster_stdx::write_atomic(&path, script.as_bytes(), 0o600)
            .map_err(|error| format!("could not be run: {error}"))?;
        let result = run_briefly(&format!(". {}", quote(&path.to_string_lossy())), Instant::now() + SCRIPT_LIMIT).await;
        if let Err(error) = remove(&path) {
            tracing::warn!(%error, "cannot remove the script of a check");
        }
        result
    }

    async fn apply_former(self: &Arc<Self>, trial: &Trial) -> Result<(), String> {
        let former = &trial.former;
        if let Some(resumed) = self.current().filter(|run| run.hash() == former.request.hash) {
            resumed.finished().await;
        }
        let mut request = former.request.clone();
        if former.lacks_origins {
            // Otherwise all units and ports of recipes would count as additions of the edit.
            request.origins = List::read(&self.folder).map_err(|error| error.to_string())?.origins_for_return();
            request.origins.held.clear();
        }
        request.origins.is_revert = true;
        let run = loop {
            let turn = self.orders.lock().await;
            let begun = self.return_to(request.clone(), former.done.clone()).await;
            drop(turn);
            match begun {
                // An installation of packages is not interrupted, and has its own time limit.
                Err(ApplyRefusal::Busy { .. }) => {}
                begun => break begun.map_err(|refusal| chain(&refusal))?,
            }
        };

        run.finished().await;
        let state = run.config_state();
        match state.steps.into_iter().find(|step| step.outcome == StepOutcome::Failed) {
            _ if state.phase == ConfigPhase::Done => Ok(()),
            Some(step) => Err(format!("{} failed: {}", step.id, step.detail.unwrap_or_default())),
            None => Err("it was stopped".to_owned()),
        }
    }
}

fn account_of(step: &Step) -> Option<&String> {
    match &step.kind {
        StepKind::User(user) => Some(&user.name),
        StepKind::Password(password) => Some(&password.user),
        StepKind::AuthorizedKeys(keys) => Some(&keys.user),
        _ => None,
    }
}

/// The former settings have been confirmed before, so they need no new connection.
async fn restore_access(programs: &[String]) -> Result<(), String> {
    for program in programs {
        let script = format!("! command -v {program} || {program} check || {{ {program} try && {program} confirm; }}");
        run_briefly(&script, Instant::now() + SCRIPT_LIMIT).await.map_err(|cause| format!("{program} {cause}"))?;
    }
    Ok(())
}
