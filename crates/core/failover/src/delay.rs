//! Remembers the longest recent delay, so that timeouts grow under load and shrink again afterwards.

const REMEMBERED_MS: u64 = 60_000;

#[derive(Default)]
pub(crate) struct RecentDelay {
    /// The longest delays of the current period and of the one before it.
    longest: [u64; 2],
    period_ends_at: u64,
}

impl RecentDelay {
    pub(crate) fn note(&mut self, delay: u64, now: u64) {
        if now >= self.period_ends_at {
            let before = if now < self.period_ends_at + REMEMBERED_MS / 2 { self.longest[0] } else { 0 };
            (self.longest, self.period_ends_at) = ([0, before], now + REMEMBERED_MS / 2);
        }
        self.longest[0] = self.longest[0].max(delay);
    }

    pub(crate) fn get(&self, now: u64) -> u64 {
        if now < self.period_ends_at + REMEMBERED_MS / 2 { self.longest[0].max(self.longest[1]) } else { 0 }
    }
}
