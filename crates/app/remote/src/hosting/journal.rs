//! Records how far a move between this computer and a host has come, so that the same command continues it.

use std::path::PathBuf;

use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_cluster::context::Context;
use muster_cluster::handover::{FormerKey, Selection, orders};
use muster_provider::HostLogin;
use muster_ssh::Target;
use serde::{Deserialize, Serialize};

use crate::over_ssh::SshAccess;

const NAME: &str = "move.json";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Journal {
    pub(super) access: SshAccess,
    /// Whether the state comes back to this computer.
    pub(super) is_return: bool,
    pub(super) stage: Stage,
    pub(super) selection: Selection,
    /// Whether this move has installed the controller.
    pub(super) is_installation: bool,
    /// Those of the clusters, each with the file that replaces `~/.ssh/config`.
    pub(super) hosts: Vec<(Target, Option<PathBuf>)>,
    pub(super) former_key: Option<FormerKey>,
}

/// What is done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// The state still belongs to the source.
    Begun,
    /// The target has a complete copy, and the state belongs to it.
    Committed,
    /// The source has forgotten the clusters.
    Released,
    Rotated,
}

fn file(paths: &Paths) -> PathBuf {
    paths.state.join(NAME)
}

pub fn is_under_way(paths: &Paths) -> bool {
    file(paths).exists()
}

impl Journal {
    /// A move to a host is over if this computer has restored its clusters since.
    pub(super) async fn read(context: &Context) -> Result<Option<Self>, Failure> {
        let paths = &context.paths;
        if !is_under_way(paths) {
            return Ok(None);
        }
        let journal: Self = serde_json::from_slice(&fs_err::read(file(paths))?).map_err(anyhow::Error::from)?;
        let here = orders::describe(context).await?.clusters;
        let is_restored = journal.selection.clusters.iter().any(|name| here.contains(name));
        if journal.is_return || journal.stage < Stage::Released || !is_restored {
            return Ok(Some(journal));
        }
        Self::remove(paths).map(|()| None)
    }

    pub(super) fn reach(&mut self, stage: Stage, paths: &Paths) -> Result<(), Failure> {
        self.stage = stage;
        let text = serde_json::to_vec_pretty(self).map_err(anyhow::Error::from)?;
        Ok(muster_stdx::write_atomic(&file(paths), &text, 0o600)?)
    }

    pub(super) fn logins(&self) -> Vec<HostLogin> {
        self.hosts.iter().cloned().map(|(target, config)| target.into_login(config)).collect()
    }

    pub(super) fn remove(paths: &Paths) -> Result<(), Failure> {
        if is_under_way(paths) {
            fs_err::remove_file(file(paths))?;
        }
        Ok(())
    }
}
