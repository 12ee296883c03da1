//! Tells the other members that this node shuts down on request, so that healing leaves it off.

use std::time::Duration;

use muster_types::Timestamp;
use tokio::time::sleep;

use super::Membership;

/// It is not stored, so it ends with the agent.
pub(super) const TAG: &str = "muster.shutdown";
/// A program creates this file, and shuts the node down when the agent has deleted it.
const REQUEST: &str = "/run/muster-shutdown";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Several rounds of gossip.
const SPREAD_TIME: Duration = Duration::from_secs(1);
/// If the node still runs then, its next failure is no shutdown.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_mins(5);

impl Membership {
    /// Runs as long as the gossip.
    pub(super) async fn announce_shutdowns(&self) {
        loop {
            sleep(POLL_INTERVAL).await;
            if fs_err::symlink_metadata(REQUEST).is_ok() {
                self.announce(Some(Timestamp::now().as_millisecond().to_string())).await;
                sleep(SPREAD_TIME).await;
                fs_err::remove_file(REQUEST).ok();
                sleep(SHUTDOWN_TIME_MAX).await;
                self.announce(None).await;
            }
        }
    }

    async fn announce(&self, id: Option<String>) {
        let _changing = self.0.changing.lock().await;
        let Some(member) = self.member() else { return };
        let mut tags = member.setup.tags();
        tags.extend(id.map(|id| (TAG.to_owned(), id)));
        if !matches!(member.handle.set_tags(tags).await, Ok(Ok(_))) {
            tracing::warn!("cannot tell the other members about the shutdown");
        }
    }
}
