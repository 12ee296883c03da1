//! The engine of one cluster: its configuration and its lease. Later modules add their operations to it.

mod audit;
pub(crate) mod events;
pub(crate) mod lease;
pub(crate) mod name_list;

use std::sync::Arc;

use muster_plan::Policy;
use muster_types::{ClusterName, Generation, NodeName};
use tokio::sync::Mutex;

use crate::EngineError;
use crate::config::EngineConfig;
use crate::engine::audit::{AuditLog, CurrentRun};
use crate::engine::lease::LeaseGuard;

/// Builds, changes and removes one cluster.
pub struct Engine {
    pub(crate) config: EngineConfig,
    pub(crate) voice: CurrentRun,
    hold: Mutex<Option<Arc<LeaseGuard>>>,
}

impl Engine {
    pub fn new(mut config: EngineConfig) -> Self {
        let voice = CurrentRun::default();
        let log = AuditLog { voice: Arc::clone(&voice), nodes: parking_lot::Mutex::default() };
        config.providers = config.providers.logged(Arc::new(log));
        Self { config, voice, hold: Mutex::default() }
    }

    /// Acquires the cluster's lease, unless this engine holds it. It is renewed until `release`, or until the engine is
    /// dropped. A plan that is made under the lease can be executed without observing the cluster again.
    pub async fn lease(&self, cluster: &ClusterName) -> Result<(), EngineError> {
        self.hold(cluster).await.map(drop)
    }

    /// The same as `lease`. Returns a check that the lease is still held, for work on another thread.
    pub async fn lease_check(
        &self,
        cluster: &ClusterName,
    ) -> Result<impl Fn() -> Result<(), EngineError> + Send + use<>, EngineError> {
        let hold = self.hold(cluster).await?;
        Ok(move || hold.check().map(drop))
    }

    /// Releases the lease.
    pub async fn release(&self) -> Result<(), EngineError> {
        match self.hold.lock().await.take() {
            Some(hold) => hold.release().await,
            None => Ok(()),
        }
    }

    /// The generation of the lease; `None` unless this engine has taken it.
    pub async fn generation(&self) -> Option<Generation> {
        self.hold.lock().await.as_ref().map(|hold| hold.generation())
    }

    pub fn policy(&self) -> &Policy {
        &self.config.policy
    }

    /// Whether its runs are meant for this node, and not only for others.
    pub fn selects(&self, node: &NodeName) -> bool {
        self.config.policy.asks_for(node)
    }

    pub(crate) async fn hold(&self, cluster: &ClusterName) -> Result<Arc<LeaseGuard>, EngineError> {
        let mut held = self.hold.lock().await;
        if let Some(hold) = &*held {
            if hold.cluster() != cluster {
                return Err(EngineError::OtherCluster { held: hold.cluster().clone(), asked: cluster.clone() });
            }
            hold.check()?;
            return Ok(Arc::clone(hold));
        }
        let config = &self.config;
        let hold = LeaseGuard::acquire(config, cluster).await?;
        let hold = Arc::new(hold);
        *held = Some(Arc::clone(&hold));
        Ok(hold)
    }
}
