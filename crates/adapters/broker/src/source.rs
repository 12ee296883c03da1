//! Gives tasks to workers: takes messages from `RabbitMQ` and claims the tasks in Redis.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt as _;
use muster_queue_port::{QueueError, WorkSource};
use muster_task::{
    Attach, Attached, Ended, Exchange, Outcome, OutputChunk, Reply, Resources, Run, RunId, Stop, TaskId, TaskSpec,
    WorkerId,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Mutex as AsyncMutex, watch};
use tokio::time::{Instant, timeout_at};

use crate::frontend::Submitted;
use crate::rabbit::TASKS;
use crate::records::{Claim, LEASE, Renewal, Runner};
use crate::subscription::{Message, Subscription};
use crate::{BrokerQueue, KIND, unavailable};

/// Most tasks held by one worker; `RabbitMQ` counts them in 16 bits.
const HELD_MAX: usize = 2000;
/// Every run of this queue takes one CPU; a fraction of a CPU starts nothing.
const RUN_CPU_MILLI: u64 = 1000;
/// Most messages of tasks that other workers run, or that need a missing container engine. Each occupies a channel.
const WAITING_MAX: usize = 100;
/// How often to check whether a run must be stopped.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How often to check tasks of other workers, which may end before their lease.
const OTHER_WORKERS_INTERVAL: Duration = Duration::from_secs(5);
/// How much longer an exchange may wait for `RabbitMQ` than requested. Two such exchanges fit into a lease, so that runs
/// continue while `RabbitMQ` does not respond.
const EXCHANGE_MARGIN: Duration = Duration::from_secs(5);

/// The worker of this process; there can be only one.
#[derive(Default)]
pub(crate) struct Attachments(Mutex<Option<(WorkerId, Arc<Attachment>)>>);

/// The state of an attached worker.
pub(crate) struct Attachment {
    /// Its identifier in Redis.
    owner: String,
    /// A later exchange ends the wait of an earlier one.
    turn: watch::Sender<u64>,
    /// Locked while an exchange waits, too; the next exchange wakes it by changing the turn.
    pub(crate) state: AsyncMutex<State>,
    /// For output, which must not wait for an exchange.
    ids: Mutex<BTreeMap<TaskId, String>>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) subscription: Option<Subscription>,
    pub(crate) held: BTreeMap<TaskId, Held>,
    /// Whether the worker has a container engine.
    runs_containers: bool,
    /// Messages that are not claimed yet, with the time of the next attempt.
    unclaimed: Vec<(Instant, Message)>,
    last_task: u64,
    number: u64,
    renewed_at: Option<Instant>,
}

/// A task held by the worker, from its claim until its result is stored.
pub(crate) struct Held {
    id: String,
    spec: Arc<TaskSpec>,
    pub(crate) message: Message,
    run: Run,
    /// With the number of the reply that first included it.
    stop: Option<(u64, Stop)>,
}

#[async_trait]
impl WorkSource for BrokerQueue {
    async fn attach(&self, hello: &Attach) -> Result<Attached, QueueError> {
        if hello.total.cpu_milli < RUN_CPU_MILLI {
            return Err(QueueError::Unsupported { feature: "a worker with less than one CPU", queue: KIND });
        }
        let worker = WorkerId(rand::random::<u32>().into());
        let subscription = Some(Subscription::open(&self.rabbit, 1).await?);
        let state = State { subscription, runs_containers: hello.containers, ..State::default() };
        let owner = format!("{:016x}", rand::random::<u64>());
        let attachment =
            Attachment { owner, turn: watch::Sender::new(0), state: AsyncMutex::new(state), ids: Mutex::default() };
        // Messages of an earlier worker return to the queue with its channel.
        let mut current = self.attachments.0.lock();
        *current = Some((worker, Arc::new(attachment)));
        Ok(Attached { worker, lease_ms: u64::try_from(LEASE.as_millis()).unwrap_or(u64::MAX) })
    }

    /// May be dropped at any await: changes made until then are in the state, and included in the next reply.
    async fn exchange(&self, worker: WorkerId, request: &Exchange) -> Result<Reply, QueueError> {
        let attachment = self.attachment(worker)?;
        attachment.turn.send_replace(request.turn);
        let mut turn = attachment.turn.subscribe();
        let until = Instant::now() + Duration::from_millis(request.wait_ms);
        let mut state = attachment.state.lock().await;
        for ended in &request.ended {
            self.settle(&mut state, &attachment.owner, ended).await?;
            attachment.ids().remove(&ended.run.task);
        }
        loop {
            self.renew(&mut state, &attachment.owner).await?;
            let limit = until.max(Instant::now() + EXCHANGE_MARGIN);
            let fetched = timeout_at(limit, self.fetch(&mut state, &attachment.owner, &request.hold)).await;
            if let Err(error) = fetched.unwrap_or_else(|_| Err(unavailable("RabbitMQ does not respond"))) {
                if state.held.is_empty() {
                    return Err(error);
                }
                // Running tasks need only Redis, where their leases were just renewed.
                tracing::debug!(%error, "no new tasks for now");
            }
            let is_over = Instant::now() >= until || *turn.borrow_and_update() != request.turn;
            if state.has_unseen(request.seen) || is_over {
                let reply = state.reply(request.seen);
                attachment
                    .ids()
                    .extend(reply.runs.iter().map(|run| (run.id.task, state.held[&run.id.task].id.clone())));
                return Ok(reply);
            }
            let limit = until.min(Instant::now() + POLL_INTERVAL);
            tokio::select! {
                // A message that arrives at the same time stays in the consumer.
                _ = turn.changed() => {}
                () = tokio::time::sleep_until(limit) => {}
                () = state.receive() => {}
            }
        }
    }

    async fn output(&self, worker: WorkerId, chunks: &[OutputChunk]) -> Result<(), QueueError> {
        let attachment = self.attachment(worker)?;
        for chunk in chunks {
            let id = attachment.ids().get(&chunk.run.task).cloned();
            // If the run has ended meanwhile, the output is stored with its result.
            if let Some(id) = id {
                self.records.append(&id, &attachment.owner, chunk).await?;
            }
        }
        Ok(())
    }
}

impl Attachment {
    fn ids(&self) -> MutexGuard<'_, BTreeMap<TaskId, String>> {
        self.ids.lock()
    }
}

impl State {
    /// Waits for the next message.
    async fn receive(&mut self) {
        match &mut self.subscription {
            Some(subscription) => {
                let message = subscription.next().await;
                self.keep(message);
            }
            None => std::future::pending().await,
        }
    }

    /// Adds a message to be claimed immediately.
    fn keep(&mut self, message: Option<Message>) {
        match message {
            Some(message) => self.unclaimed.push((Instant::now(), message)),
            None => self.subscription = None,
        }
    }

    /// The index of the next message that may be claimed now.
    fn due(&mut self) -> Option<usize> {
        let arrived = self.subscription.as_mut().and_then(|subscription| subscription.next().now_or_never());
        if let Some(message) = arrived {
            self.keep(message);
        }
        let now = Instant::now();
        self.unclaimed.iter().position(|(at, _)| *at <= now)
    }

    /// Returns messages to the queue if this worker has no room, since others may have some. They do not come back here, as there
    /// is no subscription that would receive them.
    async fn requeue_due(&mut self) {
        let now = Instant::now();
        while let Some(index) = self.unclaimed.iter().position(|(at, _)| *at <= now) {
            self.unclaimed[index].1.give_back().await;
            self.unclaimed.remove(index);
        }
    }

    /// How many messages for this worker may still arrive through the current subscription.
    fn expected(&self) -> Option<usize> {
        let subscription = self.subscription.as_ref().filter(|subscription| subscription.is_open())?;
        let now = Instant::now();
        let wait = self.unclaimed.iter().filter(|(at, message)| *at > now && subscription.has(message)).count();
        let run = self.held.values().filter(|held| subscription.has(&held.message)).count();
        Some(usize::from(subscription.messages_max).saturating_sub(wait + run))
    }

    fn hold(&mut self, id: String, spec: TaskSpec, message: Message, attempt: u32) {
        self.last_task += 1;
        let run = RunId { task: TaskId(self.last_task), item: 0, attempt };
        let run = Run { id: run, reply: self.number + 1, value: None, returned: 0 };
        self.held.insert(run.id.task, Held { id, spec: Arc::new(spec), message, run, stop: None });
        self.renewed_at.get_or_insert_with(Instant::now);
    }

    /// Whether there is anything that no received reply has included; `seen` is the last received one.
    fn has_unseen(&self, seen: u64) -> bool {
        self.held.values().any(|held| held.run.reply > seen || held.stop.as_ref().is_some_and(|(said, _)| *said > seen))
    }

    fn reply(&mut self, seen: u64) -> Reply {
        self.number += 1;
        let new: Vec<&Held> = self.held.values().filter(|held| held.run.reply > seen).collect();
        let stops = self.held.values().filter_map(|held| held.stop.as_ref()).filter(|(said, _)| *said > seen);
        Reply {
            number: self.number,
            tasks: new.iter().map(|held| (held.run.id.task, Arc::clone(&held.spec))).collect(),
            runs: new.iter().map(|held| held.run.clone()).collect(),
            stop: stops.map(|(_, stop)| stop.clone()).collect(),
        }
    }
}

impl BrokerQueue {
    pub(crate) fn attachment(&self, worker: WorkerId) -> Result<Arc<Attachment>, QueueError> {
        let current = self.attachments.0.lock();
        let current = current.as_ref().filter(|(id, _)| *id == worker);
        current.map(|(_, attachment)| Arc::clone(attachment)).ok_or(QueueError::Gone { worker })
    }

    /// Stores the result, and acknowledges the message only afterwards.
    async fn settle(&self, state: &mut State, owner: &str, ended: &Ended) -> Result<(), QueueError> {
        // It was reported before, and the response was lost.
        let Some(held) = state.held.get(&ended.run.task) else { return Ok(()) };
        if matches!(ended.outcome, Outcome::Returned | Outcome::NoResources { .. }) {
            self.records.release(&held.id, owner).await?;
            held.message.give_back().await;
        } else if self.records.retry(&held.id, owner, &held.spec, ended).await?
            || !self.records.finish(&held.id, owner, &held.spec, ended).await?
        {
            // The next attempt needs this message, or another worker that runs the task already.
            held.message.give_back().await;
        } else if ended.outcome.failure().is_some() {
            held.message.reject().await;
        } else {
            held.message.acknowledge().await;
        }
        state.held.remove(&ended.run.task);
        Ok(())
    }

    /// Renews the leases of all tasks that the worker holds, and records which must be stopped.
    async fn renew(&self, state: &mut State, owner: &str) -> Result<(), QueueError> {
        let is_due = state.renewed_at.is_none_or(|at| at.elapsed() >= POLL_INTERVAL);
        if !is_due || state.held.is_empty() {
            return Ok(());
        }
        let (at, next) = (Instant::now(), state.number + 1);
        let ids: Vec<&str> = state.held.values().map(|held| held.id.as_str()).collect();
        let renewals = self.records.renew(&ids, owner).await?;
        for (held, renewal) in state.held.values_mut().zip(renewals) {
            let runner = Runner { owner, attempt: held.run.id.attempt };
            if renewal == Renewal::Unknown && self.records.resume(&held.id, runner, &held.spec).await? {
                continue;
            }
            let reason = match renewal {
                Renewal::GoOn => continue,
                Renewal::End(reason) => reason,
                Renewal::Unknown => "another worker has it".to_owned(),
            };
            held.stop.get_or_insert((next, Stop { run: held.run.id, reason }));
        }
        state.renewed_at = Some(at);
        Ok(())
    }

    /// Claims available tasks, as many as the worker wants.
    async fn fetch(&self, state: &mut State, owner: &str, hold: &Resources) -> Result<(), QueueError> {
        // Messages of a closed channel are delivered again.
        state.unclaimed.retain(|(_, message)| message.delivery.acker.usable());
        let wanted = usize::try_from(hold.cpu_milli / RUN_CPU_MILLI).unwrap_or(usize::MAX).min(HELD_MAX);
        self.subscribe(state, wanted.saturating_sub(state.held.len())).await?;
        if state.held.len() >= wanted {
            state.requeue_due().await;
        }
        while state.held.len() < wanted {
            let Some(index) = state.due() else { break };
            let message = &state.unclaimed[index].1;
            let Ok(Submitted { id, spec }) = serde_json::from_slice(&message.delivery.data) else {
                tracing::error!("a message in {TASKS} is not a task; moving it to the dead letters");
                message.reject().await;
                state.unclaimed.remove(index);
                continue;
            };
            if spec.container.is_some() && !state.runs_containers {
                let at = message.requeue_at();
                if at <= Instant::now() {
                    message.give_back().await;
                    state.unclaimed.remove(index);
                } else {
                    state.unclaimed[index].0 = at;
                    // Further messages arrive meanwhile.
                    self.subscribe(state, wanted - state.held.len()).await?;
                }
                continue;
            }
            // RabbitMQ lost the connection to this worker for a moment, while the task kept running.
            if let Some(held) = state.held.values_mut().find(|held| held.id == id) {
                held.message = state.unclaimed.remove(index).1;
                continue;
            }
            match self.records.claim(&id, owner, &spec).await? {
                Claim::Yours { attempt } => {
                    let (_, message) = state.unclaimed.remove(index);
                    state.hold(id, spec, message, attempt);
                    continue;
                }
                Claim::Busy(left) => {
                    state.unclaimed[index].0 = Instant::now() + left.min(OTHER_WORKERS_INTERVAL);
                    continue;
                }
                Claim::Over => message.acknowledge().await,
                Claim::Lost => message.reject().await,
            }
            state.unclaimed.remove(index);
        }
        Ok(())
    }

    /// Requests about as many messages from `RabbitMQ` as there are free places, since other workers may be idle.
    async fn subscribe(&self, state: &mut State, free: usize) -> Result<(), QueueError> {
        let fits = match state.expected() {
            None => free == 0,
            Some(expected) if expected < free && state.unclaimed.len() >= WAITING_MAX => true,
            Some(expected) => expected == free || (free / 2 < expected && expected / 2 < free),
        };
        if fits {
            return Ok(());
        }
        if let Some(subscription) = state.subscription.take() {
            subscription.close().await;
        }
        if free > 0 {
            let messages_max = u16::try_from(free).unwrap_or(u16::MAX);
            state.subscription = Some(Subscription::open(&self.rabbit, messages_max).await?);
        }
        Ok(())
    }
}
