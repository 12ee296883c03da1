//! Tests workers with real programs and a fake task queue in memory that can fail on demand.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_queue_port::{QueueError, WorkSource};
use muster_task::{
    Attach, Attached, Ended, Exchange, Outcome, OutputChunk, Reply, Resources, Run, RunId, Stop, TaskId, TaskSpec,
    WorkerId,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{Config, Notice, Stops, Worker, WorkerError};

const LEASE: Duration = Duration::from_secs(8);

#[derive(Default)]
struct Fake {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    tasks: BTreeMap<TaskId, Arc<TaskSpec>>,
    waiting: VecDeque<TaskId>,
    /// With the number of the first reply that contained the run.
    unseen: Vec<(u64, RunId)>,
    held: Vec<RunId>,
    stops: Vec<Stop>,
    number: u64,
    turn: u64,
    ended: Vec<Ended>,
    chunks: Vec<OutputChunk>,
    workers: u64,
    exchanges: u64,
    is_away: bool,
}

impl Fake {
    fn submit(&self, command: &[&str]) -> TaskId {
        let command = command.iter().map(|word| (*word).to_owned()).collect();
        self.submit_spec(TaskSpec { command, ..TaskSpec::default() })
    }

    fn submit_spec(&self, spec: TaskSpec) -> TaskId {
        let mut state = self.state.lock();
        let id = TaskId(state.tasks.len() as u64 + 1);
        state.tasks.insert(id, Arc::new(spec));
        state.waiting.push_back(id);
        drop(state);
        self.changed.notify_waiters();
        id
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.changed.notify_waiters();
    }

    async fn until<T>(&self, mut ask: impl FnMut(&State) -> Option<T>) -> T {
        let asked = async {
            loop {
                let changed = self.changed.notified();
                let answer = ask(&self.state.lock());
                match answer {
                    Some(answer) => return answer,
                    None => changed.await,
                }
            }
        };
        tokio::time::timeout(Duration::from_mins(1), asked).await.expect("it happens within a minute")
    }

    async fn ended(&self, task: TaskId) -> Ended {
        self.until(|state| state.ended.iter().find(|ended| ended.run.task == task).cloned()).await
    }
}

#[async_trait]
impl WorkSource for Fake {
    async fn attach(&self, _: &Attach) -> Result<Attached, QueueError> {
        let mut state = self.state.lock();
        if state.is_away {
            return Err(QueueError::Unavailable("it is away".into()));
        }
        state.workers += 1;
        (state.number, state.turn) = (0, 0);
        state.unseen.clear();
        let lost = std::mem::take(&mut state.held);
        state.waiting.extend(lost.iter().map(|run| run.task));
        let worker = WorkerId(state.workers);
        drop(state);
        self.changed.notify_waiters();
        Ok(Attached { worker, lease_ms: u64::try_from(LEASE.as_millis()).unwrap() })
    }

    async fn exchange(&self, worker: WorkerId, request: &Exchange) -> Result<Reply, QueueError> {
        {
            let mut state = self.state.lock();
            if state.is_away {
                return Err(QueueError::Unavailable("it is away".into()));
            }
            assert_eq!(worker.0, state.workers);
            assert!(request.ended.is_empty() || request.wait_ms == 0, "results must be acknowledged at once");
            state.exchanges += 1;
            state.turn = state.turn.max(request.turn);
            state.unseen.retain(|(number, _)| *number > request.seen);
            for ended in &request.ended {
                let at = state
                    .held
                    .iter()
                    .position(|run| *run == ended.run)
                    .expect("only runs that the worker holds are reported");
                state.held.remove(at);
                state.unseen.retain(|(_, run)| *run != ended.run);
                state.ended.push(ended.clone());
            }
        }
        self.changed.notify_waiters();
        let until = tokio::time::Instant::now() + Duration::from_millis(request.wait_ms);
        loop {
            let changed = self.changed.notified();
            if let Some(reply) = self.state.lock().answer(request) {
                return Ok(reply);
            }
            if tokio::time::timeout_at(until, changed).await.is_err() {
                let number = self.state.lock().number;
                return Ok(Reply { number, ..Reply::default() });
            }
        }
    }

    async fn output(&self, _: WorkerId, chunks: &[OutputChunk]) -> Result<(), QueueError> {
        self.change(|state| state.chunks.extend_from_slice(chunks));
        Ok(())
    }
}

impl State {
    fn answer(&mut self, request: &Exchange) -> Option<Reply> {
        let is_latest = request.turn == self.turn;
        let places = usize::try_from(request.hold.cpu_milli / 1000).unwrap();
        while is_latest
            && self.held.len() < places
            && let Some(task) = self.waiting.pop_front()
        {
            let attempt = u32::try_from(self.workers).unwrap();
            let run = RunId { task, item: 0, attempt };
            self.held.push(run);
            self.unseen.push((self.number + 1, run));
        }
        if self.unseen.is_empty() && self.stops.is_empty() && is_latest && !self.is_away {
            return None;
        }
        self.number += 1;
        let runs: Vec<Run> =
            self.unseen.iter().map(|(reply, run)| Run { id: *run, reply: *reply, value: None, returned: 0 }).collect();
        let tasks = runs.iter().map(|run| (run.id.task, Arc::clone(&self.tasks[&run.id.task]))).collect();
        Some(Reply { number: self.number, tasks, runs, stop: std::mem::take(&mut self.stops) })
    }
}

struct Running {
    fake: Arc<Fake>,
    notices: Arc<Mutex<Vec<Notice>>>,
    stops: Stops,
    work: tokio::task::JoinHandle<Result<(), WorkerError>>,
}

#[expect(clippy::disallowed_methods, reason = "the test waits for it")]
fn start(cpus: u64) -> Running {
    let (fake, notices, stops) = (Arc::new(Fake::default()), Arc::new(Mutex::new(Vec::new())), Stops::default());
    let reported = Arc::clone(&notices);
    let total = Resources { cpu_milli: cpus * 1000, ..Resources::default() };
    let config = Config {
        hello: Attach { name: "here".to_owned(), total, ..Attach::default() },
        environment: BTreeMap::from([("PATH".to_owned(), "/usr/bin:/bin".to_owned())]),
        containers: None,
        user: None,
        lease: Arc::new(|_| {}),
        tell: Arc::new(move |notice| reported.lock().push(notice)),
    };
    let worker = Worker::new(config, Arc::clone(&fake) as Arc<dyn WorkSource>);
    let work = tokio::spawn(worker.run(stops.clone()));
    Running { fake, notices, stops, work }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_short_tasks_cost_few_exchanges() {
    let (running, began) = (start(2), tokio::time::Instant::now());
    let mut last = running.fake.submit(&["true"]);
    for _ in 1..1000 {
        last = running.fake.submit(&["true"]);
    }
    running.fake.until(|state| (state.ended.len() == 1000).then_some(())).await;
    let ended = running.fake.ended(last).await;
    assert_eq!(ended.outcome, Outcome::Exited { code: 0 });
    let exchanges = running.fake.state.lock().exchanges;
    // Results are also reported every 20 ms, so a busy machine makes more exchanges.
    let by_timer = began.elapsed().as_millis() / 20;
    assert!(u128::from(exchanges) < 450 + 2 * by_timer, "{exchanges}, {by_timer}");
    running.stops.drain.cancel();
    running.work.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_drains_ends_what_runs_and_gives_the_rest_back() {
    let running = start(1);
    let folder = std::env::temp_dir().join(format!("muster-drain-{}", std::process::id()));
    fs_err::create_dir_all(&folder).unwrap();
    let (begun, go) = (folder.join("begun"), folder.join("go"));
    let script = format!("touch {}; until test -e {}; do sleep 0.01; done; echo done", begun.display(), go.display());
    let first = running.fake.submit(&["sh", "-c", &script]);
    running.fake.until(|state| (!state.held.is_empty()).then_some(())).await;
    let until = tokio::time::Instant::now() + Duration::from_mins(1);
    while !begun.exists() {
        assert!(tokio::time::Instant::now() < until, "it does not begin");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    running.stops.drain.cancel();
    let later = running.fake.submit(&["true"]);
    fs_err::write(&go, "").unwrap();
    let ended = running.fake.ended(first).await;
    assert_eq!((ended.outcome, ended.stdout.0.as_slice()), (Outcome::Exited { code: 0 }, &b"done\n"[..]));
    running.work.await.unwrap().unwrap();
    let begun_later = running
        .fake
        .state
        .lock()
        .ended
        .iter()
        .any(|ended| ended.run.task == later && ended.outcome != Outcome::Returned);
    assert!(!begun_later);
    fs_err::remove_dir_all(&folder).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_is_ended_when_the_queue_says_so() {
    let running = start(1);
    let task = running.fake.submit(&["sleep", "1000"]);
    let run = running.fake.until(|state| state.held.first().copied()).await;
    running.fake.change(|state| state.stops.push(Stop { run, reason: "not wanted".to_owned() }));
    assert_eq!(running.fake.ended(task).await.outcome, Outcome::Stopped);
    running.stops.quit.cancel();
    running.work.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_runs_is_killed_before_the_lease_is_over_and_done_again() {
    let running = start(1);
    let task = running.fake.submit(&["sh", "-c", "echo $MUSTER_ATTEMPT; test $MUSTER_ATTEMPT = 2 || exec sleep 1000"]);
    running.fake.until(|state| (!state.held.is_empty()).then_some(())).await;
    running.fake.change(|state| state.is_away = true);
    let lost = || running.notices.lock().contains(&Notice::LeaseLost);
    let begun = tokio::time::Instant::now();
    while !lost() {
        assert!(begun.elapsed() < LEASE, "the lost lease was noticed too late");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    running.fake.change(|state| state.is_away = false);
    let ended = running.fake.ended(task).await;
    assert_eq!((ended.run.attempt, ended.stdout.0.as_slice()), (2, &b"2\n"[..]));
    running.stops.drain.cancel();
    running.work.await.unwrap().unwrap();
}
