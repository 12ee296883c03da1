//! The thread that owns the queue and its file. Requests that wait at the same time share a transaction; responses are sent
//! after it has been committed. Queries are answered from committed data, even while the disk accepts no writes.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_queue::{Change, Now, Queue, Settings};
use muster_queue_port::QueueError;
use muster_task::{TaskId, TaskSet, WorkerId};
use rusqlite::Connection;
use tokio::sync::mpsc;

use crate::bulk::PendingChange;
use crate::error::Fault;
use crate::load::Start;
use crate::long_poll::WaitingWorker;
use crate::outputs::Outputs;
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
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) type Clock = Arc<dyn Fn() -> Now + Send + Sync>;
/// Sends a response, or reports that the disk failed.
type Reply = Box<dyn FnOnce(Result<(), Arc<Fault>>) + Send>;

pub(crate) struct Config {
    pub(crate) path: PathBuf,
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
    trouble: Option<DiskOutage>,
    reserve: Reserve,
}

/// The disk has failed, and nothing was written since.
struct DiskOutage {
    fault: Arc<Fault>,
    /// Until then, only requests that may free space are tried.
    until_ms: u64,
}

impl Driver {
    pub(crate) fn open(config: Config, outputs: Arc<Outputs>) -> Result<Self, QueueError> {
        let disk = |source| QueueError::Disk(Box::new(source));
        let connection = muster_sqlite::open(&config.path, crate::FILE).map_err(disk)?;
        upkeep::enable_shrinking(&connection);
        let now = (config.clock)();
        let start = Start::count(&connection, &config.boot_id)?;
        let queue = load::load(&connection, now, config.settings.clone(), &start)?;
        let mut schedules = Schedules::load(&connection)?;
        schedules.start_reboot_schedules(&connection, now, &config.boot_id)?;
        let mut driver = Self {
            reserve: Reserve::beside(&config.path),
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
            self.change(now, updates).await;
            for query in queries {
                query(&mut self, now);
            }
            self.send_replies(&Ok(()));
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

    async fn change(&mut self, now: Now, mut updates: Vec<Update>) {
        if let Some(trouble) = self.trouble.as_ref().filter(|trouble| trouble.until_ms > now.steady_ms) {
            let fault = Arc::clone(&trouble.fault);
            let (urgent, others): (Vec<_>, Vec<_>) = updates.into_iter().partition(Update::may_free_space);
            for update in others {
                self.refuse(now, update, &fault);
            }
            if urgent.is_empty() {
                return;
            }
            updates = urgent;
        }
        if updates.iter().any(Update::may_free_space) {
            self.reserve.release_if_needed();
        }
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
                self.recover(&fault).await;
                for update in updates {
                    self.refuse(now, update, &fault);
                }
            }
        }
    }

    /// Runs one transaction. Returns whether any task was changed.
    fn turn(&mut self, now: Now, updates: &mut std::vec::IntoIter<Update>) -> Result<bool, Fault> {
        let is_lasting = updates.as_slice().iter().any(Update::is_lasting) || !self.orders.is_empty();
        // FULL flushes each commit, NORMAL only at checkpoints. It cannot change within a transaction.
        self.connection
            .prepare_cached(if is_lasting { "PRAGMA synchronous = 2" } else { "PRAGMA synchronous = 1" })?
            .execute(())?;
        self.connection.execute_batch("BEGIN")?;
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
        self.connection.execute_batch("COMMIT")?;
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
        let refused = || QueueError::Disk(Box::new(Shared(Arc::clone(fault))));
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
        for change in self.queue.take_changes() {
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
            let broken = |fault| QueueError::Disk(Box::new(Shared(fault)));
            // The caller may have gone.
            drop(answer.send(written.map_err(broken).and(result)));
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
        self.reserve.restore();
        let (forgotten, mut is_more) = rows::forget(&self.connection, now.wall_ms)?;
        for id in forgotten {
            self.outputs.remove(id)?;
        }
        is_more = is_more || upkeep::shrink(&self.connection)?;
        if !is_more && self.give_back_at_ms <= now.steady_ms {
            muster_sys::memory::give_back();
            self.give_back_at_ms = now.steady_ms + GIVE_BACK_MS;
        }
        let pause_ms = if is_more { 0 } else { 1000 };
        self.upkeep_at_ms = now.steady_ms + pause_ms;
        Ok(())
    }

    /// Rebuilds the core from the stored data, after a failed transaction left it with more. Nothing of the difference was
    /// reported to anyone. Callers that wait for tasks keep waiting.
    async fn recover(&mut self, fault: &Arc<Fault>) {
        if self.trouble.is_none() {
            let place = self.config.path.display();
            tracing::error!(error = muster_stdx::chain(&**fault), "cannot write tasks and results to {place}");
        }
        while let Some(ordered) = self.orders.pop_front() {
            ordered.refuse(QueueError::Disk(Box::new(Shared(Arc::clone(fault)))));
        }
        self.specs = Specs::default();
        self.has_changed = false;
        self.over.clear();
        let began = std::time::Instant::now();
        self.start.answers = self.start.answers.max(self.queue.last_answer() + 1);
        loop {
            if !self.connection.is_autocommit() {
                drop(self.connection.execute_batch("ROLLBACK"));
            }
            // Moves the write-ahead log into the database as far as there is space, so that small changes fit into the log.
            drop(self.connection.query_row("PRAGMA wal_checkpoint(RESTART)", (), |_| Ok(())));
            let now = (self.config.clock)();
            let loaded = load::load(&self.connection, now, self.config.settings.clone(), &self.start);
            match loaded.and_then(|queue| Ok((queue, Schedules::load(&self.connection)?))) {
                Ok((queue, mut schedules)) => {
                    schedules.knows_clusters = self.schedules.knows_clusters;
                    (self.queue, self.schedules) = (queue, schedules);
                    // Reading a million tasks takes seconds, during which no request is answered.
                    let pause = PAUSE.max(began.elapsed() * 4);
                    let until_ms = now.steady_ms + u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
                    self.trouble = Some(DiskOutage { fault: Arc::clone(fault), until_ms });
                    break;
                }
                Err(fault) => tracing::error!(error = muster_stdx::chain(&fault), "tasks cannot be read"),
            }
            tokio::time::sleep(PAUSE).await;
        }
        for (ids, answer) in std::mem::take(&mut self.waiters).into_values().flatten() {
            self.wait_for(ids, answer);
        }
        self.send_replies(&Ok(()));
    }
}

/// The error of a transaction, reported to all its callers.
#[derive(Debug, thiserror::Error)]
#[error("{}", muster_stdx::chain(.0.as_ref()))]
struct Shared(Arc<Fault>);
