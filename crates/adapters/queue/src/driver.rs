//! The thread that owns the queue and its database. Requests that wait at the same time share a transaction; responses are sent
//! after it has been committed. Queries are answered from committed data, even while the disk accepts no writes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use muster_queue::{Change, Now, Queue, Settings};
use muster_queue_port::QueueError;
use muster_sql::Connection;
use muster_store::Durability;
use muster_task::{TaskId, TaskSet, WorkerId};
use tokio::sync::mpsc;

use crate::bulk::PendingChange;
use crate::continuity::Continuity;
use crate::error::Fault;
use crate::load::Start;
use crate::long_poll::WaitingWorker;
use crate::outputs::Outputs;
use crate::place::{Place, QUEUE_FILE};
use crate::request::{Answer, Request, Update};
use crate::reserve::Reserve;
use crate::schedules::Schedules;
use crate::spec_cache::Specs;
use crate::{load, rows, upkeep};

/// Most requests that share a transaction.
const BATCH_MAX: usize = 1024;
/// How often expired data is removed.
const UPKEEP: Duration = Duration::from_secs(1);
/// How often unused memory is returned to the system.
const GIVE_BACK_MS: u64 = 60_000;
/// The pause after a disk error.
const PAUSE_MS: u64 = 1000;

pub(crate) type Clock = Arc<dyn Fn() -> Now + Send + Sync>;
/// Sends a response, or reports that the disk failed.
type Reply = Box<dyn FnOnce(Result<(), Arc<Fault>>) + Send>;

pub(crate) struct Config {
    pub(crate) place: Place,
    pub(crate) settings: Settings,
    pub(crate) boot_id: String,
    pub(crate) clock: Clock,
}

pub(crate) struct Driver {
    pub(crate) config: Config,
    pub(crate) connection: Connection,
    pub(crate) queue: Queue,
    pub(crate) specs: Specs,
    pub(crate) parked: BTreeMap<WorkerId, WaitingWorker>,
    pub(crate) schedules: Schedules,
    waiters: BTreeMap<TaskId, Vec<(TaskSet, Answer<()>)>>,
    replies: Vec<Reply>,
    /// Unfinished orders about many tasks, in their order.
    pub(crate) orders: VecDeque<PendingChange>,
    pub(crate) outputs: Arc<Outputs>,
    pub(crate) upkeep_at_ms: u64,
    give_back_at_ms: u64,
    /// Whether any task was changed in this transaction.
    has_changed: bool,
    /// Tasks that ended in this transaction.
    over: Vec<TaskId>,
    start: Start,
    continuity: Continuity,
    trouble: Option<DiskOutage>,
    /// Whether the core may differ from the database, because that could not be read after an error.
    is_stale: bool,
    /// Only for a file.
    reserve: Option<Reserve>,
}

/// The disk has failed, and nothing was written since.
struct DiskOutage {
    fault: Arc<Fault>,
    /// Until then, only requests that may free space are tried.
    until_ms: u64,
}

impl Driver {
    pub(crate) fn open(config: Config, outputs: Arc<Outputs>) -> Result<Self, QueueError> {
        let connection = config.place.connect()?;
        if let Some(file) = connection.file() {
            upkeep::enable_shrinking(file);
        }
        let now = (config.clock)();
        let start = connection.transaction(Durability::PowerFailure, || Start::count(&connection, &config.boot_id))?;
        let queue = load::load(&connection, now, config.settings.clone(), &start)?;
        let mut schedules = Schedules::load(&connection)?;
        schedules.start_reboot_schedules(&connection, now, &config.boot_id)?;
        let reserve = match &config.place {
            Place::Folder(folder) => Some(Reserve::beside(&folder.join(QUEUE_FILE))),
            Place::Server(_) => None,
        };
        let mut driver = Self {
            reserve,
            is_stale: false,
            config,
            connection,
            queue,
            specs: Specs::default(),
            parked: BTreeMap::new(),
            schedules,
            waiters: BTreeMap::new(),
            replies: Vec::new(),
            orders: VecDeque::new(),
            outputs,
            upkeep_at_ms: 0,
            give_back_at_ms: GIVE_BACK_MS,
            has_changed: false,
            over: Vec::new(),
            start,
            continuity: Continuity::default(),
            trouble: None,
        };
        // Tasks that the core found to have ended already.
        driver.turn(now, &mut Vec::new().into_iter()).map_err(QueueError::from)?;
        Ok(driver)
    }

    /// Runs until all handles are closed.
    pub(crate) async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        let mut batch = Vec::with_capacity(BATCH_MAX);
        loop {
            let wait = self.wait();
            tokio::select! {
                // Requests have priority over background work.
                biased;
                // If the timeout comes first, requests stay in the channel.
                count = requests.recv_many(&mut batch, BATCH_MAX) => if count == 0 { break },
                () = tokio::time::sleep(wait) => {}
            }
            let now = (self.config.clock)();
            let (mut queries, mut updates) = (Vec::new(), Vec::new());
            for request in batch.drain(..) {
                match request {
                    Request::Query(query) => queries.push(query),
                    Request::Update(update) => updates.push(update),
                }
            }
            self.change(now, updates);
            for query in queries {
                query(&mut self, now);
            }
            self.send_replies(&self.readable());
        }
    }

    fn wait(&self) -> Duration {
        let now = (self.config.clock)();
        if let Some(trouble) = self.trouble.as_ref().filter(|trouble| trouble.until_ms > now.steady_ms) {
            return Duration::from_millis(trouble.until_ms - now.steady_ms);
        }
        if !self.orders.is_empty() {
            return Duration::ZERO;
        }
        let parked = self.parked.values().map(|parked| parked.until_ms.saturating_sub(now.steady_ms));
        let own = parked.chain([self.upkeep_at_ms.saturating_sub(now.steady_ms)]);
        let next = self.queue.wait_ms(now).into_iter().chain(own).chain(self.schedules.wait_ms(now)).min();
        next.map_or(UPKEEP, Duration::from_millis).min(UPKEEP)
    }

    /// Whether queries can be answered from the core.
    fn readable(&self) -> Result<(), Arc<Fault>> {
        self.trouble.as_ref().filter(|_| self.is_stale).map_or(Ok(()), |trouble| Err(Arc::clone(&trouble.fault)))
    }

    fn change(&mut self, now: Now, mut updates: Vec<Update>) {
        if self.is_stale
            && let Some(fault) =
                self.trouble.as_ref().filter(|it| it.until_ms <= now.steady_ms).map(|it| Arc::clone(&it.fault))
        {
            self.reload(fault, 0);
        }
        if let Some(trouble) = self.trouble.as_ref().filter(|trouble| self.is_stale || trouble.until_ms > now.steady_ms)
        {
            let fault = Arc::clone(&trouble.fault);
            let is_urgent = |update: &Update| update.may_free_space() && !self.is_stale;
            let (urgent, others): (Vec<_>, Vec<_>) = updates.into_iter().partition(is_urgent);
            for update in others {
                self.refuse(now, update, &fault);
            }
            if urgent.is_empty() {
                return;
            }
            updates = urgent;
        }
        if let Some(reserve) = self.reserve.as_mut().filter(|_| updates.iter().any(Update::may_free_space)) {
            reserve.release_if_needed();
        }
        // Reloading may have taken a while.
        let now = if self.trouble.is_some() { (self.config.clock)() } else { now };
        let has_written = updates.iter().any(Update::is_lasting);
        let mut updates = updates.into_iter();
        match self.turn(now, &mut updates) {
            Ok(has_changed) if has_written || has_changed => {
                if self.trouble.take().is_some() {
                    tracing::warn!("the disk accepts writes of tasks and results again");
                }
            }
            Ok(_) => {}
            Err(fault) => {
                let fault = Arc::new(fault);
                self.send_replies(&Err(Arc::clone(&fault)));
                self.recover(&fault);
                for update in updates {
                    self.refuse(now, update, &fault);
                }
            }
        }
    }

    /// Runs one transaction. Returns whether any task was changed.
    fn turn(&mut self, now: Now, updates: &mut std::vec::IntoIter<Update>) -> Result<bool, Fault> {
        let is_lasting = updates.as_slice().iter().any(Update::is_lasting) || !self.orders.is_empty();
        self.connection.begin(if is_lasting { Durability::PowerFailure } else { Durability::ProcessCrash })?;
        self.continuity.check(&self.connection, self.upkeep_at_ms <= now.steady_ms, self.start.is_uncertain)?;
        let numbers = self.queue.last_numbers();
        self.queue.tick(now);
        for update in updates {
            self.handle(now, update)?;
        }
        self.continue_changes(now)?;
        self.start_scheduled(now)?;
        self.write_changes(now)?;
        self.answer_waiting_workers(now)?;
        self.write_changes(now)?;
        if self.upkeep_at_ms <= now.steady_ms {
            self.upkeep(now)?;
        }
        let has_numbered = numbers != self.queue.last_numbers();
        self.continuity.commit(&self.connection, is_lasting || has_numbered || self.has_changed)?;
        let has_changed = std::mem::take(&mut self.has_changed);
        if has_changed {
            self.outputs.arrived();
        }
        for task in std::mem::take(&mut self.over) {
            for (ids, answer) in self.waiters.remove(&task).unwrap_or_default() {
                self.wait_for(ids, answer);
            }
        }
        self.send_replies(&Ok(()));
        Ok(has_changed)
    }

    fn send_replies(&mut self, written: &Result<(), Arc<Fault>>) {
        for reply in self.replies.drain(..) {
            reply(written.clone());
        }
    }

    /// Rejects an update. Workers keep their runs: without any response, they would end them when their lease expires.
    fn refuse(&mut self, now: Now, update: Update, fault: &Arc<Fault>) {
        let refused = || refusal(Arc::clone(fault));
        match update {
            Update::Exchange { worker, request, answer } => {
                let error =
                    self.queue.renew(now, worker, &request.by).map_or(QueueError::Gone { worker }, |()| refused());
                drop(answer.send(Err(error)));
            }
            update => update.refuse(refused()),
        }
    }

    pub(crate) fn write_changes(&mut self, now: Now) -> Result<(), Fault> {
        let mut changes = self.queue.take_changes();
        // Items and tasks have their own tables, and equal statements in a row are combined.
        changes.sort_by_key(|change| matches!(change, Change::Ending { .. } | Change::Over { .. }));
        for change in changes {
            self.has_changed = true;
            let ran_on = match &change {
                Change::Begun { worker, .. } => self.queue.worker_name(*worker).unwrap_or_default(),
                _ => "",
            };
            rows::apply(&self.connection, now.wall_ms, ran_on, &change)?;
            if let Change::Over { task, .. } = change {
                self.specs.drop(task);
                self.over.push(task);
            }
        }
        Ok(())
    }

    /// Waits for tasks one at a time, starting with the first that has not ended.
    pub(crate) fn wait_for(&mut self, ids: TaskSet, answer: Answer<()>) {
        match self.queue.first_open(&ids) {
            None => self.reply(answer, Ok(())),
            Some(open) => {
                let waiters = self.waiters.entry(open).or_default();
                waiters.retain(|(_, answer)| !answer.is_closed());
                waiters.push((ids, answer));
            }
        }
    }

    /// Queues a response to be sent after the commit.
    pub(crate) fn reply<T: Send + 'static>(&mut self, answer: Answer<T>, result: Result<T, QueueError>) {
        self.replies.push(Box::new(move |written| {
            // The caller may have gone.
            drop(answer.send(written.map_err(refusal).and(result)));
        }));
    }

    /// The same for a result that may be a disk error, which is then reported for the whole transaction.
    pub(crate) fn answer<T: Send + 'static>(
        &mut self,
        answer: Answer<T>,
        result: Result<Result<T, QueueError>, Fault>,
    ) -> Result<(), Fault> {
        let (result, fault) = match result {
            Ok(result) => (result, Ok(())),
            Err(fault) => (Err(QueueError::Unavailable("nothing was written".into())), Err(fault)),
        };
        self.reply(answer, result);
        fault
    }

    /// Removes expired data, piece by piece.
    fn upkeep(&mut self, now: Now) -> Result<(), Fault> {
        self.start.remember_boot(&self.connection, &self.queue, now, &self.config.boot_id)?;
        self.reserve.iter_mut().for_each(Reserve::restore);
        let (forgotten, mut is_more) = rows::forget(&self.connection, now.wall_ms)?;
        for id in forgotten {
            self.outputs.remove(&self.connection, id)?;
        }
        is_more = is_more || self.connection.file().map_or(Ok(false), upkeep::shrink)?;
        if !is_more && self.give_back_at_ms <= now.steady_ms {
            muster_sys::memory::give_back();
            self.give_back_at_ms = now.steady_ms + GIVE_BACK_MS;
        }
        let pause_ms = if is_more { 0 } else { 1000 };
        self.upkeep_at_ms = now.steady_ms + pause_ms;
        Ok(())
    }

    /// Called after a failed transaction has left the core with more than the database. Nothing of the difference was reported to
    /// anyone.
    fn recover(&mut self, fault: &Arc<Fault>) {
        if self.trouble.is_none() {
            tracing::error!(
                error = muster_stdx::chain(&**fault),
                "cannot write tasks and results to {}",
                self.config.place
            );
        }
        while let Some(ordered) = self.orders.pop_front() {
            ordered.refuse(refusal(Arc::clone(fault)));
        }
        self.specs = Specs::default();
        self.has_changed = false;
        self.over.clear();
        self.start.answers = self.start.answers.max(self.queue.last_answer() + 1);
        self.reload(Arc::clone(fault), PAUSE_MS);
    }

    /// Rebuilds the core from the stored data, and refuses most updates for at least `pause_ms`. Callers that wait for tasks keep
    /// waiting.
    fn reload(&mut self, fault: Arc<Fault>, pause_ms: u64) {
        let began = std::time::Instant::now();
        let loaded = self.load();
        let (was_stale, now) = (std::mem::replace(&mut self.is_stale, loaded.is_err()), (self.config.clock)());
        match loaded {
            Ok((queue, mut schedules)) => {
                schedules.knows_clusters = self.schedules.knows_clusters;
                (self.queue, self.schedules) = (queue, schedules);
                // Reading a million tasks takes seconds, during which no request is answered.
                let busy_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
                let pause_ms =
                    if self.connection.is_shared() { pause_ms } else { pause_ms.max(busy_ms.saturating_mul(4)) };
                self.trouble = Some(DiskOutage { fault, until_ms: now.steady_ms.saturating_add(pause_ms) });
                for (ids, answer) in std::mem::take(&mut self.waiters).into_values().flatten() {
                    self.wait_for(ids, answer);
                }
            }
            Err(fault) => {
                if !was_stale {
                    tracing::error!(error = muster_stdx::chain(&fault), "tasks cannot be read");
                }
                self.trouble = Some(DiskOutage { fault: Arc::new(fault), until_ms: now.steady_ms + PAUSE_MS });
                // The error renews their leases.
                self.release_waiting_workers();
            }
        }
        self.send_replies(&self.readable());
    }

    fn load(&mut self) -> Result<(Queue, Schedules), Fault> {
        self.connection.rollback();
        // Moves the write-ahead log into the database as far as there is space, so that small changes fit into the log.
        drop(self.connection.checkpoint("RESTART"));
        // A commit whose outcome is unknown has ended when a server grants the lock again.
        self.connection.transaction(Durability::ProcessCrash, || {
            if !self.continuity.has_lost(&self.connection)? {
                return Ok(());
            }
            tracing::error!(
                "the database has lost recent changes of tasks: all runs are stopped, and start again after their lease"
            );
            self.start.is_uncertain = true;
            let (task, worker) = self.queue.last_numbers();
            self.continuity.resume(&self.connection, rows::integer(task.0), rows::integer(worker.0))
        })?;
        let queue = load::load(&self.connection, (self.config.clock)(), self.config.settings.clone(), &self.start)?;
        Ok((queue, Schedules::load(&self.connection)?))
    }
}

fn refusal(fault: Arc<Fault>) -> QueueError {
    let kind = if fault.keeps_assignments() { QueueError::Disk } else { QueueError::Unavailable };
    kind(Box::new(Shared(fault)))
}

/// The error of a transaction, reported to all its callers.
#[derive(Debug, thiserror::Error)]
#[error("{}", muster_stdx::chain(.0.as_ref()))]
struct Shared(Arc<Fault>);
