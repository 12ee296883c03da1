//! Reads and publishes the catalog of a cluster's services, and collects the answers of its nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use muster_api::AgentRoute;
use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::Redactor;
use muster_failover::operator::{RecordedNode, Survey};
use muster_failover::{CATALOG_PATH, Catalog, LOG_PATH, NodeStatus, Publication, Query, STATUS_PATH, Table};
use muster_pki::{Secrets, open_catalog, sign_catalog};
use muster_sql::HeldLease;
use muster_stdx::{FileLock, LockMode};
use muster_store::{Drained, NodeRecord, StoreError};
use muster_transport::{AgentClient, TransportError};
use muster_types::{ClusterName, Phase, Timestamp, fold_names};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout_at};

use crate::agents::Agents;
use crate::context::Context;
use crate::guards::DirectGoal;
use crate::open::{EngineOptions, Opened};

const CATALOG: AgentRoute<Publication, NodeStatus> = AgentRoute::post("the catalog of services", CATALOG_PATH);
const STATUS: AgentRoute<Query, NodeStatus> = AgentRoute::post("the services", STATUS_PATH);
const LOG: AgentRoute<String, String> = AgentRoute::post("the log of a service", LOG_PATH);
const LOCK_LEASE: Duration = Duration::from_secs(30);
/// The document with the catalog, next to the keys.
pub(crate) const STORED: &str = "services.json";
/// More than one, since a node does not find its own addresses.
const PROBING_NODES: usize = 3;
const AT_ONCE: usize = 128;
/// A round of requests ends when no node has answered for this long: before and after a majority of the voters has.
const ROUND_IDLE_TIMEOUT: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(1));

type Request<R> = (String, BoxFuture<'static, Result<R, TransportError>>);

pub struct ServiceClient<'a> {
    pub(super) opened: &'a Opened,
    pub(super) context: &'a Context,
    pub(super) records: Vec<NodeRecord>,
    /// What decisions need to know of the records.
    recorded: Vec<RecordedNode>,
    redactor: Redactor,
    agents: BTreeMap<String, AgentClient>,
    /// The newest catalog that the operator or a node has.
    pub catalog: Option<Catalog>,
    /// The last answer of each node that answers.
    pub answers: BTreeMap<String, NodeStatus>,
    /// Why the others do not.
    pub silent: BTreeMap<String, String>,
    /// Voters that the user knows to be off for ever.
    pub confirmed_off: BTreeSet<String>,
    /// Whether to wait for slow nodes although a majority has answered.
    is_patient: bool,
    /// With the lease that excludes other machines, if the state is shared.
    lock: Option<(FileLock, Option<HeldLease>)>,
}

/// The operator's copy of the catalog.
pub(crate) fn stored(cluster: &ClusterName, context: &Context) -> Result<Option<Catalog>, Failure> {
    Ok(context.pki(cluster).json(STORED)?)
}

/// Waits until no other command changes the catalog. The lease excludes other machines, if the state is shared.
pub(super) async fn lock_catalog(opened: &Opened, context: &Context) -> Result<(FileLock, Option<HeldLease>), Failure> {
    muster_stdx::create_private_dir(&opened.folder)?;
    let path = opened.folder.join("services.lock");
    let mut has_told = false;
    loop {
        if let Some(lock) = FileLock::try_acquire(muster_stdx::append_private(&path)?, LockMode::Exclusive)? {
            let Some(server) = context.shared()? else { return Ok((lock, None)) };
            let lease = server.take_lease(&format!("services/{}", opened.name), "", LOCK_LEASE);
            if let Some(lease) = lease.map_err(StoreError::from)? {
                return Ok((lock, Some(lease)));
            }
        }
        if !std::mem::replace(&mut has_told, true) {
            context.reporter.notice("Waiting for another command that changes services.");
        }
        sleep(Duration::from_millis(100)).await;
    }
}

fn recorded_node(record: &NodeRecord) -> RecordedNode {
    RecordedNode {
        name: record.name.to_string(),
        machine: record.machine.as_ref().map(ToString::to_string),
        address: record.addresses.first().copied(),
        is_drained: record.drained == Some(Drained::Asked),
        is_ready: record.phase == Phase::Ready,
        is_stopped: record.phase == Phase::Stopped,
    }
}

fn request<Q, R>(node: &str, agent: &AgentClient, route: &'static AgentRoute<Q, R>, body: Q) -> Request<R>
where
    Q: Serialize + Send + Sync + 'static,
    R: DeserializeOwned + Send + 'static,
{
    let agent = agent.clone();
    (node.to_owned(), async move { agent.ask(route, &body).await }.boxed())
}

impl<'a> ServiceClient<'a> {
    /// Asks all nodes. `explain`: the service for which the leader lists the obstacles of nodes.
    pub async fn look(opened: &'a Opened, explain: Option<&str>, context: &'a Context) -> Result<Self, Failure> {
        let mut client = Self::new(opened, context).await?;
        client.ask_all(explain).await?;
        Ok(client)
    }

    /// The same, after waiting for other commands that change the catalog.
    pub(crate) async fn change(opened: &'a Opened, context: &'a Context) -> Result<Self, Failure> {
        Self::new(opened, context).await?.locked().await
    }

    /// The same for a command outside a run, if the guards admit it.
    pub async fn for_command(opened: &'a Opened, context: &'a Context) -> Result<Self, Failure> {
        let engine = opened.engine("service", EngineOptions::default())?.engine;
        DirectGoal::Service.permit(&engine, opened, context).await?;
        Self::change(opened, context).await
    }

    /// The same where there may be new machines, which get their first catalog only from an operator.
    pub(crate) async fn change_all(opened: &'a Opened, context: &'a Context) -> Result<Self, Failure> {
        Self { is_patient: true, ..Self::new(opened, context).await? }.locked().await
    }

    async fn new(opened: &'a Opened, context: &'a Context) -> Result<Self, Failure> {
        let (records, links) = (opened.nodes().await?, Agents::new(opened)?);
        let (mut agents, mut silent) = (BTreeMap::new(), BTreeMap::new());
        for record in &records {
            match links.of(record).await {
                Ok(agent) => drop(agents.insert(record.name.to_string(), agent)),
                Err(why) => drop(silent.insert(record.name.to_string(), why.to_string())),
            }
        }
        let (answers, confirmed_off) = (BTreeMap::new(), BTreeSet::new());
        Ok(Self {
            opened,
            context,
            recorded: records.iter().map(recorded_node).collect(),
            records,
            redactor: opened.redactor(),
            agents,
            catalog: None,
            answers,
            silent,
            confirmed_off,
            is_patient: false,
            lock: None,
        })
    }

    async fn locked(mut self) -> Result<Self, Failure> {
        self.lock = Some(lock_catalog(self.opened, self.context).await?);
        self.ask_all(None).await?;
        if !self.is_patient
            && self.survey().table().assigned.values().any(|found| self.silent.contains_key(&found.node))
        {
            // A node that is only busy must not be taken for one without services.
            self.is_patient = true;
            self.ask_all(None).await?;
            self.is_patient = false;
        }
        self.catalog.iter().try_for_each(|catalog| self.store(catalog))?;
        Ok(self)
    }

    async fn ask_all(&mut self, explain: Option<&str>) -> Result<(), Failure> {
        self.catalog = stored(&self.opened.name, self.context)?;
        let query =
            Query { catalog_after: Some(self.survey().serial()), explain: explain.map(str::to_owned), probe: None };
        let requests = self.agents.iter().map(|(node, agent)| request(node, agent, &STATUS, query.clone())).collect();
        self.answers = self.gather_statuses(requests).await;
        for signed in self.answers.values().filter_map(|answer| answer.catalog.as_ref()) {
            let text =
                open_catalog(signed, self.opened.authority()?.trusted_pem(), &self.opened.name).unwrap_or_default();
            if let Some(found) =
                serde_json::from_slice::<Catalog>(&text).ok().filter(|found| found.serial > self.survey().serial())
            {
                self.catalog = Some(found);
            }
        }
        Ok(())
    }

    /// What the client knows, as the input of decisions.
    pub fn survey(&self) -> Survey<'_> {
        Survey {
            catalog: self.catalog.as_ref(),
            answers: &self.answers,
            nodes: &self.recorded,
            confirmed_off: &self.confirmed_off,
        }
    }

    /// The serial of the next catalog. From the clock if possible, so that a restored backup does not repeat one.
    pub fn next_serial(&self) -> u64 {
        Timestamp::now().as_millisecond().unsigned_abs().max(self.survey().serial() + 1)
    }

    /// Without a majority, the newest catalog may be unknown, and a new one would have no effect.
    pub fn require_majority(&self) -> Result<(), Failure> {
        let Some(missing) = self.survey().missing_majority() else { return Ok(()) };
        let why =
            missing.iter().find_map(|name| self.silent.get(*name)).map(|why| format!(" ({why})")).unwrap_or_default();
        let message = format!("no majority of the voters answers; missing: {}{why}", fold_names(missing));
        let hint =
            "start them, or give them new machines with `muster node replace`; `muster up` then appoints new voters";
        Err(Failure::new(message, hint, ExitStatus::UNREACHABLE).because(ErrorCode::NoMajority))
    }

    /// Asks the nodes that have answered so far again.
    pub(super) async fn ask_again(&mut self) {
        let requests =
            self.answers.keys().map(|node| request(node, &self.agents[node], &STATUS, Query::default())).collect();
        let answers = self.gather_statuses(requests).await;
        // A node that was slow once is asked again; until it answers, its instances count as still there.
        for (node, answer) in &mut self.answers {
            let unknown = || NodeStatus { is_leader: false, table: Table::default(), ..answer.clone() };
            *answer = answers.get(node).cloned().unwrap_or_else(unknown);
        }
    }

    /// The hardware address of a machine that has this address, as far as these nodes can tell.
    pub(super) async fn probe(&mut self, address: Ipv4Addr, nodes: &BTreeSet<String>) -> Option<String> {
        let query = Query { probe: Some(address), ..Query::default() };
        let asked = nodes.iter().filter(|node| self.answers.contains_key(*node)).take(PROBING_NODES);
        let requests = asked.map(|node| request(node, &self.agents[node], &STATUS, query.clone())).collect();
        self.gather(requests).await.into_values().find_map(|answer| answer.address_owner)
    }

    /// The end of the log of a service on each node that answers.
    pub async fn logs(&mut self, service: &str) -> BTreeMap<String, String> {
        let requests =
            self.answers.keys().map(|node| request(node, &self.agents[node], &LOG, service.to_owned())).collect();
        let mut logs = self.gather(requests).await;
        for log in logs.values_mut() {
            self.redactor.clean(log);
        }
        logs
    }

    /// Signs a catalog and sends it to the nodes. An unchanged one goes only to those that may lack it or their secrets.
    pub async fn publish(&mut self, mut catalog: Catalog) -> Result<(), Failure> {
        assert!(self.lock.is_some(), "changes need the lock");
        if matches!(&self.lock, Some((_, Some(lease))) if lease.is_lost() || lease.since_renewal() > LOCK_LEASE / 2) {
            let message = "another machine may be changing the services, because the database was out of reach";
            return Err(Failure::new(message, "run the command again", ExitStatus::LOCKED));
        }
        if self.catalog.as_ref() != Some(&catalog) {
            catalog.serial = catalog.serial.max(self.survey().serial() + 1);
            // Stored first: if this process dies, the next one continues from what some nodes may already have.
            self.store(&catalog)?;
        }
        let text = serde_json::to_vec(&catalog).map_err(anyhow::Error::from)?;
        let signed = sign_catalog(&text, &self.opened.authority()?.operator()?)?;
        let values = Secrets::read(&self.context.pki(&self.opened.name))?;
        let mut requests = Vec::new();
        for (node, agent) in &self.agents {
            let allowed = catalog.services.values().filter(|service| service.allowed.contains(node));
            let names = allowed.flat_map(|service| service.definition.program.secrets.values());
            let secrets: BTreeMap<String, String> =
                names.filter_map(|name| Some((name.clone(), values.get(name)?.expose().clone()))).collect();
            // Nodes that do not answer get it from the voters when they are back.
            if self.answers.get(node).is_some_and(|answer| answer.serial < catalog.serial || !secrets.is_empty()) {
                requests.push(request(
                    node,
                    agent,
                    &CATALOG,
                    Publication { catalog: signed.clone(), secrets: Some(secrets) },
                ));
            }
        }
        self.catalog = Some(catalog);
        let asked: Vec<String> = requests.iter().map(|(node, _)| node.clone()).collect();
        let answers = self.gather_statuses(requests).await;
        for node in asked.iter().filter(|node| !answers.contains_key(*node)) {
            self.context.reporter.warning(&format!("the catalog of services was not confirmed: {}", self.silent[node]));
        }
        self.answers.extend(answers);
        Ok(())
    }

    fn store(&self, catalog: &Catalog) -> Result<(), Failure> {
        let replace = |stored: &mut Option<Catalog>| *stored = Some(catalog.clone());
        Ok(self.context.pki(&self.opened.name).update_json(STORED, replace)?)
    }

    /// Removes secrets from the answers, and prints the incidents that have happened since the last ones.
    async fn gather_statuses(&mut self, requests: Vec<Request<NodeStatus>>) -> BTreeMap<String, NodeStatus> {
        let mut answers = self.gather(requests).await;
        for (node, answer) in &mut answers {
            self.redactor.clean_services(answer);
            let Some(before) = self.answers.get(node) else { continue };
            for (name, incident) in &answer.incidents {
                if before.incidents.get(name).is_none_or(|known| known.at != incident.at) {
                    self.context.reporter.warning(&format!("service {name} on {node} was {}", incident.text));
                }
            }
        }
        answers
    }

    /// Returns the answers, and notes the reasons for missing ones.
    async fn gather<R: Send + 'static>(&mut self, requests: Vec<Request<R>>) -> BTreeMap<String, R> {
        self.silent.extend(requests.iter().map(|(node, _)| (node.clone(), format!("{node} does not answer"))));
        let named: Vec<BoxFuture<'static, _>> =
            requests.into_iter().map(|(node, answer)| async move { (node, answer.await) }.boxed()).collect();
        let (mut results, mut answers) = (stream::iter(named).buffer_unordered(AT_ONCE).boxed(), BTreeMap::new());
        let mut until = Instant::now() + ROUND_IDLE_TIMEOUT.0;
        while let Ok(Some((node, result))) = timeout_at(until, results.next()).await {
            match result {
                Ok(answer) => {
                    self.silent.remove(&node);
                    answers.insert(node, answer);
                }
                Err(error) => drop(self.silent.insert(node, muster_stdx::chain(&error))),
            }
            let has_majority = self.catalog.as_ref().is_some_and(|Catalog { voters, .. }| {
                voters.members.iter().filter(|voter| answers.contains_key(&voter.name)).count() >= voters.majority()
            });
            until = Instant::now()
                + if has_majority && !self.is_patient { ROUND_IDLE_TIMEOUT.1 } else { ROUND_IDLE_TIMEOUT.0 };
        }
        answers
    }
}
