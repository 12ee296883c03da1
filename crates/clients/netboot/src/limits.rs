//! Limits what one client can take from the service, so that a flood from it does not delay others.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

/// Counts requests in each second. The caller bounds the number of keys.
pub(crate) struct RateLimit<K> {
    per_second: u32,
    since: Instant,
    counts: HashMap<K, u32>,
}

impl<K: Eq + Hash> RateLimit<K> {
    pub(crate) fn new(per_second: u32) -> Self {
        Self { per_second, since: Instant::now(), counts: HashMap::new() }
    }

    pub(crate) fn allows(&mut self, key: K) -> bool {
        if self.since.elapsed() >= Duration::from_secs(1) {
            self.since = Instant::now();
            self.counts.clear();
        }
        let count = self.counts.entry(key).or_default();
        *count = count.saturating_add(1);
        *count <= self.per_second
    }
}

/// The transfers or connections of each address. One too many ends the oldest, which a machine may have left behind in a reset.
pub(crate) struct Slots {
    per_address: usize,
    taken: HashMap<Ipv4Addr, VecDeque<CancellationToken>>,
}

impl Slots {
    pub(crate) fn new(per_address: usize) -> Self {
        Self { per_address, taken: HashMap::new() }
    }

    /// Returns the work, which ends early if it loses its slot.
    pub(crate) fn run<F, E>(&mut self, address: Ipv4Addr, work: F) -> impl Future<Output = Result<(), E>> + use<F, E>
    where
        F: Future<Output = Result<(), E>>,
    {
        if !self.taken.contains_key(&address) {
            self.taken.retain(|_, taken| !taken.iter().all(CancellationToken::is_cancelled));
        }
        let taken = self.taken.entry(address).or_default();
        taken.retain(|token| !token.is_cancelled());
        if taken.len() >= self.per_address
            && let Some(oldest) = taken.pop_front()
        {
            oldest.cancel();
        }
        let token = CancellationToken::new();
        taken.push_back(token.clone());
        async move {
            let _slot = token.clone().drop_guard();
            token.run_until_cancelled(Box::pin(work)).await.unwrap_or(Ok(()))
        }
    }
}
