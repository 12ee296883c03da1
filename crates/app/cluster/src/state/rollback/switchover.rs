//! Lets the controller continue after a promotion that has lost nothing.
//!
//! The active controller commits a counter every second. Replicas apply commits in order, so if its last value is there, so is all
//! that came before it. What others may have done since would show on the machines.

use std::time::Duration;

use muster_app::error::Failure;
use muster_store::{Documents, Store, StoreError};
use muster_types::ClusterName;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::state::{backlog, outdated};
use muster_engine::missed::Backlog;

/// A document next to the keys of a cluster.
const NAME: &str = "promotion";
/// A file in the state folder with the process and the timeline of the active controller's last heartbeat. A controller
/// keeps its process when it becomes a standby.
const HEARTBEAT: &str = "shared-state.heartbeat";
/// A controller that was cut off for longer cannot say what has happened meanwhile.
const GAP_MAX: Duration = Duration::from_mins(2);

/// The last promotion.
#[derive(Default, Serialize, Deserialize)]
struct Promotion {
    timeline: String,
    verdict: Verdict,
    /// As it was before the mark took its approvals away.
    backlog: Backlog,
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
    let backlog = backlog::read_all(pki)?;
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
        if !was_outdated {
            last.backlog.clone_from(&backlog);
        }
    })?)
}

/// Called when a machine misses its commits after the promotion was handled.
pub(super) fn refute(pki: &Documents, timeline: &str) -> Result<(), Failure> {
    advance(pki, timeline, Verdict::Unknown, Verdict::Lossy)?;
    advance(pki, timeline, Verdict::HeartbeatKept, Verdict::Lossy)?;
    if advance(pki, timeline, Verdict::Lossless, Verdict::Lossy)? {
        outdated::set(pki, Some(outdated::Outdated::Possibly))?;
    }
    Ok(())
}

/// Called by each controller every second.
pub async fn heartbeat(store: &dyn Store, context: &Context) -> Result<(), Failure> {
    let Some(server) = context.shared()? else { return Ok(()) };
    let (file, timeline) = (context.paths.state.join(HEARTBEAT), server.timeline().map_err(StoreError::from)?);
    super::check(store, context).await?;

    let (process, text) = (format!("{} ", std::process::id()), fs_err::read_to_string(&file).unwrap_or_default());
    let last = text.strip_prefix(&process).unwrap_or_default();
    let age = fs_err::metadata(&file).and_then(|found| found.modified()).ok().and_then(|at| at.elapsed().ok());
    // Other tables are from a dump.
    let has_same_tables = last.split('-').nth(1) == timeline.split('-').nth(1);
    if last != timeline && has_same_tables && age.is_some_and(|age| age < GAP_MAX) {
        for cluster in store.clusters().await? {
            advance(&context.pki(&cluster.name), &timeline, Verdict::Unknown, Verdict::HeartbeatKept)?;
        }
    }
    // Without the file, the next promotion needs an `up`.
    if server.has_control() {
        muster_stdx::write_whole(&file, format!("{process}{timeline}").as_bytes(), 0o600).ok();
    } else {
        fs_err::remove_file(file).ok();
    }
    Ok(())
}

/// Clears the mark of a cluster if the heartbeat was kept, and `is_unchanged` finds its machines as recorded.
pub async fn resume(
    cluster: &ClusterName,
    is_unchanged: impl Future<Output = Result<bool, Failure>>,
    context: &Context,
) -> Result<(), Failure> {
    if decide(&context.pki(cluster), is_unchanged).await? {
        context.reporter.notice(&format!("{cluster}: the database has lost nothing, so repairs and scaling continue"));
    }
    Ok(())
}

/// Returns whether it has cleared the mark.
async fn decide(pki: &Documents, is_unchanged: impl Future<Output = Result<bool, Failure>>) -> Result<bool, Failure> {
    let Some(Promotion { timeline, verdict: Verdict::HeartbeatKept, backlog }) = pki.json(NAME)? else {
        return Ok(false);
    };
    let verdict = if is_unchanged.await? { Verdict::Lossless } else { Verdict::Lossy };
    if advance(pki, &timeline, Verdict::HeartbeatKept, verdict)? && verdict == Verdict::Lossless {
        backlog::unmark(pki, &backlog)?;
        outdated::clear(pki)?;
        // Another machine may just have found a loss, and relied on the mark.
        if pki.json::<Promotion>(NAME)?.is_some_and(|last| last.verdict != Verdict::Lossless) {
            return outdated::set(pki, Some(outdated::Outdated::Possibly)).map(|()| false);
        }
        return Ok(true);
    }
    Ok(false)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_machine_takes_back_only_the_verdict_that_nothing_was_lost() {
        for (verdict, is_outdated) in [(Verdict::Lossless, true), (Verdict::Lossy, false)] {
            let pki = Documents::in_memory();
            note(&pki, "2", false).unwrap();
            assert!(advance(&pki, "2", Verdict::Unknown, verdict).unwrap());
            refute(&pki, "2").unwrap();
            assert_eq!(outdated::is_set(&pki).unwrap(), is_outdated);
        }
    }

    #[tokio::test]
    async fn approvals_for_late_nodes_return_only_if_nothing_was_lost() {
        let approval = serde_json::json!({
            "node": "web-1", "file": "", "is_last": true, "needs": [], "may_lock_out": false, "risks": []
        });
        let missed = serde_json::json!({ "web-1": {
            "machine": "m", "possible": [], "document": "", "hash": "", "approval": approval, "attempts": 0,
            "is_revoked": false, "was_silent": true, "has_ended": true, "is_restored": false
        } });
        for is_unchanged in [true, false] {
            let pki = Documents::in_memory();
            let is_approved = || backlog::read_all(&pki).unwrap().values().any(|it| it.approval.is_some());
            pki.put_json("backlog", &missed).unwrap();
            note(&pki, "2", false).unwrap();
            outdated::set(&pki, Some(outdated::Outdated::Possibly)).unwrap();
            assert!(!is_approved());

            advance(&pki, "2", Verdict::Unknown, Verdict::HeartbeatKept).unwrap();
            decide(&pki, std::future::ready(Ok(is_unchanged))).await.unwrap();
            assert_eq!((is_approved(), outdated::is_set(&pki).unwrap()), (is_unchanged, !is_unchanged));
        }
    }

    #[test]
    fn a_cluster_that_was_outdated_before_is_not_resumed() {
        let pki = Documents::in_memory();
        outdated::set(&pki, Some(outdated::Outdated::Possibly)).unwrap();
        note(&pki, "2", false).unwrap();
        assert!(!advance(&pki, "2", Verdict::Unknown, Verdict::HeartbeatKept).unwrap());
    }
}
