//! Holds the lease that makes this process the only writer of a cluster. It is renewed in the background and checked before
//! each provider call.

use std::sync::Arc;
use std::time::Duration;

use muster_stdx::{OnError, Supervisor, chain};
use muster_store::{Lease, Store, StoreError};
use muster_types::{ClusterName, Generation, SignedDuration};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::config::EngineConfig;
use crate::config::clock::Clock;
use crate::records::lineage;
use crate::{EngineError, Limits};

/// How many leases a previous owner may still acquire before its generation reaches that of the new owner.
const TAKE_OVER: u64 = 1 << 20;

/// A lease that is held until it is released, dropped or lost.
pub(crate) struct LeaseGuard {
    shared: Arc<Shared>,
    supervisor: Supervisor,
}

struct Shared {
    store: Arc<dyn Store>,
    cluster: ClusterName,
    limits: Limits,
    clock: Arc<dyn Clock>,
    held: Mutex<Held>,
    /// Locked while the stored lease is changed: the store refuses a renewal that names the generation before a raise.
    changing: tokio::sync::Mutex<()>,
    /// Cancelled when the lease is lost.
    lost: CancellationToken,
}

#[derive(Clone)]
struct Held {
    lease: Lease,
    /// When it expires, as time since boot, counted from before the request for it.
    until: Duration,
}

impl LeaseGuard {
    pub(crate) async fn acquire(config: &EngineConfig, cluster: &ClusterName) -> Result<Self, EngineError> {
        let limits = config.limits.clone();
        let asked = config.clock.since_boot().unwrap_or_default();
        let lease = config.store.acquire(cluster, &config.holder, milliseconds(&limits));
        let lease = lease.await.map_err(EngineError::store("acquire the cluster's lease"))?;
        config.links.under(lease.generation);
        let shared = Arc::new(Shared {
            store: Arc::clone(&config.store),
            cluster: cluster.clone(),
            held: Mutex::new(Held { lease, until: asked + limits.lease_ttl }),
            changing: tokio::sync::Mutex::new(()),
            limits,
            clock: Arc::clone(&config.clock),
            lost: CancellationToken::new(),
        });
        let supervisor = Supervisor::new();
        let renewing = Arc::clone(&shared);
        supervisor.spawn("lease renewal", OnError::Log, async move { renewing.renew_until_lost().await });
        Ok(Self { shared, supervisor })
    }

    pub(crate) fn cluster(&self) -> &ClusterName {
        &self.shared.cluster
    }

    pub(crate) fn generation(&self) -> Generation {
        self.shared.held().lease.generation
    }

    /// Called before every provider call: checks that enough time is left of the lease.
    pub(crate) fn check(&self) -> Result<Generation, EngineError> {
        let held = self.shared.held();
        let margin = self.shared.limits.lease_margin;
        if self.shared.lost.is_cancelled() {
            return Err(self.shared.error("another process holds it now"));
        }
        // Another process takes over by the wall clock, which can be set, so both clocks are checked.
        let wall_margin = SignedDuration::try_from(margin).unwrap_or(SignedDuration::ZERO);
        let in_time = self.shared.clock.since_boot().is_some_and(|now| now + margin < held.until);
        if !in_time || self.shared.clock.now() + wall_margin >= held.lease.expires_at {
            self.shared.lost.cancel();
            return Err(self.shared.error("it could not be renewed in time"));
        }
        Ok(held.lease.generation)
    }

    /// Raises the generation far above `newest`, because the previous owner may continue to count up. Its runs
    /// count as those of this state from now on.
    pub(crate) async fn raise(&self, config: &EngineConfig, newest: Generation) -> Result<(), EngineError> {
        let _changing = self.shared.changing.lock().await;
        let lease = self.shared.held().lease;
        let newest = Generation(newest.0.saturating_add(TAKE_OVER));
        let raised = self.shared.store.raise(&lease, newest).await;
        let raised = raised.map_err(EngineError::store("raise the generation of the cluster's lease"))?;
        config.links.under(raised.generation);
        self.shared.held.lock().lease = raised;
        lineage::accept_up_to(&*config.store, self.cluster(), newest).map_err(EngineError::store("record the takeover"))
    }

    /// Returns when the lease is lost.
    pub(crate) async fn lost(&self) -> EngineError {
        self.shared.lost.cancelled().await;
        self.shared.error("it was taken over or could not be renewed in time")
    }

    /// Releases the lease, unless it was lost meanwhile.
    pub(crate) async fn release(&self) -> Result<(), EngineError> {
        self.supervisor.token().cancel();
        let lease = self.shared.held().lease;
        match self.shared.store.release(&lease).await {
            Ok(()) | Err(StoreError::Fenced { .. }) => Ok(()),
            Err(source) => Err(EngineError::store("release the cluster's lease")(source)),
        }
    }
}

impl Drop for LeaseGuard {
    fn drop(&mut self) {
        self.supervisor.token().cancel();
    }
}

impl Shared {
    fn held(&self) -> Held {
        self.held.lock().clone()
    }

    fn error(&self, reason: &str) -> EngineError {
        EngineError::LeaseLost { cluster: self.cluster.clone(), reason: reason.to_owned() }
    }

    async fn renew_until_lost(&self) -> Result<(), EngineError> {
        loop {
            tokio::time::sleep(self.limits.lease_ttl / 3).await;
            let _changing = self.changing.lock().await;
            let asked = self.clock.since_boot().unwrap_or_default();
            let held = self.held();
            match self.store.renew(&held.lease, milliseconds(&self.limits)).await {
                Ok(lease) => {
                    let mut held = self.held.lock();
                    *held = Held { lease, until: asked + self.limits.lease_ttl };
                }
                Err(StoreError::Fenced { .. }) => {
                    self.lost.cancel();
                    return Err(self.error("another process holds it now"));
                }
                Err(error) => {
                    tracing::warn!(cluster = %self.cluster, error = chain(&error), "cannot renew the lease");
                    if asked + self.limits.lease_margin >= held.until {
                        self.lost.cancel();
                        return Err(self.error("it could not be renewed in time"));
                    }
                }
            }
        }
    }
}

fn milliseconds(limits: &Limits) -> u64 {
    u64::try_from(limits.lease_ttl.as_millis()).unwrap_or(u64::MAX)
}
