//! Notices that two machines use one key: its packets then come from two addresses in turn. Pure; times are milliseconds.

use std::net::SocketAddr;

/// A machine that has moved does not return so often.
const RETURNS_MIN: u32 = 2;
const FORGOTTEN_AFTER: u64 = 60_000;

/// Where the packets of one peer have come from.
#[derive(Default)]
pub(crate) struct Sources {
    current: Option<SocketAddr>,
    previous: Option<SocketAddr>,
    changed_at: u64,
    returns: u32,
}

impl Sources {
    pub(crate) fn see(&mut self, source: Option<SocketAddr>, now: u64) {
        if now > self.changed_at + FORGOTTEN_AFTER {
            self.returns = 0;
        }
        if source.is_some() && source != self.current {
            self.returns = if source == self.previous { self.returns.saturating_add(1) } else { 0 };
            self.previous = std::mem::replace(&mut self.current, source);
            self.changed_at = now;
        }
    }

    /// The two addresses in a fixed order, or none.
    pub(crate) fn alternating(&self) -> Vec<SocketAddr> {
        let both = [self.current.min(self.previous), self.current.max(self.previous)];
        both.into_iter().flatten().filter(|_| self.returns >= RETURNS_MIN).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_alternation_counts() {
        for (ports, pause, expected) in [([1, 2, 1, 2], 5_000, 2), ([1, 2, 3, 4], 5_000, 0), ([1, 2, 1, 2], 70_000, 0)]
        {
            let mut sources = Sources::default();
            for (port, turn) in ports.into_iter().zip(0..) {
                sources.see(Some(([192, 0, 2, 1], port).into()), turn * pause);
            }
            assert_eq!(sources.alternating().len(), expected, "{ports:?} every {pause} ms");
        }
    }
}
