//! Removes a cluster and verifies that nothing of it is left.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::future::{join_all, try_join_all};
use futures_util::stream::{self, SelectAll};
use muster_api::EventBody;
use muster_plan::Verb;
use muster_provider::{Machine, ProviderError, Status};
use muster_stdx::Backoff;
use muster_store::{ClusterRecord, Intent, IntentAction, IntentId, NodeRecord};
use muster_types::{ClientToken, ClusterName, MachineId, NodeName, Phase, Timestamp};
use tokio_util::sync::CancellationToken;

use crate::config::EngineConfig;
use crate::engine::events::Emitter;
use crate::engine::lease::LeaseGuard;
use crate::execute::results::{Parts, emit_end};
use crate::inspect::observe::{Observation, node_of, observe, open_removal};
use crate::node::context::word;
use crate::node::machine::removal::still_listed;
use crate::providers::SelectedProvider;
use crate::providers::token::new_token;
use crate::providers::vpn::INVITED;
use crate::rollout::Driver;
use crate::run::fault::{Fault, Stop};
use crate::run::machines::{concurrency, list_machines};
use crate::run::outcome::{NodeOutcome, Outcome};
use crate::run::{ProviderCall, RunContext, ask};
use crate::{Engine, EngineError, PreparedRemoval};

impl Engine {
    /// Removes all machines of the cluster, their shared resources, and finally its records. Works from any partial state and
    /// can be repeated; machines are found by their tag, even if they are not in the store.
    pub async fn down(&self, plan: PreparedRemoval, token: CancellationToken) -> Result<Outcome, EngineError> {
        let begun = Instant::now();
        let cluster = &plan.observation.name.clone();
        let hold = self.hold(cluster).await?;
        if let Some(hosts) = self.config.providers.existing_hosts() {
            hosts.restore_shared_files();
        }
        let emitter = self.emitter(cluster);
        emitter.emit(EventBody::RunStarted { cluster: cluster.clone(), command: "down".to_owned() }).await;
        emitter.ordered(&self.config, "").await;
        let rollout = Driver::default();
        let context = RunContext::new(&self.config, &hold, &emitter, &rollout);
        let result = remove(context, plan, &token).await;
        let result = result.map(|parts| parts.into_outcome(cluster, &emitter, begun));
        emit_end(&emitter, result.as_ref(), begun).await;
        result
    }
}

/// How many times machines that appear late are removed.
const ROUNDS_MAX: u32 = 3;

/// One removal of a cluster.
struct Removal<'a> {
    config: &'a EngineConfig,
    hold: &'a LeaseGuard,
    emitter: &'a Emitter,
    cluster: &'a ClusterName,
    owner_tag: String,
    records: BTreeMap<NodeName, NodeRecord>,
    open: Vec<Intent>,
    /// Tokens of all machines that were ever listed.
    seen: BTreeSet<ClientToken>,
    /// Recorded machines that were not listed: they may be gone, or the list may lag behind.
    late: BTreeSet<MachineId>,
    /// Machines that still have to be removed.
    left: BTreeMap<MachineId, Leaving>,
    parts: Parts,
}

struct Leaving {
    node: NodeName,
    intent: IntentId,
    fault: Option<Fault>,
}

async fn remove(
    context: RunContext<'_>,
    plan: PreparedRemoval,
    token: &CancellationToken,
) -> Result<Parts, EngineError> {
    let RunContext { config, hold, emitter, .. } = context;
    let cluster = hold.cluster();
    let is_current = plan.generation == Some(hold.generation());
    let observation = if is_current { plan.observation } else { observe(config, cluster).await? };
    mark(config, hold, observation.record(&config.providers)).await?;
    let Observation { owner_tag, records, machines, intents, .. } = observation;
    let mut removal = Removal {
        config,
        hold,
        emitter,
        cluster,
        owner_tag,
        records,
        open: intents,
        seen: BTreeSet::new(),
        late: BTreeSet::new(),
        left: BTreeMap::new(),
        parts: Parts::default(),
    };
    let interrupted = tokio::select! {
        biased;
        // Intents are recorded, so the next `down` continues from there.
        () = token.cancelled() => true,
        error = hold.lost() => return Err(error),
        result = removal.run(machines) => {
            result?;
            false
        }
    };
    if interrupted {
        removal.parts.interrupted = true;
        let left = std::mem::take(&mut removal.left);
        for (machine, leaving) in left {
            let hint = "run `muster down` again to continue";
            removal.account(&machine, &leaving.node, Phase::Removing, Fault::new("interrupted", hint));
        }
    }
    let mut parts = removal.parts;
    parts.nodes.sort_by(|a, b| (&a.group, a.name.index(), &a.name).cmp(&(&b.group, b.name.index(), &b.name)));
    Ok(parts)
}

/// Marks the cluster as being removed; from now on only `down` is possible.
async fn mark(config: &EngineConfig, hold: &LeaseGuard, record: ClusterRecord) -> Result<(), EngineError> {
    if record.removing {
        return Ok(());
    }
    let record = ClusterRecord { removing: true, ..record };
    let written = config.store.put_cluster(&record, hold.check()?).await;
    written.map(drop).map_err(EngineError::store("mark the cluster as being removed"))
}

impl Removal<'_> {
    async fn run(&mut self, machines: BTreeMap<MachineId, Machine>) -> Result<(), EngineError> {
        let mut nodes = named(&machines);
        // Recorded machines are removed even if they are not listed: the list may lag behind.
        let mut late = Vec::new();
        for record in self.records.values() {
            if let Some(machine) = record.machine.as_ref().filter(|machine| !machines.contains_key(machine)) {
                late.push(record.name.clone());
                nodes.insert(machine.clone(), record.name.clone());
                self.late.insert(machine.clone());
            }
        }
        self.begin(nodes).await?;
        for node in late {
            self.emitter.phase(&node, Phase::Removing, "its machine, which may be listed late", "").await;
        }
        self.seen.extend(machines.into_values().map(|machine| machine.token));
        for _ in 0..ROUNDS_MAX {
            self.destroy_until_unlisted().await?;
            if !self.left.is_empty() || self.release_and_prove().await? {
                break;
            }
        }
        let left = std::mem::take(&mut self.left);
        if left.is_empty() {
            return self.forget().await;
        }
        for (machine, leaving) in left {
            let fault = leaving.fault.unwrap_or_else(|| still_listed(&machine, self.config.limits.lists_max));
            self.fail(&machine, &leaving.node, fault).await?;
        }
        Ok(())
    }

    /// Records the intents for all removals. The writes share transactions.
    async fn begin(&mut self, nodes: BTreeMap<MachineId, NodeName>) -> Result<(), EngineError> {
        let generation = self.hold.check()?;
        let mut intents = Vec::new();
        for (machine, node) in nodes {
            if self.left.contains_key(&machine) {
                continue;
            }
            let intent = open_removal(&self.open, &machine).cloned().unwrap_or_else(|| Intent {
                id: new_token(),
                cluster: self.cluster.clone(),
                node: node.clone(),
                action: IntentAction::Remove,
                machine: Some(machine.clone()),
                provider: None,
                begun_at: Timestamp::now(),
            });
            self.parts.removed.retain(|removed| *removed != node);
            self.left.insert(machine, Leaving { node, intent: intent.id.clone(), fault: None });
            intents.push(intent);
        }
        for intent in &intents {
            let (node, action, token) =
                (intent.node.clone(), word(IntentAction::Remove).to_owned(), intent.id.to_string());
            self.emitter.emit(EventBody::Intent { node, action, token }).await;
            self.emitter.phase(&intent.node, Phase::Removing, "", "").await;
        }
        let written = intents.iter().map(|intent| self.config.store.begin(intent, generation));
        // Every provider call is logged before it is made.
        let (written, ()) = tokio::join!(join_all(written), self.emitter.flush());
        for result in written {
            result.map_err(EngineError::store("record an intent"))?;
        }
        Ok(())
    }

    /// Removes the machines, lists them, and repeats this for machines that are still listed or appear only now.
    async fn destroy_until_unlisted(&mut self) -> Result<(), EngineError> {
        let limits = &self.config.limits;
        let mut backoff = Backoff::new(limits.pause_first, limits.pause_longest);
        let seen_by = tokio::time::Instant::now() + self.visible_within()?;
        let mut looks = 0;
        loop {
            // Invited machines are reached only while the hubs exist.
            self.destroy_on(|provider| provider == INVITED).await?;
            self.destroy_on(|provider| provider != INVITED).await?;
            // The machine of an unfinished create may appear in the list late.
            let may_appear = self.unseen_creates().next().is_some() || !self.late.is_empty();
            let unseen = may_appear && tokio::time::Instant::now() < seen_by;
            let listed = self.look().await?;
            looks += 1;
            self.finish_unlisted(&listed).await?;
            self.begin(listed).await?;
            let hopeful = self.left.values().any(|leaving| leaving.fault.is_none());
            if !unseen && (!hopeful || looks >= limits.lists_max) {
                return Ok(());
            }
            backoff.wait().await;
        }
    }

    /// The cluster's machines on all of its providers.
    async fn look(&mut self) -> Result<BTreeMap<MachineId, NodeName>, EngineError> {
        let lists = self.config.providers.each().map(async |provider: SelectedProvider| {
            let listed = list_machines(self.config, self.hold, &provider, &self.owner_tag).await;
            listed.map_err(|stop| provider_failed("list the cluster's machines", &provider, stop))
        });
        let mut nodes = BTreeMap::new();
        let lists = try_join_all(lists).await?;
        for machines in lists {
            nodes.extend(named(&machines));
            self.seen.extend(machines.into_values().map(|machine| machine.token));
        }
        Ok(nodes)
    }

    /// Creates whose machine was never listed.
    fn unseen_creates(&self) -> impl Iterator<Item = &Intent> {
        self.open.iter().filter(|intent| intent.action == IntentAction::Create && !self.seen.contains(&intent.id))
    }

    /// How long machines that were not listed yet may take to appear.
    fn visible_within(&self) -> Result<Duration, EngineError> {
        let providers = &self.config.providers;
        let creates = self.unseen_creates().map(|create| providers.recorded(create.provider.as_deref()));
        let late = self.late.iter().map(|machine| Ok(providers.of(machine)));
        let delays = creates.chain(late).map(|provider| Ok(provider?.properties().visible_within));
        Ok(delays.collect::<Result<Vec<_>, EngineError>>()?.into_iter().max().unwrap_or_default())
    }

    async fn destroy_on(&mut self, is_meant: fn(&str) -> bool) -> Result<(), EngineError> {
        let (config, hold) = (self.config, self.hold);
        let call = ProviderCall { operation: "remove the machine", limit: config.limits.provider_call };
        let hopeful = self.left.iter().filter(|(_, leaving)| leaving.fault.is_none());
        let machines: Vec<MachineId> = hopeful.map(|(machine, _)| machine.clone()).collect();
        let mut calls = SelectAll::new();
        for provider in config.providers.each() {
            if !is_meant(provider.name()) {
                continue;
            }
            let is_own = |machine: &&MachineId| provider.has(machine);
            let own: Vec<MachineId> = machines.iter().filter(is_own).cloned().collect();
            hold.check()?;
            tokio::time::timeout(config.limits.list, provider.prepare_destroy(&own)).await.ok();
            let at_once = provider.properties().removals_max.unwrap_or_else(|| concurrency(config, &provider));
            let destroy = move |machine: MachineId| {
                let provider = provider.clone();
                async move {
                    let destroyed = ask(config, hold, call, || provider.destroy(&machine)).await;
                    (machine, destroyed)
                }
            };
            let destroyed: Vec<_> = own.into_iter().map(destroy).collect();
            calls.push(stream::iter(destroyed).buffer_unordered(at_once).boxed());
        }
        while let Some((machine, destroyed)) = calls.next().await {
            match destroyed {
                Ok(()) => {}
                Err(Stop::Run(error)) => return Err(*error),
                Err(Stop::Node(fault)) => {
                    if let Some(leaving) = self.left.get_mut(&machine) {
                        leaving.fault = Some(*fault);
                    }
                }
            }
        }
        Ok(())
    }

    async fn finish_unlisted(&mut self, listed: &BTreeMap<MachineId, NodeName>) -> Result<(), EngineError> {
        let generation = self.hold.check()?;
        // If the removal of a machine failed, its absence from the list does not prove that it is gone.
        let is_gone = |machine: &MachineId, leaving: &Leaving| !listed.contains_key(machine) && leaving.fault.is_none();
        let gone: Vec<MachineId> =
            self.left.iter().filter(|(id, leaving)| is_gone(id, leaving)).map(|(id, _)| id.clone()).collect();
        let gone: Vec<Leaving> = gone.iter().filter_map(|machine| self.left.remove(machine)).collect();
        let store = &self.config.store;
        let written = gone.iter().map(|leaving| store.finish(self.cluster, &leaving.intent, None, generation));
        for result in join_all(written).await {
            result.map_err(EngineError::store("record a result"))?;
        }
        for Leaving { node, .. } in gone {
            let action = word(IntentAction::Remove).to_owned();
            self.emitter.emit(EventBody::Recorded { node: node.clone(), action }).await;
            // Its record was deleted with the intent. If a machine of the node appears late, a new record is started.
            if let Some(record) = self.records.get_mut(&node) {
                record.revision = 0;
            }
            if !self.parts.removed.contains(&node) {
                self.parts.removed.push(node);
            }
        }
        Ok(())
    }

    /// Releases the shared resources of the machines, then verifies that the list is still empty. Returns false if it is not,
    /// and there is more to remove.
    async fn release_and_prove(&mut self) -> Result<bool, EngineError> {
        let (config, hold) = (self.config, self.hold);
        let operation = "release the shared resources of the machines";
        let call = ProviderCall { operation, limit: config.limits.provider_call };
        let releases = config.providers.each().map(async |provider: SelectedProvider| {
            let released = ask(config, hold, call, || provider.release()).await;
            (provider, released)
        });
        let releases = join_all(releases).await;
        let listed = self.look().await?;
        let is_empty = listed.is_empty();
        self.begin(listed).await?;
        for (provider, released) in releases {
            match released {
                // Machines that appeared only now prevent the release.
                Err(Stop::Node(_)) if !is_empty => {}
                released => released.map_err(|stop| provider_failed(operation, &provider, stop))?,
            }
        }
        Ok(is_empty)
    }

    async fn forget(&mut self) -> Result<(), EngineError> {
        // A node that never had a machine does not count as removed.
        for (node, _) in self.records.iter().filter(|(_, record)| record.machine.is_some()) {
            if !self.parts.removed.contains(node) {
                self.parts.removed.push(node.clone());
            }
        }
        self.parts.removed.sort_by(|a, b| (a.index(), a).cmp(&(b.index(), b)));
        let forgotten = self.config.store.remove_cluster(self.cluster, self.hold.check()?).await;
        forgotten.map_err(EngineError::store("delete the cluster's records"))
    }

    async fn fail(&mut self, machine: &MachineId, node: &NodeName, fault: Fault) -> Result<(), EngineError> {
        if let Some(record) = self.records.get_mut(node) {
            record.phase = Phase::Failed;
            record.reason.clone_from(&fault.reason);
            record.since = Timestamp::now();
            let written = self.config.store.put_node(record, self.hold.check()?).await;
            record.revision = written.map_err(EngineError::store("record a node"))?;
        }
        let (message, hint) = (fault.reason.clone(), fault.hint.clone());
        let body = EventBody::Failed { node: Some(node.clone()), step: None, message, log: Vec::new(), hint };
        self.emitter.emit(body).await;
        self.emitter.phase(node, Phase::Failed, "", &fault.reason).await;
        self.parts.leftovers.push(format!("machine {machine} of {node}: {}", fault.reason));
        self.account(machine, node, Phase::Failed, fault);
        Ok(())
    }

    fn account(&mut self, machine: &MachineId, node: &NodeName, phase: Phase, fault: Fault) {
        let record = self.records.get(node);
        self.parts.nodes.push(NodeOutcome {
            name: node.clone(),
            group: record.map_or_else(|| node.group(), |record| record.group.clone()),
            verb: Verb::Remove,
            why: String::new(),
            phase,
            reason: fault.reason,
            step: None,
            log: Vec::new(),
            hint: fault.hint,
            machine: Some(machine.clone()),
            addresses: record.map(|record| record.addresses.clone()).unwrap_or_default(),
            changed: 0,
            took: Duration::ZERO,
            timed_out: fault.timed_out,
        });
    }
}

fn provider_failed(operation: &'static str, provider: &SelectedProvider, stop: Stop) -> EngineError {
    match stop {
        Stop::Run(error) => *error,
        Stop::Node(fault) => {
            let status = if fault.uncertain { Status::Temporary } else { Status::Permanent };
            let source = ProviderError { status, ..ProviderError::permanent("ask", fault.reason) }.hint(fault.hint);
            EngineError::Provider { provider: provider.name().to_owned(), operation, source: Box::new(source) }
        }
    }
}

fn named(machines: &BTreeMap<MachineId, Machine>) -> BTreeMap<MachineId, NodeName> {
    machines.iter().map(|(id, machine)| (id.clone(), node_of(machine))).collect()
}
