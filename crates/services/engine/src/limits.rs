//! Defines all timeouts, pauses and retry limits.

use std::time::Duration;

/// The defaults are for production; tests use shorter ones.
#[derive(Debug, Clone)]
pub struct Limits {
    /// How long a lease is valid without renewal; it is renewed three times within that time.
    pub lease_ttl: Duration,
    /// No provider call is made if less than this is left of the lease.
    pub lease_margin: Duration,
    /// Maximum number of attempts for a provider call that fails with temporary errors.
    pub provider_tries_max: u32,
    /// Pauses between attempts double from the first to the longest.
    pub pause_first: Duration,
    pub pause_longest: Duration,
    /// Timeout of one provider call, such as a create.
    pub provider_call: Duration,
    /// Timeout for listing machines.
    pub list: Duration,
    /// Timeout for building one image, including downloads.
    pub image_build: Duration,
    /// Timeout from a running machine to an agent that answers.
    pub reach: Duration,
    /// How long a node may report no progress of its configuration after most of its group have finished theirs.
    pub silence: Duration,
    /// How long a node whose configuration lists others waits for more nodes that are about to join, which is cheaper than
    /// reconfiguring it for each.
    pub gather: Duration,
    /// Timeout of a request to one agent when all agents are queried.
    pub ask: Duration,
    /// Timeout for reading the rules of a firewall for a status or a preview.
    pub firewall: Duration,
    /// How many times the machines are listed to verify a removal.
    pub lists_max: u32,
    /// Maximum number of agents that are contacted at once.
    pub agents_max: usize,
    /// Remaining validity at which a certificate is renewed: a third of 30 days.
    pub renew_before: Duration,
    /// How long the first node of a rollout is watched, unless its group sets that.
    pub watch: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            lease_ttl: Duration::from_secs(30),
            lease_margin: Duration::from_secs(5),
            provider_tries_max: 5,
            watch: Duration::from_secs(5),
            pause_first: Duration::from_millis(100),
            pause_longest: Duration::from_secs(5),
            provider_call: Duration::from_mins(10),
            list: Duration::from_secs(30),
            image_build: Duration::from_hours(2),
            reach: Duration::from_mins(2),
            silence: Duration::from_secs(30),
            gather: Duration::from_secs(5),
            ask: Duration::from_secs(3),
            firewall: Duration::from_secs(10),
            lists_max: 6,
            agents_max: 256,
            renew_before: Duration::from_hours(10 * 24),
        }
    }
}
