//! The list of runs that the worker's threads share with its session with the task queue.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_executor::{Assignment, Halt, StopSignal};
use muster_task::{Ended, Outcome, Reply, Resources, RunId, TaskId, TaskSpec};
use muster_types::Timestamp;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::prefetch::Prefetch;
use crate::shortage::Shortage;

/// Runs that last longer than this are reported as running.
const REPORTED_AFTER: Duration = Duration::from_millis(200);
/// Runs that were fetched ahead and have waited this long are returned.
const HELD_TOO_LONG: Duration = Duration::from_secs(1);

pub(crate) struct RunQueue {
    state: Mutex<State>,
    /// Wakes slots: there may be something to run.
    work: Condvar,
    /// Wakes the session: something has ended.
    pub(crate) news: Notify,
}

struct State {
    total: Resources,
    free: Resources,
    free_gpus: BTreeSet<u32>,
    /// In the order in which they are to start.
    waiting: VecDeque<Assignment>,
    running: BTreeMap<RunId, Running>,
    /// Not yet reported to the task queue.
    ended: Vec<Ended>,
    /// All runs that the task queue assigns to this worker: from its reply until it has received their results.
    held: BTreeSet<RunId>,
    pace: Prefetch,
    shortage: Shortage,
    /// When a run was last started, or the first one arrived in an empty list.
    moved_at: Instant,
    /// Number of slots that wait for work.
    idle: usize,
    /// No run starts once this is cancelled, even before the session has noticed it.
    drain: CancellationToken,
    leaving: Leaving,
    is_closed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Leaving {
    No,
    /// The task queue does not know yet.
    Decided,
    Reported,
}

struct Running {
    stop_signal: StopSignal,
    gpus: Vec<u32>,
    needs: Resources,
    since: Instant,
    is_mentioned: bool,
}

/// What to report to the task queue.
pub(crate) struct Report {
    pub(crate) ended: Vec<Ended>,
    pub(crate) started: Vec<RunId>,
    pub(crate) hold: Resources,
}

/// How soon the task queue should receive a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    Nothing,
    /// Something has ended, but there are more runs to start meanwhile.
    Soon,
    Now,
}

pub(crate) fn nothing() -> Resources {
    Resources { cpu_milli: 0, ..Resources::default() }
}

impl RunQueue {
    pub(crate) fn new(total: Resources, drain: CancellationToken) -> Self {
        let state = State {
            free: total.clone(),
            free_gpus: (0..total.gpus).collect(),
            total,
            waiting: VecDeque::new(),
            running: BTreeMap::new(),
            ended: Vec::new(),
            held: BTreeSet::new(),
            pace: Prefetch::default(),
            shortage: Shortage::default(),
            moved_at: Instant::now(),
            idle: 0,
            drain,
            leaving: Leaving::No,
            is_closed: false,
        };
        Self { state: Mutex::new(state), work: Condvar::new(), news: Notify::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A panic in a slot is handled by that slot; the others continue.
        self.state.lock()
    }

    /// Waits for the next run and takes it; `None` if there are no more. `ended` is the result of the previous run.
    pub(crate) fn next(&self, stop_signal: &StopSignal, ended: Option<Ended>) -> Option<Assignment> {
        let mut state = self.state();
        if let Some(ended) = ended {
            state.settle(ended);
            if state.waiting.is_empty() || state.ended.len() == 1 {
                self.news.notify_one();
            }
        }
        loop {
            if state.is_closed {
                return None;
            }
            if let Some(assignment) = state.take(stop_signal) {
                if state.can_begin() && state.idle > 0 {
                    self.work.notify_one();
                }
                return Some(assignment);
            }
            state.idle += 1;
            self.work.wait(&mut state);
            state.idle -= 1;
        }
    }

    /// Adds the runs of a reply and stops those it names. Returns true if one more slot could start a run at once.
    pub(crate) fn process_reply(&self, reply: Reply) -> bool {
        let specs: BTreeMap<TaskId, Arc<TaskSpec>> = reply.tasks.into_iter().collect();
        let mut state = self.state();
        if state.waiting.is_empty() {
            state.moved_at = Instant::now();
        }
        for run in reply.runs {
            let Some(spec) = specs.get(&run.id.task) else {
                tracing::error!(run = %run.id, "the reply of the task queue contains a run without its task");
                continue;
            };
            // A restarted task queue repeats everything.
            if state.held.insert(run.id) {
                state.waiting.push_back(Assignment { run, spec: Arc::clone(spec), gpus: Vec::new() });
            }
        }
        for stop in reply.stop {
            tracing::info!(run = %stop.run, reason = stop.reason, "stopping a run");
            state.stop(stop.run);
        }
        if state.drain.is_cancelled() {
            state.give_back();
        }
        if !state.ended.is_empty() {
            self.news.notify_one();
        }
        let can_begin = state.can_begin();
        if can_begin {
            self.work.notify_one();
        }
        can_begin && state.idle == 0
    }

    /// Whether an additional slot would have something to run.
    pub(crate) fn wants_slot(&self) -> bool {
        let state = self.state();
        state.idle == 0 && state.can_begin()
    }

    pub(crate) fn urgency(&self) -> Urgency {
        let state = self.state();
        match (state.ended.is_empty(), state.waiting.is_empty()) {
            _ if state.leaving == Leaving::Decided || state.holds_too_long() => Urgency::Now,
            (true, _) => Urgency::Nothing,
            (false, false) => Urgency::Soon,
            (false, true) => Urgency::Now,
        }
    }

    /// What to report now. If no reply comes, it has to be reported again (`put_back`).
    pub(crate) fn report(&self) -> Report {
        let mut state = self.state();
        let is_leaving = state.leaving != Leaving::No;
        if is_leaving || state.holds_too_long() {
            state.give_back();
        }
        if is_leaving {
            state.leaving = Leaving::Reported;
        }
        let ended = std::mem::take(&mut state.ended);
        let mut started = Vec::new();
        for (run, running) in &mut state.running {
            if !running.is_mentioned && running.since.elapsed() > REPORTED_AFTER {
                running.is_mentioned = true;
                started.push(*run);
            }
        }
        let hold = match state.shortage.limit(Instant::now()) {
            _ if is_leaving => nothing(),
            Some(enough) => enough.clone(),
            None => state.pace.hold(&state.total),
        };
        Report { ended, started, hold }
    }

    pub(crate) fn answered(&self, reported: &[Ended]) {
        let mut state = self.state();
        for ended in reported {
            state.held.remove(&ended.run);
        }
    }

    /// Keeps results for the next report, after no reply came.
    pub(crate) fn put_back(&self, reported: Vec<Ended>) {
        let mut state = self.state();
        let still_wanted = reported.into_iter().filter(|ended| state.held.contains(&ended.run)).collect::<Vec<_>>();
        state.ended.extend(still_wanted);
    }

    /// Called when the machine lacked the resources to start another run.
    pub(crate) fn lacks_resources(&self) {
        self.state().note_shortage();
    }

    /// Accepts no new runs, and returns those that have not started.
    pub(crate) fn drain(&self) {
        self.state().leaving = Leaving::Decided;
        self.news.notify_one();
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.state().leaving != Leaving::No
    }

    pub(crate) fn running(&self) -> usize {
        self.state().running.len()
    }

    pub(crate) fn longest_running(&self) -> Duration {
        self.state().running.values().map(|running| running.since.elapsed()).max().unwrap_or_default()
    }

    /// Whether nothing is running, waiting or unreported.
    pub(crate) fn is_empty(&self) -> bool {
        let state = self.state();
        state.running.is_empty() && state.waiting.is_empty() && state.ended.is_empty()
    }

    /// Whether the task queue has received all results.
    pub(crate) fn has_reported_all(&self) -> bool {
        self.state().held.is_empty()
    }

    /// Waits until nothing is running any more.
    pub(crate) async fn until_idle(&self) {
        while self.running() > 0 {
            self.news.notified().await;
        }
    }

    /// Kills all runs and drops unreported results: the task queue no longer accepts them, or soon will not.
    pub(crate) fn abandon(&self) {
        let mut state = self.state();
        state.waiting.clear();
        for (run, running) in &state.running {
            running.stop_signal.set(*run, Halt::Now);
        }
        state.ended.clear();
        state.held.clear();
        state.pace.forget();
    }

    /// Makes slots end after their current runs.
    pub(crate) fn close(&self) {
        self.state().is_closed = true;
        self.work.notify_all();
    }
}

impl State {
    /// Runs start strictly in order, so that small runs cannot delay a large one forever.
    fn can_begin(&self) -> bool {
        if self.drain.is_cancelled() {
            return false;
        }
        self.waiting.front().is_some_and(|assignment| {
            let needs = &assignment.spec.needs;
            let fits_limit = |enough: &Resources| {
                let mut wanted = self.used();
                wanted.add(needs);
                wanted.fits(enough)
            };
            needs.fits(&self.free) && self.shortage.limit(Instant::now()).is_none_or(fits_limit)
        })
    }

    fn used(&self) -> Resources {
        let mut used = nothing();
        self.running.values().for_each(|running| used.add(&running.needs));
        used
    }

    fn note_shortage(&mut self) {
        let used = self.used();
        self.shortage.note(Instant::now(), used);
    }

    /// Whether runs that were fetched ahead have waited too long, because the current ones take longer than expected.
    fn holds_too_long(&self) -> bool {
        !self.waiting.is_empty() && self.moved_at.elapsed() > HELD_TOO_LONG
    }

    fn take(&mut self, stop_signal: &StopSignal) -> Option<Assignment> {
        if !self.can_begin() {
            return None;
        }
        let mut assignment = self.waiting.pop_front()?;
        let needs = assignment.spec.needs.clone();
        self.free.subtract(&needs);
        for _ in 0..needs.gpus {
            assignment.gpus.extend(self.free_gpus.pop_first());
        }
        let now = Instant::now();
        self.moved_at = now;
        let gpus = assignment.gpus.clone();
        let running = Running { stop_signal: stop_signal.clone(), gpus, needs, since: now, is_mentioned: false };
        self.running.insert(assignment.run.id, running);
        Some(assignment)
    }

    fn settle(&mut self, mut ended: Ended) {
        let running = self.running.remove(&ended.run).expect("a slot only ends runs that it has started");
        self.free.add(&running.needs);
        self.free_gpus.extend(running.gpus);
        if let Outcome::NoResources { message } = &ended.outcome {
            tracing::warn!(run = %ended.run, message, "returning a task: this machine lacks the resources to start it now");
            self.note_shortage();
            ended.outcome = Outcome::Returned;
        } else {
            self.pace.add(Duration::from_micros(ended.duration_us));
        }
        // Results from before a lost lease are not reported.
        if self.held.contains(&ended.run) {
            self.ended.push(ended);
        }
    }

    fn stop(&mut self, run: RunId) {
        if let Some(running) = self.running.get(&run) {
            running.stop_signal.set(run, Halt::Gently);
        } else if let Some(index) = self.waiting.iter().position(|assignment| assignment.run.id == run) {
            self.waiting.remove(index);
            self.ended.push(not_started(run, Outcome::Stopped));
        }
    }

    fn give_back(&mut self) {
        let runs = self.waiting.drain(..).map(|assignment| not_started(assignment.run.id, Outcome::Returned));
        self.ended.extend(runs);
        self.pace.forget();
    }
}

fn not_started(run: RunId, outcome: Outcome) -> Ended {
    Ended::new(run, outcome, Timestamp::now())
}

#[cfg(test)]
mod tests {
    use muster_executor::{Shared, Slot};
    use muster_task::Run;

    use super::*;

    #[tokio::test]
    async fn what_the_machine_could_not_begin_goes_back_and_fewer_run_at_once() {
        let total = Resources { cpu_milli: 4000, ..Resources::default() };
        let slot = Slot::new(Arc::new(Shared::new(BTreeMap::new(), None).unwrap()), 0).unwrap();
        let (run_queue, stop_signal) = (RunQueue::new(total, CancellationToken::new()), slot.stop_signal());
        let run = |number| RunId { task: TaskId(1), item: number, attempt: 1 };
        let runs = (0..3).map(|number| Run { id: run(number), reply: 1, value: None, returned: 0 }).collect();
        run_queue.process_reply(Reply {
            number: 1,
            tasks: vec![(TaskId(1), Arc::default())],
            runs,
            ..Reply::default()
        });
        assert!(run_queue.next(&stop_signal, None).is_some() && run_queue.next(&stop_signal, None).is_some());
        let message = "cannot prepare a process: Too many open files".to_owned();
        // The third run has to wait now, although there are enough CPUs.
        run_queue.state().settle(not_started(run(1), Outcome::NoResources { message }));
        assert!(!run_queue.state().can_begin());
        let report = run_queue.report();
        assert_eq!(report.ended[0].outcome, Outcome::Returned);
        assert_eq!(report.hold.cpu_milli, 1000);
        // An error in the task itself is reported as it is.
        let message = "there is no program `x`".to_owned();
        run_queue.state().settle(not_started(run(0), Outcome::NotStarted { message }));
        assert!(matches!(run_queue.report().ended[0].outcome, Outcome::NotStarted { .. }));
    }

    #[test]
    fn no_run_starts_after_the_order_to_drain_even_before_the_session_notices_it() {
        let drain = CancellationToken::new();
        let run_queue = RunQueue::new(Resources { cpu_milli: 4000, ..Resources::default() }, drain.clone());
        let reply = |item| Reply {
            tasks: vec![(TaskId(1), Arc::default())],
            runs: vec![Run { id: RunId { task: TaskId(1), item, attempt: 1 }, reply: 1, value: None, returned: 0 }],
            ..Reply::default()
        };
        assert!(run_queue.process_reply(reply(0)));
        drain.cancel();
        assert!(!run_queue.wants_slot());
        assert!(!run_queue.process_reply(reply(1)));
        let outcomes: Vec<_> = run_queue.report().ended.into_iter().map(|ended| ended.outcome).collect();
        assert_eq!(outcomes, [Outcome::Returned, Outcome::Returned]);
    }
}
