//! The shared handle to the task queue.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use muster_queue::{Forecast, Load, Now, Queue, Settings};
use muster_queue_port::QueueError;
use muster_sql::Connection;
use muster_task::{
    Attach, ItemCounts, ItemPage, OutputChunk, Progress, QueueStats, RerunRequest, RerunResult, RunId, RunView, Stream,
    TaskId, TaskSet, TaskState, TaskView, WorkerId,
};
use muster_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

use crate::bulk::rerun::{self, Rerun, RerunError};
use crate::bulk::{BulkAction, Changed};
use crate::driver::{Clock, Config, Driver};
use crate::error::Fault;
use crate::metrics::{Figures, QueueMetrics};
use crate::outputs::Outputs;
use crate::place::Place;
use crate::read::items::{self, ItemFilter};
use crate::read::{self, Filter};
use crate::request::{Answer, Query, Request, Submission, Update};
use crate::request_handlers::live;
use crate::rows::Text;
use crate::schedules::{self, ScheduleEntry};

/// Most requests that wait for the thread; further callers wait until there is room.
const WAITING_MAX: usize = 1024;

/// A handle to the queue. Cheap to clone. The file is closed when the last clone is dropped.
#[derive(Clone)]
pub struct TaskQueue {
    shared: Arc<Shared>,
}

struct Shared {
    /// `None` only while it is dropped.
    requests: Option<mpsc::Sender<Request>>,
    thread: Option<JoinHandle<()>>,
    /// Reads committed data, in parallel to the thread that writes.
    reader: Arc<Mutex<Connection>>,
    outputs: Arc<Outputs>,
    figures: Arc<Mutex<Figures>>,
    secret: Vec<u8>,
    submitted: watch::Sender<()>,
}

impl TaskQueue {
    /// Opens the queue in this folder, and creates it if necessary. Blocks while it reads unfinished tasks.
    pub fn open(folder: &Path, settings: Settings) -> Result<Self, QueueError> {
        Self::open_at(Place::Folder(folder.to_owned()), settings)
    }

    /// The same anywhere. The caller must make sure that no other process has the queue open.
    pub fn open_at(place: Place, settings: Settings) -> Result<Self, QueueError> {
        let start = Instant::now();
        let clock = move || Now {
            steady_ms: u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX),
            wall_ms: Timestamp::now().as_millisecond(),
        };
        let boot_id = muster_sys::process::boot_id().map_err(Fault::from)?;
        Self::open_with(place, settings, Arc::new(clock), boot_id)
    }

    /// The same with the caller's clocks and boot id.
    pub fn open_with(place: Place, settings: Settings, clock: Clock, boot_id: String) -> Result<Self, QueueError> {
        let figures = Arc::new(Mutex::new(Figures::default()));
        let outputs = Arc::new(Outputs::new(place.clone()));
        let config = Config { place, settings, boot_id, clock };
        let driver = Driver::open(config, Arc::clone(&outputs))?;
        let reader = driver.config.place.connect()?;
        let (requests, waiting) = mpsc::channel(WAITING_MAX);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().map_err(Fault::from)?;
        let thread = std::thread::Builder::new()
            .name("muster-queue".to_owned())
            .spawn(move || runtime.block_on(driver.run(waiting)))
            .map_err(Fault::from)?;
        let secret = crate::facts::fact(&reader, "secret")?.unwrap_or_default();
        let reader = Arc::new(Mutex::new(reader));
        let (requests, thread, submitted) = (Some(requests), Some(thread), watch::Sender::new(()));
        let shared = Shared { requests, thread, reader, outputs, figures, secret, submitted };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Accepts all tasks or none. They are on disk when this returns.
    pub async fn submit(&self, batch: Submission) -> Result<TaskSet, QueueError> {
        let ids = self.update(|answer| Update::Submit { batch, answer }).await?;
        self.shared.submitted.send_replace(());
        Ok(ids)
    }

    /// Changes whenever tasks were submitted.
    pub fn submitted(&self) -> watch::Receiver<()> {
        self.shared.submitted.subscribe()
    }

    /// Returns the tasks that had not ended. Running ones end soon after.
    pub async fn cancel(&self, ids: TaskSet, reason: String) -> Result<TaskSet, QueueError> {
        let order = BulkAction::Cancel { reason };
        Ok(self.update(|answer| Update::BulkAction { order, ids, answer }).await?.ids)
    }

    /// Runs tasks that have ended again under the same number, or submits a copy. `key` is the idempotency key of a copy.
    pub async fn rerun(&self, request: RerunRequest, key: Option<String>) -> Result<RerunResult, QueueError> {
        let refused = |error: RerunError| QueueError::Refused(error.into());
        let mut chosen = None;
        if request.copy || request.items.is_some() {
            let id = request.ids.single().ok_or_else(|| refused(RerunError::SeveralTasks))?;
            let found = self.list(Filter { ids: Some(request.ids.clone()), ..Filter::default() }, 1).await?;
            found.first().ok_or_else(|| QueueError::NotFound { id: id.to_string() })?;
            let spec = self.read(move |connection| Ok(Text::read(connection, id)?.parse()?)).await?;
            chosen = request
                .items
                .as_ref()
                .map(|numbers| rerun::indexes(id, &spec, numbers))
                .transpose()
                .map_err(refused)?;
            if request.copy {
                let batch = Submission::new(vec![rerun::copy(spec, &request, chosen)], key).map_err(Fault::from)?;
                return Ok(RerunResult { ids: self.submit(batch).await?, refused: Vec::new() });
            }
        }
        let ids = request.ids.clone();
        let order = BulkAction::Rerun(Box::new(Rerun::new(request, chosen)));
        let Changed { ids, refused } = self.update(|answer| Update::BulkAction { order, ids, answer }).await?;
        self.shared.submitted.send_replace(());
        Ok(RerunResult { ids, refused })
    }

    /// Deletes tasks that have ended. They are no longer listed when this returns.
    pub async fn forget(&self, ids: TaskSet) -> Result<(), QueueError> {
        self.update(|answer| Update::BulkAction { order: BulkAction::Forget, ids, answer }).await.map(drop)
    }

    /// Returns true when all of them have ended; false if the time limit was reached before.
    pub async fn wait(&self, ids: TaskSet, limit: Duration) -> Result<bool, QueueError> {
        let over = self.ask(|answer| Request::Query(Box::new(move |driver, _| driver.wait_for(ids, answer))));
        tokio::time::timeout(limit, over).await.map_or(Ok(false), |over| over.map(|()| true))
    }

    pub async fn progress(&self, ids: TaskSet) -> Result<Progress, QueueError> {
        // In this order, a task that ends in between counts twice instead of not at all, so all can never seem ended too early.
        let asked = ids.clone();
        let open = self.query(move |queue, _| queue.progress_of(&asked)).await?;
        let over = self.read(move |connection| read::progress(connection, &ids)).await?;
        Ok(Progress {
            tasks: over.tasks + open.tasks,
            items: ItemCounts {
                total: over.items.total + open.items.total,
                running: open.items.running,
                succeeded: over.items.succeeded + open.items.succeeded,
                failed: over.items.failed + open.items.failed,
            },
            ..over
        })
    }

    /// The highest assigned number.
    pub async fn last(&self) -> Result<TaskId, QueueError> {
        let last = self.query(|queue, _| queue.last_task()).await?;
        last.ok_or_else(|| QueueError::NotFound { id: "last".to_owned() })
    }

    pub async fn stats(&self) -> Result<Vec<QueueStats>, QueueError> {
        self.query(Queue::stats).await
    }

    /// The forecast, and the CPUs of all current workers in thousandths.
    pub async fn forecast(&self, queue: Option<String>) -> Result<(Forecast, u64), QueueError> {
        self.query(move |tasks, _| {
            let cpus_milli = tasks.workers().map(|(_, attach)| attach.total.cpu_milli).fold(0, u64::saturating_add);
            (tasks.forecast(queue.as_deref()), cpus_milli)
        })
        .await
    }

    /// The current work for workers like these.
    pub async fn load(&self, workers: Vec<Attach>) -> Result<Load, QueueError> {
        self.query(move |queue, now| queue.load(now, &workers)).await
    }

    pub async fn workers(&self) -> Result<Vec<(WorkerId, Attach)>, QueueError> {
        self.query(|queue, _| queue.workers().map(|(id, attach)| (id, attach.clone())).collect()).await
    }

    /// Stores output of this worker's runs. `by` is the operator on whose behalf it is sent; output of other workers' runs is
    /// discarded.
    pub async fn output_by(
        &self,
        worker: WorkerId,
        by: String,
        mut chunks: Vec<OutputChunk>,
    ) -> Result<(), QueueError> {
        let mut runs: BTreeSet<RunId> = chunks.iter().map(|chunk| chunk.run).collect();
        let held = self.query(move |queue, _| {
            runs.retain(|run| queue.is_at(worker, &by, *run));
            runs
        });
        let held = held.await?;
        chunks.retain(|chunk| held.contains(&chunk.run));
        let outputs = Arc::clone(&self.shared.outputs);
        self.blocking(move || outputs.append(&chunks)).await
    }

    /// Returns the schedule with its next time.
    pub async fn put_schedule(&self, entry: ScheduleEntry) -> Result<ScheduleEntry, QueueError> {
        self.update(|answer| Update::Schedule { entry: Box::new(entry), answer }).await
    }

    /// Tasks that it has started are kept. `None` if it did not exist.
    pub async fn remove_schedule(&self, name: String) -> Result<Option<ScheduleEntry>, QueueError> {
        self.update(|answer| Update::Unschedule { name, answer }).await
    }

    /// Replaces the schedules of all cluster files. None of them is started before the first call, since its cluster may be gone.
    pub async fn set_cluster_schedules(&self, entries: Vec<ScheduleEntry>) -> Result<(), QueueError> {
        self.update(|answer| Update::ClusterSchedules { entries, answer }).await
    }

    pub async fn schedules(&self) -> Result<Vec<ScheduleEntry>, QueueError> {
        self.read(schedules::read).await
    }

    /// Newest first.
    pub async fn list(&self, mut filter: Filter, limit: usize) -> Result<Vec<TaskView>, QueueError> {
        let wanted = filter.state;
        if wanted == Some(TaskState::Running) {
            let running: Vec<TaskId> = self.query(|queue, _| queue.running().into_iter().collect()).await?;
            let asked = filter.ids.take();
            filter.ids =
                Some(running.into_iter().filter(|id| asked.as_ref().is_none_or(|ids| ids.contains(*id))).collect());
        }
        if filter.ids.as_ref().is_some_and(TaskSet::is_empty) {
            return Ok(Vec::new());
        }
        let mut found = Vec::new();
        loop {
            let page = filter.clone();
            let mut views = self.read(move |connection| read::list(connection, &page, limit)).await?;
            let is_last = views.len() < limit;
            filter.before = views.last().map(|view| view.id);
            self.add_live(&mut views).await?;
            // The file does not distinguish waiting tasks from running ones.
            found.extend(views.into_iter().filter(|view| wanted.is_none_or(|state| view.state == state)));
            if is_last || found.len() >= limit {
                found.truncate(limit);
                return Ok(found);
            }
        }
    }

    /// The last runs of the items that have failed, starting with item `from`.
    pub async fn failed_runs(&self, task: TaskId, from: u64, limit: usize) -> Result<Vec<RunView>, QueueError> {
        self.read(move |connection| read::failed_runs(connection, task, from, limit)).await
    }

    async fn add_live(&self, views: &mut [TaskView]) -> Result<(), QueueError> {
        let ids: Vec<TaskId> = views.iter().filter(|view| !view.state.is_final()).map(|view| view.id).collect();
        if ids.is_empty() {
            return Ok(());
        }
        let look = move |queue: &Queue, now| ids.into_iter().map(|id| live(queue, now, id)).collect::<Vec<_>>();
        let lives = self.query(look).await?;
        for (view, live) in views.iter_mut().filter(|view| !view.state.is_final()).zip(lives) {
            read::add_live(view, live);
        }
        Ok(())
    }

    /// Started items, beginning with `from`.
    pub async fn runs(&self, task: TaskId, from: u64, limit: usize) -> Result<Vec<RunView>, QueueError> {
        self.read(move |connection| read::runs(connection, task, from, limit)).await
    }

    /// Up to twenty attempts of an item before its last run, starting with the attempt `from`.
    pub async fn earlier_runs(&self, task: TaskId, item: u64, from: u32) -> Result<Vec<RunView>, QueueError> {
        self.read(move |connection| read::earlier_runs(connection, task, item, from)).await
    }

    pub async fn items(&self, task: TaskId, filter: ItemFilter) -> Result<ItemPage, QueueError> {
        self.read(move |connection| items::page(connection, task, filter)).await
    }

    /// Uploaded output of a run that exceeds its result; `None` if there is none.
    pub async fn read_output(
        &self,
        run: RunId,
        stream: Stream,
        from: u64,
        limit: u64,
    ) -> Result<Option<Vec<u8>>, QueueError> {
        let outputs = Arc::clone(&self.shared.outputs);
        self.blocking(move || outputs.read(run, stream, from, limit)).await
    }

    /// Changes whenever output was uploaded, and when runs started or ended.
    pub fn arrivals(&self) -> watch::Receiver<u64> {
        self.shared.outputs.arrivals()
    }

    /// The key for generating the task names that other programs use.
    pub(crate) fn secret(&self) -> &[u8] {
        &self.shared.secret
    }

    /// Updates the data that `metrics` exposes.
    pub async fn count(&self) -> Result<(), QueueError> {
        let figures = self.query(Figures::of).await?;
        *self.shared.figures.lock() = figures;
        Ok(())
    }

    pub fn metrics(&self) -> QueueMetrics {
        QueueMetrics(Arc::clone(&self.shared.figures))
    }

    pub(crate) async fn update<T>(&self, update: impl FnOnce(Answer<T>) -> Update) -> Result<T, QueueError> {
        self.ask(|answer| Request::Update(update(answer))).await
    }

    async fn query<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Queue, Now) -> T + Send + 'static,
    ) -> Result<T, QueueError> {
        let query = |answer| -> Query {
            Box::new(move |driver, now| {
                let found = look(&driver.queue, now);
                driver.reply(answer, Ok(found));
            })
        };
        self.ask(|answer| Request::Query(query(answer))).await
    }

    /// Once the request is in the queue, it is processed even if the caller is dropped.
    async fn ask<T>(&self, request: impl FnOnce(Answer<T>) -> Request) -> Result<T, QueueError> {
        let closed = || QueueError::Unavailable("the queue is being closed".into());
        let (answer, result) = oneshot::channel();
        let requests = self.shared.requests.as_ref().ok_or_else(closed)?;
        requests.send(request(answer)).await.map_err(|_| closed())?;
        result.await.map_err(|_| closed())?
    }

    async fn read<T, F>(&self, look: F) -> Result<T, QueueError>
    where
        T: Send + 'static,
        F: FnOnce(&Connection) -> Result<T, Fault> + Send + 'static,
    {
        let reader = Arc::clone(&self.shared.reader);
        self.blocking(move || look(&reader.lock())).await
    }

    pub(crate) async fn blocking<T, F>(&self, work: F) -> Result<T, QueueError>
    where
        T: Send + 'static,
        F: FnOnce() -> Result<T, Fault> + Send + 'static,
    {
        let done = tokio::task::spawn_blocking(work).await;
        Ok(done.map_err(|error| QueueError::Unavailable(error.into()))??)
    }
}

impl Drop for Shared {
    /// Waits until all requests are processed, so that the file is complete when it is opened again.
    fn drop(&mut self) {
        self.requests = None;
        if let Some(thread) = self.thread.take() {
            // A panic there was already printed, and every caller got an error.
            drop(thread.join());
        }
    }
}
