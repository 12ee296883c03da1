//! Stores the trial of a configuration, so that it outlasts a restart of the agent or the machine.

use std::io;
use std::path::{Path, PathBuf};

use muster_api::{ApplyRequest, TrialStage, TrialTerms};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::iptables::Iptables;
use super::tables::Tables;
use crate::apply::journal::Done;
use crate::apply::steps::SudoRight;
use crate::node::records::{self, Loss, remove};

const TRIAL_FILE: &str = "trial.json";
/// Exists once the trial has left the stage `Open`. It is small, so that a nearly full disk has room for it.
const STAGE_FILE: &str = "trial-stage.json";
pub(super) const UNITS_FILE: &str = "trial-units.json";

#[derive(Serialize, Deserialize)]
pub(super) struct Trial {
    pub(super) terms: TrialTerms,
    pub(super) former: Configuration,
    /// The right of `TrialTerms::sudo_account`.
    pub(super) sudo_before: Option<SudoRight>,
}

/// A document with everything that is needed to apply it again.
#[derive(Serialize, Deserialize)]
pub(super) struct Configuration {
    pub(super) request: ApplyRequest,
    pub(super) done: Vec<Done>,
    /// The node had lost the origins of the document, so the request has only those of its data.
    #[serde(default)]
    pub(super) lacks_origins: bool,
    /// The firewall of a host that had no document.
    pub(super) tables: Option<Tables>,
    pub(super) iptables: Option<Iptables>,
}

impl Configuration {
    pub(super) fn is_blank(&self) -> bool {
        super::blank::is_blank(&self.request.hash)
    }
}

#[derive(Debug)]
pub(in crate::apply) struct TrialStore {
    folder: PathBuf,
    /// Each notification lets the time for the confirmation begin anew.
    pub(super) stage: watch::Sender<TrialStage>,
}

impl TrialStore {
    pub(in crate::apply) fn open(folder: &Path) -> Self {
        let stage = match records::read(&folder.join(STAGE_FILE)) {
            _ if !folder.join(TRIAL_FILE).exists() => TrialStage::Absent,
            Ok(stage) => stage.unwrap_or(TrialStage::Open),
            Err(error) => TrialStage::Refused(format!("cannot read its stage: {error}")),
        };
        Self { folder: folder.to_owned(), stage: watch::Sender::new(stage) }
    }

    pub(super) fn stage(&self) -> TrialStage {
        self.stage.borrow().clone()
    }

    pub(super) fn read(&self) -> io::Result<Option<Trial>> {
        records::read(&self.folder.join(TRIAL_FILE))
    }

    /// For a new trial, which can do without a damaged one.
    pub(super) fn read_earlier(&self) -> io::Result<Option<Trial>> {
        records::read_or_set_aside(&self.folder.join(TRIAL_FILE), Loss::Other)
    }

    pub(super) fn begin(&self, trial: &Trial) -> io::Result<()> {
        records::write(&self.folder.join(TRIAL_FILE), trial)?;
        remove(&self.folder.join(STAGE_FILE))?;
        self.stage.send_replace(TrialStage::Open);
        Ok(())
    }

    pub(super) fn extend(&self) {
        self.stage.send_if_modified(|stage| *stage == TrialStage::Open);
    }

    pub(super) fn enter(&self, stage: TrialStage) -> io::Result<()> {
        records::write(&self.folder.join(STAGE_FILE), &stage)?;
        self.stage.send_replace(stage);
        Ok(())
    }

    /// A revert goes on even if the edit has filled the disk.
    pub(super) fn enter_anyway(&self, stage: TrialStage) {
        if let Err(error) = self.enter(stage.clone()) {
            tracing::warn!(%error, "cannot record the stage of the trial");
            self.stage.send_replace(stage);
        }
    }

    pub(super) fn close(&self) -> io::Result<()> {
        // Without its stage, a trial would count as open.
        remove(&self.folder.join(TRIAL_FILE))?;
        self.stage.send_replace(TrialStage::Absent);
        remove(&self.folder.join(UNITS_FILE))?;
        remove(&self.folder.join(STAGE_FILE))
    }
}
