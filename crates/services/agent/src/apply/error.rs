//! Defines why a document is rejected, and why the applier cannot work.

use std::io;
use std::path::PathBuf;

use muster_api::ApiError;
use muster_api::lineage::LastRun;
use muster_types::Generation;

use crate::MigrationError;

#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error("cannot open the record of the configuration in {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Migration(#[from] MigrationError),
    #[error("the configuration has no step `{step}`")]
    NoStep { step: String },
}

/// Why a request to apply a document is rejected.
#[derive(Debug, thiserror::Error)]
pub enum ApplyRefusal {
    #[error("generation {offered} is older than {newest}, which this node has already accepted")]
    Stale { offered: Generation, newest: Generation },
    #[error("this node has seen a run that the state lacks ({0})")]
    UnknownRun(LastRun),
    #[error("the document does not match its hash")]
    HashMismatch,
    #[error("{step} of another document is still running")]
    Busy { step: String },
    #[error("this document requires the node to be replaced: {reason}")]
    Replace { steps: Vec<String>, reason: String },
    #[error("the document is not a valid cloud-config: {}", findings.join("; "))]
    Invalid { findings: Vec<String> },
    #[error("the node has ended the trial of this configuration, since no new connection reached it in time")]
    TrialOver,
    #[error("the node cannot store the new configuration")]
    Journal(#[source] io::Error),
}

impl ApplyRefusal {
    /// Stable; part of the API's responses.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Stale { .. } => "stale_generation",
            Self::UnknownRun(_) => "unknown_run",
            Self::HashMismatch => "hash_mismatch",
            Self::Busy { .. } => "busy",
            Self::Replace { .. } => "replace_needed",
            Self::Invalid { .. } => "invalid_document",
            Self::TrialOver => "trial_over",
            Self::Journal(_) => "journal",
        }
    }

    pub fn hint(&self) -> &'static str {
        match self {
            Self::Stale { .. } => "another command has taken over this cluster; run yours again",
            Self::UnknownRun(_) => {
                "use the copy of the state that made that run, or take the cluster over with `muster state adopt`"
            }
            Self::HashMismatch => "send it again: it was changed in transit",
            Self::Busy { .. } => {
                "package installations are not interrupted, because that could break the node; try again when it has finished"
            }
            Self::Replace { .. } => "mark the commands `rerun: true` if they may run again, or replace the node",
            Self::Invalid { .. } => "check the cluster file with `muster validate`",
            Self::TrialOver => "correct what cuts the node off, or raise `confirm_within` of the group's `rollout`",
            Self::Journal(error) => match error.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                    "the node's disk is full, or has no free inodes; `muster status` names it"
                }
                io::ErrorKind::ReadOnlyFilesystem => "the node's disk is read-only; `muster status` says what to do",
                _ => "`muster status` shows the faults of the node's disks",
            },
        }
    }

    /// The HTTP status: 503 if the client should retry, 409 for conflicts with the node's state, 400 for an invalid
    /// document, 500 for errors of the node.
    pub fn status(&self) -> u16 {
        match self {
            Self::Busy { .. } => 503,
            Self::Stale { .. } | Self::UnknownRun(_) | Self::Replace { .. } | Self::TrialOver => 409,
            Self::HashMismatch | Self::Invalid { .. } => 400,
            Self::Journal(_) => 500,
        }
    }

    pub fn api_error(&self) -> ApiError {
        ApiError { code: self.code().to_owned(), message: muster_stdx::chain(self), hint: self.hint().to_owned() }
    }
}
