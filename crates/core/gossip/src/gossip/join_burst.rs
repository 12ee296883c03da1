//! Spreads new members by push/pulls instead of broadcasts while many join a large cluster.
//!
//! Each member forwards each broadcast a dozen times, so 500 joins cause three million messages. In a burst, members
//! forward only the first few joins of a period, which tells the others about the burst. They learn of the rest by one
//! push/pull per period. All choose the same partner, so that two periods are enough. From the second period on,
//! they push only what is new, and send fewer packets.

use std::net::SocketAddr;
use std::time::Duration;

use super::{Gossip, Phase, Timer};
use crate::Time;
use crate::peers::PeerState;

/// Up to this many members, all joins are forwarded.
const SMALL_CLUSTER: usize = 100;
/// So many joins in a period are a burst.
const BURST: usize = 6;
/// More than `BURST`, so that all members notice a burst if one stops forwarding.
const FORWARDED_MAX: usize = 2 * BURST;
/// The length of a period for each member. A push/pull takes longer with more members.
const PERIOD_PER_MEMBER: Duration = Duration::from_millis(14);

/// In a long burst, pings carry enough announcements to keep the others informed of it.
const SLOWDOWN: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct JoinBurst {
    /// New members in this period.
    joins: usize,
    armed: bool,
    /// The last push/pull has no answer yet.
    unanswered: bool,
    /// The partner of the last push/pull in this burst, and when it began.
    last_sync: Option<(SocketAddr, Time)>,
}

impl JoinBurst {
    /// How many times longer the interval between rounds of announcements is.
    pub(super) fn slowdown(&self) -> u32 {
        if self.last_sync.is_some() { SLOWDOWN } else { 1 }
    }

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
        let is_unanswered = std::mem::replace(&mut self.join_burst.unanswered, true);
        let last_sync = self.join_burst.last_sync.take();
        if is_unanswered {
            self.sync_with_somebody();
        } else if let Some(address) = self.first_member() {
            let since = last_sync.filter(|(partner, _)| *partner == address).map_or(Time::ZERO, |(_, at)| at);
            self.sync_with(address, since);
            self.join_burst.last_sync = Some((address, self.now));
        }
        self.arm_join_period();
    }

    /// The partner that all members choose.
    pub(super) fn first_member(&self) -> Option<SocketAddr> {
        let first = self.peers.iter().find(|peer| peer.state == PeerState::Alive && peer.name != self.own);
        first.map(|peer| peer.address)
    }

    fn arm_join_period(&mut self) {
        if !std::mem::replace(&mut self.join_burst.armed, true) {
            let members = u32::try_from(self.peers.len()).unwrap_or(u32::MAX);
            self.arm_about(PERIOD_PER_MEMBER * members, Timer::JoinPeriod);
        }
    }
}
