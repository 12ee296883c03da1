//! Runs the state machine of services on a thread of its own, so that other work of the agent cannot delay leases.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use muster_failover::{Action, Catalog, Event, Identity, Member, NodeStatus, Stored, TICK_MS, base_name};
use muster_stdx::{OnError, Supervisor};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::clock::now;
use super::discovery::{self, Known};
use super::instance::{Slot, SlotCommand};
use super::peers::{Frame, Peers};
use super::withdrawal::Withdrawal;
use super::{Problem, Services, blocking};

const INPUTS_MAX: usize = 1024;
/// The state machine has one write outstanding for each epoch.
const WRITES_MAX: usize = 64;
const MEMORY_INTERVAL: Duration = Duration::from_secs(2);
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[expect(clippy::large_enum_variant, reason = "nearly all inputs are events")]
pub(super) enum Input {
    Event(Event),
    Status {
        explain: Option<String>,
        answer: oneshot::Sender<NodeStatus>,
    },
    /// Answered when all services of this node have stopped.
    ShutDown(oneshot::Sender<()>),
}

/// What the tasks of the driver share. Cheap to clone.
#[derive(Clone)]
pub(super) struct Context {
    pub(super) services: Arc<Services>,
    pub(super) tasks: Supervisor,
    pub(super) known: watch::Receiver<Known>,
    inputs: mpsc::Sender<Input>,
}

impl Context {
    pub(super) async fn send_event(&self, event: Event) {
        // Fails only while the driver ends.
        self.inputs.send(Input::Event(event)).await.ok();
    }
}

struct Driver {
    context: Context,
    member: Member,
    peers: Peers,
    slots: BTreeMap<String, Slot>,
    /// The working instances to which load balancers send connections.
    balanced: BTreeMap<String, Withdrawal>,
    known: watch::Sender<Known>,
    writes: mpsc::Sender<Stored>,
}

pub(super) fn start(services: &Arc<Services>, catalog: Arc<Catalog>) -> io::Result<mpsc::Sender<Input>> {
    let node = &services.node;
    node.identity.peer_tls()?;
    // A voter has two connections with each node.
    muster_sys::limits::raise_open_files()?;
    let (disk, stored) = services.store.votes()?;
    let (name, restarted_at) = (node.name.to_string(), services.restarted_at);
    let identity = Identity { name, disk, incarnation: rand::random(), restarted_at };
    let (known, watching) = watch::channel(Known {
        catalog: Arc::clone(&catalog),
        table: Arc::default(),
        is_needed: true,
        distant: BTreeSet::new(),
    });
    let ((inputs, received), (writes, to_write)) = (mpsc::channel(INPUTS_MAX), mpsc::channel(WRITES_MAX));
    let context =
        Context { services: Arc::clone(services), tasks: Supervisor::new(), known: watching, inputs: inputs.clone() };
    let member = Member::new(identity, catalog, stored, now());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let work = async move {
        context.tasks.spawn("write votes", OnError::Log, write_votes(context.clone(), disk, to_write));
        context.tasks.spawn("store the catalog", OnError::Log, store_catalog(context.clone()));
        context.tasks.spawn("measure memory", OnError::Log, measure_memory(context.clone()));
        context.tasks.spawn("publish services", OnError::Log, discovery::follow(context.clone()));
        let (peers, stop) = (Peers::start(&context), context.services.node.supervisor.token());
        let driver =
            Driver { context, member, peers, slots: BTreeMap::new(), balanced: BTreeMap::new(), known, writes };
        stop.run_until_cancelled(driver.run(received)).await;
    };
    // Dropping the runtime closes the pipes to the watchdogs, which then stop their services.
    std::thread::Builder::new().name("services".to_owned()).spawn(move || runtime.block_on(Box::pin(work)))?;
    Ok(inputs)
}

impl Driver {
    async fn run(mut self, mut inputs: mpsc::Receiver<Input>) {
        let mut ticks = interval(Duration::from_millis(TICK_MS));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut needed_at, mut shutdown) = (now(), None);
        self.catalog_changed();
        loop {
            let input = tokio::select! {
                // Both can be cancelled without loss.
                _ = ticks.tick() => Input::Event(Event::Tick),
                Some(input) = inputs.recv() => input,
            };
            match input {
                Input::Event(event) => self.handle(event),
                Input::Status { explain, answer } => drop(answer.send(self.member.status(explain.as_deref(), now()))),
                Input::ShutDown(answer) => {
                    shutdown = Some(answer);
                    self.handle(Event::ShuttingDown);
                }
            }
            if let Some(answer) = shutdown.take_if(|_| !self.member.has_instances()) {
                answer.send(()).ok();
            }
            let catalog = self.member.catalog();
            let is_needed = !catalog.services.is_empty() || !self.member.is_idle();
            self.known.send_if_modified(|known| std::mem::replace(&mut known.is_needed, is_needed) != is_needed);
            if is_needed {
                needed_at = now();
            }
            // By then all promises have expired, so the next driver need not know them. The last probe of a removed
            // service may still be running, and its drop-ins are removed only when it has ended.
            if now() > needed_at + catalog.voters.promise_max_ms()
                && !self.slots.values().any(Slot::is_busy)
                && self.context.services.retire_driver(catalog.serial)
            {
                return;
            }
        }
    }

    fn handle(&mut self, event: Event) {
        match &event {
            Event::Ready { service } => {
                let withdrawal = self.member.catalog().services.get(service).and_then(Withdrawal::of);
                self.balanced.extend(withdrawal.map(|withdrawal| (service.clone(), withdrawal)));
            }
            Event::Failing { service } | Event::Ended { service, .. } => drop(self.balanced.remove(service)),
            // The system gives a shutdown only the time for the stops.
            Event::ShuttingDown => self.balanced.clear(),
            _ => {}
        }
        let actions = self.member.handle(event, now());
        let Known { catalog, table, .. } = self.known.borrow().clone();
        if catalog.serial != self.member.catalog().serial {
            self.known.send_modify(|known| known.catalog = Arc::clone(self.member.catalog()));
            self.catalog_changed();
        }
        if table.version != self.member.table().version {
            self.known.send_modify(|known| known.table = Arc::new(self.member.table().clone()));
        }
        for action in actions {
            self.act(action);
        }
    }

    fn catalog_changed(&mut self) {
        let catalog = self.member.catalog();
        self.peers.keep(catalog);
        self.slots.retain(|name, slot| catalog.entries_of(name).next().is_some() || slot.is_busy());
        let own = self.context.services.node.name.as_str();
        self.slots.values().for_each(Slot::catalog_changed);
        for (name, _) in catalog.services.iter().filter(|(_, service)| service.allowed.contains(own)) {
            let base = base_name(name);
            let slot = self.slots.entry(base.to_owned()).or_insert_with(|| Slot::new(&self.context, base));
            slot.order(SlotCommand::Maintenance(catalog.is_in_maintenance(name)));
        }
    }

    fn act(&mut self, action: Action) {
        let catalog = self.member.catalog();
        let (service, order) = match action {
            Action::Send { to, message } => return self.peers.send(catalog, &to, Frame::Message(message)),
            Action::SendCatalog { to } => {
                let signed = self.context.services.current.lock().catalog.clone();
                if let Some((_, signed)) = signed {
                    self.peers.send(catalog, &to, Frame::Catalog(signed));
                }
                return;
            }
            // If it is dropped, this voter falls silent, which is safe.
            Action::Save(stored) => return drop(self.writes.try_send(stored)),
            Action::Start { service, fence, until } => {
                tracing::info!(service, fence, "starting a service");
                let slot = self.slots.get_mut(base_name(&service)).expect("only allowed services are started");
                return slot.start(&self.context, catalog, &service, fence, until);
            }
            Action::Extend { service, until } => (service, SlotCommand::Until(until)),
            Action::Stop { service } => match self.slots.get(base_name(&service)).zip(self.balanced.remove(&service)) {
                Some((slot, withdrawal)) => return slot.stop_after(&self.context, withdrawal),
                None => (service, SlotCommand::Stop),
            },
            Action::Kill { service } => (service, SlotCommand::Until(0)),
            Action::Rejected { from, reason } => {
                return tracing::warn!(from, reason, "rejected a message of another voter");
            }
        };
        if let Some(slot) = self.slots.get(base_name(&service)) {
            slot.order(order);
        }
    }
}

async fn write_votes(context: Context, disk: u64, mut writes: mpsc::Receiver<Stored>) -> Result<(), Infallible> {
    while let Some(stored) = writes.recv().await {
        let write = || {
            let (services, stored) = (Arc::clone(&context.services), stored.clone());
            blocking(move || services.store.keep_votes(disk, stored))
        };
        while let Err(error) = write().await {
            context.services.report(Problem::Votes, Some(format!("cannot store its votes: {error}")));
            sleep(RETRY_PAUSE).await;
        }
        context.services.report(Problem::Votes, None);
        context.send_event(Event::Saved).await;
    }
    Ok(())
}

/// Stores a catalog that the node has only in memory, as soon as that is possible.
async fn store_catalog(mut context: Context) -> Result<(), watch::error::RecvError> {
    loop {
        context.known.changed().await?;
        while context.services.problems.lock().contains_key(&Problem::Catalog) {
            sleep(RETRY_PAUSE).await;
            let services = Arc::clone(&context.services);
            blocking(move || services.store_again()).await.ok();
        }
    }
}

/// Measures only while a service asks for free memory.
async fn measure_memory(mut context: Context) -> Result<(), watch::error::RecvError> {
    let is_needed =
        |known: &Known| known.catalog.services.values().any(|found| found.definition.rules.memory_bytes > 0);
    loop {
        drop(context.known.wait_for(is_needed).await?);
        let node = Arc::clone(&context.services.node);
        if let Ok(load) = tokio::task::spawn_blocking(move || crate::resources::load::measure(&node)).await {
            // Whole mebibytes, since each change is reported at once.
            let bytes = (load.memory_bytes.saturating_sub(load.memory_used_bytes) >> 20) << 20;
            context.send_event(Event::FreeMemory { bytes }).await;
        }
        sleep(MEMORY_INTERVAL).await;
    }
}
