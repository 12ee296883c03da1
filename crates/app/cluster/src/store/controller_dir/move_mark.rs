//! Marks a cluster that is being moved, so that no other process opens it.

use std::path::PathBuf;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths::Paths;
use muster_types::ClusterName;
use serde::{Deserialize, Serialize};

const MARK: &str = "moving.json";

#[derive(Serialize, Deserialize)]
pub(crate) struct Mark {
    /// If not, this folder is the source.
    pub(crate) is_arriving: bool,
    /// The process that may open the cluster.
    process: u32,
}

fn mark_file(cluster: &ClusterName, paths: &Paths) -> PathBuf {
    paths.cluster(cluster).join(MARK)
}

pub(crate) fn read_mark(cluster: &ClusterName, paths: &Paths) -> Result<Option<Mark>, Failure> {
    match fs_err::read(mark_file(cluster, paths)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        text => Ok(Some(serde_json::from_slice(&text?).map_err(anyhow::Error::from)?)),
    }
}

pub(crate) fn write_mark(cluster: &ClusterName, is_arriving: bool, paths: &Paths) -> Result<(), Failure> {
    muster_stdx::create_private_dir(&paths.cluster(cluster))?;
    let text = serde_json::to_vec(&Mark { is_arriving, process: std::process::id() }).map_err(anyhow::Error::from)?;
    Ok(muster_stdx::write_atomic(&mark_file(cluster, paths), &text, 0o600)?)
}

/// Called before a provider of the cluster is opened.
pub(crate) fn require_settled(cluster: &ClusterName, paths: &Paths) -> Result<(), Failure> {
    if read_mark(cluster, paths)?.is_none_or(|mark| mark.process == std::process::id()) {
        return Ok(());
    }
    let hint = "if that was interrupted, repeat `muster state move` where it was started; `muster state move sqlite` there \
                takes the state back";
    Err(Failure::new(format!("cluster {cluster} is being moved to another machine"), hint, ExitStatus::LOCKED))
}

/// Lets all processes of this folder use the clusters.
pub fn settle(clusters: &[ClusterName], paths: &Paths) -> Result<(), Failure> {
    for name in clusters.iter().filter(|name| mark_file(name, paths).exists()) {
        fs_err::remove_file(mark_file(name, paths))?;
        fs_err::File::open(paths.cluster(name))?.sync_all()?;
    }
    Ok(())
}
