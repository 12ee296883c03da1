//! Determines when a cluster expires, and postpones its expiry.

use std::time::Duration;

use muster_provider::MachineState;
use muster_store::{ClusterRecord, Expiry};
use muster_types::{ClusterName, Timestamp};

use crate::config::EngineConfig;
use crate::engine::lease::LeaseGuard;
use crate::inspect::observe::observe;
use crate::planning::extent::Extent;
use crate::planning::term::{self, WantedExpiry, later};
use crate::{Engine, EngineError};

/// How the expiry of a cluster is changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiryChange {
    /// Postponed by this time, and at least this long from now.
    By(Duration),
    /// The cluster does not expire any more.
    Forever,
}

/// Why a cluster has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiryReason {
    Expired(Timestamp),
    /// Unused since then.
    Idle(Timestamp),
}

/// Passes the expiry on to machines that end by themselves. Called before it is recorded: a cluster must not seem to be
/// extended while its machines still have the old time.
pub(crate) async fn set_on_machines(
    config: &EngineConfig,
    hold: &LeaseGuard,
    term: Option<Expiry>,
) -> Result<(), EngineError> {
    for provider in config.providers.each() {
        hold.check()?;
        let Some(expiry) = provider.capabilities().expiry else { continue };
        expiry.expire_at(term.and_then(|term| term.ends_at)).await.map_err(|source| EngineError::Provider {
            provider: provider.name().to_owned(),
            operation: "set the expiry of the machines",
            source: Box::new(source),
        })?;
    }
    Ok(())
}

/// Sets the expiry that has waited for the success of a rollout.
pub(crate) async fn set_deferred(
    config: &EngineConfig,
    hold: &LeaseGuard,
    wanted: WantedExpiry,
) -> Result<(), EngineError> {
    let record = config.store.cluster(hold.cluster()).await.map_err(EngineError::store("read the cluster"))?;
    let Some(mut record) = record else { return Ok(()) };
    record.term = term::next(record.term, wanted, Extent::Everything, Timestamp::now());
    set_on_machines(config, hold, record.term).await?;
    let written = config.store.put_cluster(&record, hold.check()?).await;
    written.map(drop).map_err(EngineError::store("record the cluster's expiry"))
}

impl Engine {
    /// Changes the expiry of a cluster that has one. Returns its record; `None` if the cluster is unknown.
    pub async fn prolong(
        &self,
        cluster: &ClusterName,
        how: ExpiryChange,
    ) -> Result<Option<ClusterRecord>, EngineError> {
        let hold = self.hold(cluster).await?;
        let store = &self.config.store;
        let record = store.cluster(cluster).await.map_err(EngineError::store("read the cluster"))?;
        let Some(mut record) = record else { return Ok(None) };
        let now = Timestamp::now();
        record.term = match (how, record.term) {
            (ExpiryChange::Forever, _) | (_, None) => None,
            (ExpiryChange::By(time), Some(term)) => Some(Expiry {
                // Until then the cluster does not count as idle.
                wanted_at: later(now, time).max(term.wanted_at),
                ends_at: term.ends_at.map(|ends| later(ends.max(now), time)),
                ..term
            }),
        };
        set_on_machines(&self.config, &hold, record.term).await?;
        let written = store.put_cluster(&record, hold.check()?).await;
        record.revision = written.map_err(EngineError::store("record the cluster's expiry"))?;
        Ok(Some(record))
    }

    /// Whether the cluster has expired. Queries the nodes only if it may have been idle for long enough.
    pub async fn over(&self, cluster: &ClusterName) -> Result<Option<ExpiryReason>, EngineError> {
        let record = self.config.store.cluster(cluster).await.map_err(EngineError::store("read the cluster"))?;
        let Some(term) = record.and_then(|record| record.term) else { return Ok(None) };
        let now = Timestamp::now();
        if let Some(ends) = term.ends_at.filter(|ends| *ends <= now) {
            return Ok(Some(ExpiryReason::Expired(ends)));
        }
        let Some(idle) = term.idle_ms.map(Duration::from_millis) else { return Ok(None) };
        if later(term.wanted_at, idle) > now {
            return Ok(None);
        }
        let unused = self.unused_since(cluster, term).await?;
        Ok(unused.filter(|since| later(*since, idle) <= Timestamp::now()).map(ExpiryReason::Idle))
    }

    /// Since when no node has been used. `None` if unknown: a running node that does not answer may be in use, and stopped
    /// nodes were stopped on purpose.
    async fn unused_since(&self, cluster: &ClusterName, term: Expiry) -> Result<Option<Timestamp>, EngineError> {
        let observation = observe(&self.config, cluster).await?;
        let running = observation.machines.values().filter(|machine| machine.state == MachineState::Running);
        let asked = running.map(|machine| async {
            let address = *machine.addresses.first()?;
            let link = self.config.links.node(&crate::inspect::observe::node_of(machine), address);
            let status = tokio::time::timeout(self.config.limits.ask, link.status()).await;
            status.ok()?.ok()?.used_at
        });
        let answers = futures_util::future::join_all(asked).await;
        Ok(last_use(term, answers.into_iter()))
    }
}

/// When any node was last used; `None` if there are no answers, or if one is missing.
pub(crate) fn last_use(term: Expiry, answers: impl Iterator<Item = Option<Timestamp>>) -> Option<Timestamp> {
    let used: Vec<Timestamp> = answers.collect::<Option<_>>()?;
    used.into_iter().max().map(|used| used.max(term.wanted_at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_use_is_known_only_if_all_nodes_answer() {
        let now = Timestamp::UNIX_EPOCH;
        let term = Expiry { wanted_at: now, ..Expiry::default() };
        assert_eq!(later(now, Duration::MAX), Timestamp::MAX);
        let later = Timestamp::from_second(7).unwrap();
        assert_eq!(last_use(term, [Some(later), Some(now)].into_iter()), Some(later));
        assert_eq!(last_use(term, [Some(later), None].into_iter()), None, "a node that does not answer may be in use");
        assert_eq!(last_use(term, std::iter::empty()), None);
    }
}
