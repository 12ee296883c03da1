//! Keeps a previous owner, or an old copy of the state, from changing a cluster: also through its providers, which, unlike
//! agents, know no generations.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use muster_api::lineage::{BEGIN_RUN, BeginRun, LastRun, RunMark};
use muster_provider::Tags;
use muster_types::{ClusterName, Generation, NodeName, Phase, Timestamp};

use crate::agents::link::Replies;
use crate::engine::lease::LeaseGuard;
use crate::inspect::facts::agents;
use crate::inspect::observe::Observation;
use crate::inspect::ownership::{GENERATION_TAG, newest_generation, unrecorded_members};
use crate::planning::prepared::Prepared;
use crate::records::lineage::{self, NewerOwner};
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

impl NewerOwner {
    pub fn error(self, cluster: &ClusterName) -> EngineError {
        EngineError::Outlived { cluster: cluster.clone(), owner: self }
    }
}

impl Prepared {
    /// Known only for a plan that was made under the lease. A state without a record of the cluster takes it over.
    pub fn newer_owner(&self) -> Option<NewerOwner> {
        self.owner_after(self.generation?)
    }

    pub fn owner_after(&self, held: Generation) -> Option<NewerOwner> {
        let newest = newest_generation(&self.replies, self.observation.machines.values());
        let owner = self.unknown_run.clone().or_else(|| NewerOwner::by_generation(held, newest));
        owner.filter(|_| self.observation.cluster.is_some())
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
                .extend(cloud.list(&Tags::new()).await.map_err(EngineError::provider(cloud.name(), "list machines"))?);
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
            newer_owner: self.unknown_run(cluster, &answers)?.or_else(|| NewerOwner::by_generation(held, newest)),
            unrecorded: unrecorded_members(&self.config, cluster, &answers).await?,
        })
    }

    /// Adds a run to the lineage of the state, and then tells the nodes, which refuse copies without it from then on.
    /// Comes before the first change of an approved plan. Nodes that miss it learn it with their configuration.
    pub async fn begin_run(&self, prepared: &Prepared, version: u64, author: String) -> Result<(), EngineError> {
        let Prepared { observation, replies, plan, .. } = prepared;
        let (config, cluster) = (&self.config, &observation.name);
        config.links.store_derived_secrets();
        if plan.is_empty() {
            return Ok(());
        }

        let generation = self.hold(cluster).await?.check()?;
        let run = LastRun { mark: RunMark { generation, id: rand::random() }, version, author, at: Timestamp::now() };
        let recorded = lineage::update(&*config.store, cluster, |lineage| {
            // A state without a record of the cluster takes it over.
            if observation.cluster.is_none() {
                lineage.accept_up_to(generation.max(newest_generation(replies, observation.machines.values())));
            }
            lineage.push(run.clone());
        });
        let request = &BeginRun { generation, lineage: recorded.map_err(EngineError::store("record the run"))? };

        let mut requests = Vec::new();
        for (node, link) in agents(config, observation) {
            if replies.get(&node).is_some_and(Result::is_ok) {
                requests.push(async move {
                    let answer = tokio::time::timeout(config.limits.ask, link.ask(&BEGIN_RUN, request)).await;
                    let run = answer.ok()?.ok()??;
                    Some(NewerOwner::Run { node, run })
                });
            }
        }
        // Another copy may have begun a run since the plan was made.
        let refusals: Vec<_> = stream::iter(requests).buffer_unordered(config.queries_max().await).collect().await;
        refusals.into_iter().flatten().next().map_or(Ok(()), |owner| Err(owner.error(cluster)))
    }

    /// Writes the generation of a takeover to the machines in clouds. Some states allow no tags, and one machine is enough.
    pub(crate) async fn tag_generation(&self, hold: &LeaseGuard, observation: &Observation) -> Result<(), EngineError> {
        let providers = &self.config.providers;
        let tags = &Tags::from([(GENERATION_TAG.to_owned(), hold.check()?.0.to_string())]);
        let mut calls = Vec::new();
        for machine in observation.machines.keys() {
            let Some((cloud, id)) = providers.cloud_of(machine) else { continue };
            let refused = EngineError::provider(providers.of(machine).name(), "mark the machines as taken over");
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
        Err(NewerOwner::Generation { held, newest }.error(hold.cluster()))
    }
}
