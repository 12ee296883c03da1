//! Lets the controller continue after a promotion that has lost nothing.
//!
//! Each controller commits a counter every second. Replicas apply commits in order, so if its last value is there, so is all
//! that came before it. What others may have done since would show on the machines.

use std::time::Duration;

use muster_app::error::Failure;
use muster_store::{Documents, Store, StoreError};
use muster_types::ClusterName;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::state::outdated;

/// A document next to the keys of a cluster.
const NAME: &str = "promotion";
/// A file in the state folder with the timeline of the controller's last heartbeat.
const HEARTBEAT: &str = "shared-state.heartbeat";
/// A controller that was cut off for longer cannot say what has happened meanwhile.
const GAP_MAX: Duration = Duration::from_mins(2);

/// The last promotion.
#[derive(Default, Serialize, Deserialize)]
struct Promotion {
    timeline: String,
    verdict: Verdict,
}

#[derive(Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
    #[default]
    Unknown,
    /// Commits are missing, or the cluster was outdated before.
    Lossy,
    HeartbeatKept,
    /// The machines match the state, too.
    Lossless,
}

/// Called before the cluster is marked as outdated.
pub(super) fn note(pki: &Documents, timeline: &str, is_behind: bool) -> Result<(), Failure> {
    let was_outdated = outdated::is_set(pki)?;
    Ok(pki.update_json(NAME, |last: &mut Promotion| {
        last.verdict = match (last.timeline == timeline, last.verdict) {
            _ if is_behind => Verdict::Lossy,
            // Several processes may notice it at once.
            (true, Verdict::Lossless) => Verdict::HeartbeatKept,
            (true, verdict) => verdict,
            (false, verdict) if was_outdated && verdict != Verdict::HeartbeatKept => Verdict::Lossy,
            (false, _) => Verdict::Unknown,
        };
        timeline.clone_into(&mut last.timeline);
    })?)
}

/// Called by each controller every second.
pub async fn heartbeat(store: &dyn Store, context: &Context) -> Result<(), Failure> {
    let Some(server) = context.shared()? else { return Ok(()) };
    let (file, timeline) = (context.paths.state.join(HEARTBEAT), server.timeline().map_err(StoreError::from)?);
    super::check(store, context).await?;

    let last = fs_err::read_to_string(&file).unwrap_or_default();
    let age = fs_err::metadata(&file).and_then(|found| found.modified()).ok().and_then(|at| at.elapsed().ok());
    // Other tables are from a dump.
    let has_same_tables = last.split('-').nth(1) == timeline.split('-').nth(1);
    if last != timeline && has_same_tables && age.is_some_and(|age| age < GAP_MAX) {
        for cluster in store.clusters().await? {
            advance(&context.pki(&cluster.name), &timeline, Verdict::Unknown, Verdict::HeartbeatKept)?;
        }
    }
    // Without the file, the next promotion needs an `up`.
    muster_stdx::write_whole(&file, timeline.as_bytes(), 0o600).ok();
    Ok(())
}

/// Clears the mark of a cluster if the heartbeat was kept, and `is_unchanged` finds its machines as recorded.
pub async fn resume(
    cluster: &ClusterName,
    is_unchanged: impl Future<Output = Result<bool, Failure>>,
    context: &Context,
) -> Result<(), Failure> {
    let pki = context.pki(cluster);
    let Some(Promotion { timeline, verdict: Verdict::HeartbeatKept }) = pki.json(NAME)? else { return Ok(()) };
    let verdict = if is_unchanged.await? { Verdict::Lossless } else { Verdict::Lossy };
    if advance(&pki, &timeline, Verdict::HeartbeatKept, verdict)? && verdict == Verdict::Lossless {
        outdated::clear(&pki)?;
        // Another machine may just have found a loss, and relied on the mark.
        if pki.json::<Promotion>(NAME)?.is_some_and(|last| last.verdict != Verdict::Lossless) {
            return outdated::set(&pki, Some(outdated::Outdated::Possibly));
        }
        context.reporter.notice(&format!("{cluster}: the database has lost nothing, so repairs and scaling continue"));
    }
    Ok(())
}

fn advance(pki: &Documents, timeline: &str, from: Verdict, to: Verdict) -> Result<bool, Failure> {
    Ok(pki.update_json(NAME, |last: &mut Promotion| {
        let applies = last.timeline == timeline && last.verdict == from;
        if applies {
            last.verdict = to;
        }
        applies
    })?)
}
