//! Lists the machines of a cluster with one call for all who wait, and hides the delay of the cloud's lists.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_provider::{Machine, PUBLIC_ADDRESS_TAG, ProviderError, Tags};
use muster_types::MachineId;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::Result;

/// Pauses between listings double from the first to the longest.
const PAUSE_FIRST: Duration = Duration::from_millis(700);
const PAUSE_LONGEST: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub struct CloudMachine {
    /// Has the private address only: the public one may change with each start.
    pub machine: Machine,
    pub public: Option<IpAddr>,
    /// Whether its image has the agent.
    pub brings_agent: bool,
    /// Whether it counts as stopped, but is not off yet.
    pub is_stopping: bool,
}

impl CloudMachine {
    /// With its public address as a tag.
    pub(crate) fn into_listed(self) -> Machine {
        let Self { mut machine, public, .. } = self;
        let public = public.filter(|address| !machine.addresses.contains(address));
        machine.tags.extend(public.map(|address| (PUBLIC_ADDRESS_TAG.to_owned(), address.to_string())));
        machine
    }
}

#[async_trait]
pub trait Source: Send + Sync {
    /// All machines of the scope, without deleted ones.
    async fn machines(&self) -> Result<Vec<CloudMachine>>;

    /// Why a machine no longer exists, if a listing has said so.
    fn ended(&self, _id: &MachineId) -> Option<String> {
        None
    }

    /// How long after its first listing a new machine may be omitted again, although it has not `ended`.
    fn replica_lag(&self) -> Duration {
        Duration::ZERO
    }
}

pub struct Listing {
    source: Arc<dyn Source>,
    visible_within: Duration,
    state: watch::Sender<State>,
    /// Held during a call.
    calling: Mutex<()>,
}

struct State {
    machines: BTreeMap<MachineId, CloudMachine>,
    /// New machines, with the time until which it is normal that a list omits them.
    unlisted: BTreeMap<MachineId, Instant>,
    removed: BTreeSet<MachineId>,
    /// Indexes of `machines`, which each connection needs. They may have outdated entries.
    by_address: BTreeMap<IpAddr, MachineId>,
    public: BTreeSet<MachineId>,
    /// Numbers of calls: the last that has begun, the last that has succeeded, and the first that shows all orders.
    begun: u64,
    finished: u64,
    current_from: u64,
    listed_at: Option<Instant>,
    next: Instant,
    pause: Duration,
}

impl State {
    fn insert(&mut self, found: CloudMachine) {
        let id = found.machine.id.clone();
        self.by_address.extend(found.machine.addresses.iter().map(|address| (*address, id.clone())));
        self.public.extend(found.public.map(|_| id.clone()));
        self.machines.insert(id, found);
    }

    /// A series of orders is followed by one listing, unless it is long.
    fn list_soon(&mut self) {
        let now = Instant::now();
        let latest = self.listed_at.map_or(self.next, |at| at + PAUSE_LONGEST);
        self.next = (now + PAUSE_FIRST).min(latest);
        self.pause = PAUSE_FIRST;
    }
}

impl Listing {
    pub fn new(source: Arc<dyn Source>, visible_within: Duration) -> Arc<Self> {
        let state = State {
            machines: BTreeMap::new(),
            unlisted: BTreeMap::new(),
            removed: BTreeSet::new(),
            by_address: BTreeMap::new(),
            public: BTreeSet::new(),
            begun: 0,
            finished: 0,
            current_from: 1,
            listed_at: None,
            next: Instant::now(),
            pause: PAUSE_FIRST,
        };
        Arc::new(Self { source, visible_within, state: watch::Sender::new(state), calling: Mutex::new(()) })
    }

    /// The machines according to a call that begins after this one.
    pub async fn fresh(&self) -> Result<Vec<CloudMachine>> {
        self.refresh().await.map(|()| self.all())
    }

    /// Waits for a call that begins after this one. Unlike `fresh` it copies no list, so it suits work on each machine.
    pub async fn refresh(&self) -> Result<()> {
        let wanted = self.state.borrow().begun + 1;
        self.list_if(|state| state.finished < wanted).await
    }

    /// Lists the machines, unless a call of the last seconds has done so.
    pub async fn refresh_if_old(&self) -> Result<()> {
        self.list_if(|state| state.listed_at.is_none_or(|at| at.elapsed() > PAUSE_LONGEST)).await
    }

    pub fn find(&self, is_wanted: impl Fn(&CloudMachine) -> bool) -> Option<CloudMachine> {
        self.state.borrow().machines.values().find(|found| is_wanted(found)).cloned()
    }

    /// The machines that are known without a call.
    pub fn all(&self) -> Vec<CloudMachine> {
        self.state.borrow().machines.values().cloned().collect()
    }

    pub fn known(&self, id: &MachineId) -> Option<CloudMachine> {
        self.state.borrow().machines.get(id).cloned()
    }

    /// Adds a machine that the cloud may not list yet.
    pub fn created(&self, created: CloudMachine) {
        self.state.send_modify(|state| {
            let id = created.machine.id.clone();
            state.unlisted.insert(id.clone(), Instant::now() + self.visible_within);
            if !state.machines.contains_key(&id) {
                state.insert(created);
            }
            state.list_soon();
        });
    }

    /// Removes a machine that the cloud may still list.
    pub fn removed(&self, id: &MachineId) {
        self.state.send_modify(|state| {
            state.machines.remove(id);
            state.removed.insert(id.clone());
        });
    }

    /// Must be called after an order that changes a machine.
    pub fn expect_change(&self) {
        self.state.send_modify(|state| {
            state.current_from = state.begun + 1;
            state.list_soon();
        });
    }

    /// Waits until the machine, or its absence, meets a condition. The caller sets the time limit.
    pub async fn until(
        &self,
        id: &MachineId,
        condition: impl Fn(Option<&CloudMachine>) -> bool + Send,
    ) -> Result<Option<CloudMachine>> {
        let mut changes = self.state.subscribe();
        let current_from = changes.borrow().current_from;
        loop {
            let next = {
                let state = changes.borrow_and_update();
                let machine = state.machines.get(id);
                if state.finished >= current_from && condition(machine) {
                    return Ok(machine.cloned());
                }
                state.next
            };
            if tokio::time::timeout_at(next, changes.changed()).await.is_err() {
                self.list_if(|state| state.next <= Instant::now()).await?;
            }
        }
    }

    /// The error for a machine that does not exist.
    pub fn missing(&self, operation: &'static str, id: &MachineId) -> ProviderError {
        let reason = self.source.ended(id).map(|reason| format!("it has ended: {reason}"));
        ProviderError::permanent(operation, reason.unwrap_or_else(|| "there is no such machine".to_owned()))
            .machine(id)
            .hint("`muster up` creates a new one")
    }

    pub(crate) fn at(&self, address: IpAddr) -> Option<CloudMachine> {
        let state = self.state.borrow();
        let indexed = state.by_address.get(&address).and_then(|id| state.machines.get(id));
        indexed
            .into_iter()
            .chain(state.machines.values())
            .find(|found| found.machine.addresses.contains(&address))
            .cloned()
    }

    pub(crate) fn with_public_address(&self) -> Vec<CloudMachine> {
        let state = self.state.borrow();
        state
            .public
            .iter()
            .filter_map(|id| state.machines.get(id))
            .filter(|found| found.public.is_some())
            .cloned()
            .collect()
    }

    pub(crate) async fn with_tags(&self, tags: &Tags) -> Result<Vec<Machine>> {
        self.refresh().await?;
        let state = self.state.borrow();
        let has_tags =
            |found: &&CloudMachine| tags.iter().all(|(key, value)| found.machine.tags.get(key) == Some(value));
        Ok(state.machines.values().filter(has_tags).cloned().map(CloudMachine::into_listed).collect())
    }

    async fn list_if(&self, is_needed: impl Fn(&State) -> bool + Send) -> Result<()> {
        let _calling = self.calling.lock().await;
        if !is_needed(&self.state.borrow()) {
            return Ok(());
        }
        self.state.send_modify(|state| {
            state.begun += 1;
            state.pause = (state.pause * 2).min(PAUSE_LONGEST);
            state.next = Instant::now() + state.pause;
        });
        // A list shows the machines of any moment since its call.
        let asked = Instant::now();
        let mut listed = self.source.machines().await?;
        self.state.send_modify(|state| {
            let now = Instant::now();
            state.unlisted.retain(|id, until| asked < *until && self.source.ended(id).is_none());
            state.machines.retain(|id, _| state.unlisted.contains_key(id));
            state.public.retain(|id| state.machines.contains_key(id));
            listed.retain(|found| !state.removed.contains(&found.machine.id));
            for found in listed {
                if let Some(until) = state.unlisted.get_mut(&found.machine.id) {
                    *until = (*until).min(now + self.source.replica_lag());
                }
                state.insert(found);
            }
            state.finished = state.begun;
            state.listed_at = Some(now);
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use muster_provider::MachineState;
    use muster_types::{ClientToken, Timestamp};

    use super::*;

    struct SlowAndEmpty;

    #[async_trait]
    impl Source for SlowAndEmpty {
        async fn machines(&self) -> Result<Vec<CloudMachine>> {
            tokio::time::sleep(Duration::from_millis(20)).await;
            Ok(Vec::new())
        }
    }

    #[tokio::test]
    async fn a_list_that_is_older_than_a_machine_does_not_end_it() {
        let listing = Listing::new(Arc::new(SlowAndEmpty), Duration::ZERO);
        let machine = Machine {
            id: MachineId::new("1"),
            name: "web-1".parse().unwrap(),
            token: ClientToken::new("1"),
            tags: Tags::new(),
            state: MachineState::Creating,
            addresses: Vec::new(),
            created_at: Timestamp::now(),
            detail: None,
            diagnosis: None,
            size: None,
        };
        let created = CloudMachine { machine, public: None, brings_agent: false, is_stopping: false };
        let (listed, ()) = tokio::join!(listing.fresh(), async { listing.created(created) });
        assert_eq!(listed.unwrap().len(), 1);
        assert!(listing.fresh().await.unwrap().is_empty());
    }
}
