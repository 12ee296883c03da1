//! Limits how many machines are processed at once, and shares lists of machines between nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_provider::{Machine, Tags};
use muster_types::MachineId;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::EngineError;
use crate::config::EngineConfig;
use crate::engine::lease::LeaseGuard;
use crate::inspect::observe::CLUSTER_TAG;
use crate::providers::{Providers, SelectedProvider};
use crate::run::fault::Stop;
use crate::run::{ProviderCall, Run, ask};

/// How many machines of a provider are processed at once: the lower limit of provider and caller.
pub(crate) fn concurrency(config: &EngineConfig, provider: &SelectedProvider) -> usize {
    config.concurrency_max.min(provider.properties().concurrency_max).max(1)
}

/// Limits for all machines together, and for those of each provider.
pub(crate) struct MachineSlots {
    all: Semaphore,
    providers: BTreeMap<String, Semaphore>,
}

/// Held while a machine is processed. `None`: the semaphore was closed, which never happens.
pub(crate) struct MachineSlot<'a> {
    _provider: Option<SemaphorePermit<'a>>,
    _all: Option<SemaphorePermit<'a>>,
}

impl MachineSlots {
    pub(crate) fn new(config: &EngineConfig) -> Self {
        let slots =
            |provider: SelectedProvider| (provider.name().to_owned(), Semaphore::new(concurrency(config, &provider)));
        Self {
            all: Semaphore::new(config.concurrency_max.max(1)),
            providers: config.providers.each().map(slots).collect(),
        }
    }

    /// Waits for the provider first, so that a slow one does not hold up the others.
    pub(crate) async fn take(&self, provider: &SelectedProvider) -> MachineSlot<'_> {
        let own = match self.providers.get(provider.name()) {
            Some(slots) => slots.acquire().await.ok(),
            None => None,
        };
        MachineSlot { _provider: own, _all: self.all.acquire().await.ok() }
    }
}

/// A provider's last list of machines, and when it was requested; `None` instead of a list if the request failed.
type LastList = Mutex<Option<(Instant, Option<Arc<BTreeMap<MachineId, Machine>>>)>>;

/// The last list of each provider: if several nodes need one at the same time, only one request is made.
pub(crate) struct MachineLists(BTreeMap<String, LastList>);

impl MachineLists {
    pub(crate) fn new(providers: &Providers) -> Self {
        Self(providers.each().map(|provider| (provider.name().to_owned(), LastList::default())).collect())
    }
}

impl Run<'_> {
    /// The machine, from a list that is at most so old. `None` if it is not listed, or if its provider cannot list machines now.
    pub(crate) async fn seen(&self, machine: &MachineId, age: Duration) -> Result<Option<Machine>, EngineError> {
        let provider = self.config.providers.of(machine);
        let Some(last) = self.machine_lists.0.get(provider.name()) else { return Ok(None) };
        let asked = Instant::now();
        let mut last = last.lock().await;
        let listed = match last.as_ref().filter(|(at, _)| asked.saturating_duration_since(*at) <= age) {
            Some((_, listed)) => listed.clone(),
            None => {
                let begun = Instant::now();
                let listed = match list_machines(self.config, self.hold, &provider, self.owner_tag).await {
                    Ok(listed) => Some(Arc::new(listed)),
                    Err(Stop::Run(error)) => return Err(*error),
                    Err(Stop::Node(_)) => None,
                };
                last.insert((begun, listed)).1.clone()
            }
        };
        Ok(listed.and_then(|listed| listed.get(machine).cloned()))
    }
}

/// Lists the cluster's machines on a provider; retries temporary failures.
pub(crate) async fn list_machines(
    config: &EngineConfig,
    hold: &LeaseGuard,
    provider: &SelectedProvider,
    owner_tag: &str,
) -> Result<BTreeMap<MachineId, Machine>, Stop> {
    let tags = Tags::from([(CLUSTER_TAG.to_owned(), owner_tag.to_owned())]);
    let call = ProviderCall { operation: "list the cluster's machines", limit: config.limits.list };
    let machines = ask(config, hold, call, || provider.list(&tags)).await?;
    Ok(machines.into_iter().map(|machine| (machine.id.clone(), machine)).collect())
}
