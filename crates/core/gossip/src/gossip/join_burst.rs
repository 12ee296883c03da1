//! Spreads new members by push/pulls instead of broadcasts while many join a large cluster.
//!
//! Each member forwards each broadcast a dozen times, so 500 joins cause three million messages. In a burst, members
//! forward only the first few joins of a period, which tells the others about the burst. They learn of the rest by one
//! push/pull per period. All choose the same partner, so that two periods are enough.

use std::time::Duration;

use super::{Gossip, Phase, Timer};
use crate::peers::PeerState;

/// Up to this many members, all joins are forwarded.
const SMALL_CLUSTER: usize = 100;
/// So many joins in a period are a burst.
const BURST: usize = 6;
/// More than `BURST`, so that all members notice a burst if one stops forwarding.
const FORWARDED_MAX: usize = 2 * BURST;
/// The length of a period for each member. A push/pull takes longer with more members.
const PERIOD_PER_MEMBER: Duration = Duration::from_millis(14);

#[derive(Debug, Default)]
pub(super) struct JoinBurst {
    /// New members in this period.
    joins: usize,
    armed: bool,
    /// The last push/pull has no answer yet.
    unanswered: bool,
}

impl JoinBurst {
    /// The answer to a push/pull starts a new period.
    pub(super) fn answered(&mut self) {
        if std::mem::take(&mut self.unanswered) {
            self.joins = 0;
        }
    }
}

impl Gossip {
    pub(super) fn limits_joins(&self) -> bool {
        self.config.tuning.quiet_join && self.peers.len() > SMALL_CLUSTER
    }

    /// Counts a new member, and returns whether to forward its announcement.
    pub(super) fn count_join(&mut self) -> bool {
        if !self.limits_joins() {
            return true;
        }
        self.join_burst.joins += 1;
        self.arm_join_period();
        self.join_burst.joins <= FORWARDED_MAX
    }

    pub(super) fn join_period_ended(&mut self) {
        self.join_burst.armed = false;
        if self.join_burst.joins < BURST || self.phase != Phase::Running {
            self.join_burst = JoinBurst::default();
            return;
        }
        if std::mem::replace(&mut self.join_burst.unanswered, true) {
            self.sync_with_somebody();
        } else {
            self.sync_with_first_member();
        }
        self.arm_join_period();
    }

    pub(super) fn sync_with_first_member(&mut self) {
        let first = self.peers.iter().find(|peer| peer.state == PeerState::Alive && peer.name != self.own);
        if let Some(address) = first.map(|peer| peer.address) {
            self.sync_with(address);
        }
    }

    fn arm_join_period(&mut self) {
        if !std::mem::replace(&mut self.join_burst.armed, true) {
            let members = u32::try_from(self.peers.len()).unwrap_or(u32::MAX);
            self.arm_about(PERIOD_PER_MEMBER * members, Timer::JoinPeriod);
        }
    }
}
