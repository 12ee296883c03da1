//! Keeps a previous owner from changing a cluster through its providers, which, unlike agents, know no generations.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use muster_provider::{ProviderError, Tags};
use muster_types::{ClusterName, Generation, NodeName, Phase};

use crate::agents::link::Replies;
use crate::inspect::observe::Observation;
use crate::inspect::ownership::{GENERATION_TAG, newest_generation, unrecorded_members};
use crate::lease::LeaseGuard;
use crate::planning::prepared::Prepared;
use crate::{Engine, EngineError};

const TAGS_AT_ONCE: usize = 8;
/// Agents that are asked for their generation before a change. One may have been off during a takeover.
const AGENTS_ASKED: usize = 3;
/// Agents that do not answer must not delay the removal of a broken cluster for long.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);

/// What machines and agents say about the owner of a cluster.
#[derive(Debug, Default)]
pub struct Ownership {
    pub newer_owner: Option<NewerOwner>,
    /// The members that agents know and the state does not.
    pub unrecorded: BTreeSet<NodeName>,
}

/// Nodes have taken orders of a generation that this state has not reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewerOwner {
    pub held: Generation,
    pub newest: Generation,
}

impl NewerOwner {
    pub fn error(self, cluster: &ClusterName) -> EngineError {
        EngineError::Outlived { cluster: cluster.clone(), held: self.held, newest: self.newest }
    }
}

impl Prepared {
    /// Known only for a plan that was made under the lease. A state without a record of the cluster takes it over.
    pub fn newer_owner(&self) -> Option<NewerOwner> {
        self.owner_after(self.generation?)
    }

    pub fn owner_after(&self, held: Generation) -> Option<NewerOwner> {
        let newest = newest_generation(&self.replies, self.observation.machines.values());
        (newest > held && self.observation.cluster.is_some()).then_some(NewerOwner { held, newest })
    }
}

impl Engine {
    /// Asks the providers and a few agents. Needs no lease.
    pub async fn ownership(&self, cluster: &ClusterName) -> Result<Ownership, EngineError> {
        let records = self.config.store.nodes(cluster).await.map_err(EngineError::store("read the cluster's nodes"))?;
        // A lost state has no generation to compare.
        if records.is_empty() {
            return Ok(Ownership::default());
        }
        let mut machines = Vec::new();
        let clouds: Vec<_> =
            self.config.providers.each().filter(|one| one.capabilities().cloud_resources.is_some()).collect();
        for cloud in clouds {
            machines
                .extend(cloud.list(&Tags::new()).await.map_err(|error| failed(cloud.name(), "list machines", error))?);
        }
        let of_hosts = match self.config.providers.existing_hosts() {
            Some(hosts) => hosts.generation().await,
            None => Generation(0),
        };
        let mut requests = Vec::new();
        for record in records.iter().filter(|record| record.facts.is_some() && record.phase != Phase::Stopped) {
            let Some(address) = record.addresses.first() else { continue };
            let link = self.config.links.node(&record.name, *address);
            let node = record.name.clone();
            requests.push(async move { (node, link.status().await) });
        }
        let mut replies = stream::iter(requests).buffer_unordered(2 * AGENTS_ASKED);
        let deadline = tokio::time::Instant::now() + ASK_TIMEOUT;
        let mut answers = Replies::new();
        while answers.len() < AGENTS_ASKED
            && let Ok(Some((node, reply))) = tokio::time::timeout_at(deadline, replies.next()).await
        {
            answers.extend(reply.is_ok().then_some((node, reply)));
        }
        let newest = of_hosts.max(newest_generation(&answers, &machines));
        let held = self.config.store.generation(cluster).await.map_err(EngineError::store("read the generation"))?;
        Ok(Ownership {
            newer_owner: (newest > held).then_some(NewerOwner { held, newest }),
            unrecorded: unrecorded_members(&self.config, cluster, &answers).await?,
        })
    }

    /// Writes the generation of a takeover to the machines in clouds. Some states allow no tags, and one machine is enough.
    pub(crate) async fn tag_generation(&self, hold: &LeaseGuard, observation: &Observation) -> Result<(), EngineError> {
        let providers = &self.config.providers;
        let tags = &Tags::from([(GENERATION_TAG.to_owned(), hold.check()?.0.to_string())]);
        let mut calls = Vec::new();
        for machine in observation.machines.keys() {
            let Some((cloud, id)) = providers.cloud_of(machine) else { continue };
            let refused = move |error| failed(providers.of(machine).name(), "mark the machines as taken over", error);
            calls.push(async move { cloud.tag(&id, tags).await.map_err(refused) });
        }
        let results: Vec<_> = stream::iter(calls).buffer_unordered(TAGS_AT_ONCE).collect().await;
        results.into_iter().reduce(Result::or).unwrap_or(Ok(()))
    }

    /// Checks that no node has taken orders of a newer generation, since it would refuse ours. If this state did not know the
    /// cluster before, the cluster is taken over. Otherwise another owner has taken it over, or this state is an old copy;
    /// the user has to decide.
    pub(crate) async fn require_newest_generation(
        &self,
        hold: &LeaseGuard,
        prepared: &Prepared,
    ) -> Result<(), EngineError> {
        let Prepared { replies, observation, .. } = prepared;
        let (newest, held) = (newest_generation(replies, observation.machines.values()), hold.generation());
        if newest <= held {
            return Ok(());
        }
        if observation.cluster.is_none() {
            hold.raise(&self.config, newest).await?;
            return self.tag_generation(hold, observation).await;
        }
        Err(EngineError::Outlived { cluster: hold.cluster().clone(), held, newest })
    }
}

fn failed(provider: &str, operation: &'static str, source: ProviderError) -> EngineError {
    EngineError::Provider { provider: provider.to_owned(), operation, source: Box::new(source) }
}
