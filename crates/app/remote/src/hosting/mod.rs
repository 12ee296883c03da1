//! Installs a controller on a host and moves the state there, moves it back, and maintains that controller.

mod back;
pub mod backups;
mod forth;
pub mod host;
mod journal;
pub mod maintenance;
mod plan;
pub mod upgrade;

use std::path::PathBuf;
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::handover::Unreached;
use muster_types::ClusterName;

pub use back::from_host;
pub use forth::to_host;
pub use journal::is_under_way;

/// The options of a move to a host.
pub struct MoveRequest {
    /// `ssh://HOST`.
    pub server: String,
    pub operator: Option<String>,
    /// Clusters that stay on this computer.
    pub keep: Vec<ClusterName>,
    /// The key of the backups; created if it is missing.
    pub key_file: Option<PathBuf>,
    /// Where the controller writes backups, or `off`. `None` changes nothing.
    pub backup_to: Option<String>,
    pub backup_every: Duration,
    pub is_dry_run: bool,
}

/// The result of a move in either direction.
#[derive(Default)]
pub struct HostMove {
    /// The controller's address, or the state folder.
    pub place: String,
    pub clusters: usize,
    pub plan: Vec<String>,
    pub backup: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    /// What remains to be done.
    pub unfinished: Vec<String>,
}

/// Shows the plan, and asks.
fn confirm(plan: &[String], question: &str, is_dry_run: bool, context: &Context) -> Result<(), Failure> {
    for line in plan {
        context.reporter.notice(&format!("- {line}"));
    }
    if is_dry_run || context.confirm(question)? {
        return Ok(());
    }
    Err(Failure::declined("nothing was moved", ""))
}

/// A state must not move to a machine that reaches fewer nodes than the one that has it.
fn require_same_reach(source: &Unreached, target: &Unreached, place: &str) -> Result<(), Failure> {
    let mut lost = target.clone();
    for (cluster, nodes) in &mut lost {
        nodes.retain(|node, _| source.get(cluster).is_none_or(|known| !known.contains_key(node)));
    }
    let lines = describe(&lost);
    if lines.is_empty() {
        return Ok(());
    }
    let message = format!("nothing was moved, because {place} does not reach these nodes:\n  {}", lines.join("\n  "));
    Err(Failure::new(message, "let it log in to them with SSH, and repeat the command", ExitStatus::UNREACHABLE))
}

fn describe(unreached: &Unreached) -> Vec<String> {
    let mut lines = Vec::new();
    for (cluster, nodes) in unreached {
        lines.extend(nodes.iter().map(|(node, reason)| format!("{cluster}:{node}: {reason}")));
    }
    lines
}

fn names(clusters: &[ClusterName]) -> String {
    clusters.iter().map(ClusterName::as_str).collect::<Vec<_>>().join(", ")
}
