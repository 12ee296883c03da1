//! Workers: their resources, the runs that they hold, and their leases.

use std::collections::BTreeSet;

use muster_task::{Attach, Ended, Exchange, Outcome, Resources, RunId, Stop, WorkerId};
use muster_types::Timestamp;

use crate::journal::{Change, Now};
use crate::queue::Queue;

/// How many detached workers are remembered, to explain why tasks wait.
const LEFT_MAX: usize = 100;

pub(crate) struct Worker {
    pub(crate) attach: Attach,
    /// How long it may be silent: the lease when it attached, which is all that it knows, plus a margin.
    silence_max_ms: u64,
    pub(crate) until_ms: u64,
    /// Set if it cannot come back; its lease is about to expire.
    pub(crate) is_gone: bool,
    /// Set if it accepts no more work: it is being drained, or was told to stop.
    pub(crate) is_leaving: bool,
    pub(crate) held: Resources,
    pub(crate) runs: BTreeSet<RunId>,
    /// The number of the last response that contained anything.
    pub(crate) number: u64,
    /// Content that the worker may not have received, with the number of its response.
    pub(crate) unseen_runs: Vec<(u64, RunId)>,
    pub(crate) unseen_stops: Vec<(u64, Stop)>,
}

/// The response to a worker. The caller adds the specifications of the tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Answer {
    pub number: u64,
    /// Runs, each with the number of the response that first included it.
    pub runs: Vec<(u64, RunId)>,
    pub stop: Vec<Stop>,
}

/// The worker's lease has expired, or the worker is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the lease of worker {0} has expired")]
pub struct UnknownWorker(pub WorkerId);

impl Answer {
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty() && self.stop.is_empty()
    }
}

impl Worker {
    pub(crate) fn new(now: Now, attach: Attach, silence_max_ms: u64) -> Self {
        let held = Resources { cpu_milli: 0, ..Resources::default() };
        Self {
            attach,
            silence_max_ms,
            until_ms: now.steady_ms + silence_max_ms,
            is_gone: false,
            is_leaving: false,
            held,
            runs: BTreeSet::new(),
            number: 0,
            unseen_runs: Vec::new(),
            unseen_stops: Vec::new(),
        }
    }

    /// Time since it was last heard.
    pub(crate) fn silent_ms(&self, now: Now) -> u64 {
        (now.steady_ms + self.silence_max_ms).saturating_sub(self.until_ms)
    }

    /// Whether it accepts tasks that fit, now or later.
    pub(crate) fn takes_work(&self) -> bool {
        !self.is_gone && !self.is_leaving && !self.attach.is_outdated()
    }

    pub(crate) fn stop(&mut self, stop: Stop) {
        self.unseen_stops.push((self.number + 1, stop));
    }
}

impl Queue {
    pub fn attach(&mut self, now: Now, attach: Attach) -> WorkerId {
        self.last_worker.0 += 1;
        self.left.retain(|left| left.name != attach.name);
        let worker = Worker::new(now, attach, self.settings.silence_max_ms());
        self.workers.insert(self.last_worker, worker);
        self.last_worker
    }

    pub fn worker_name(&self, id: WorkerId) -> Option<&str> {
        self.workers.get(&id).map(|worker| worker.attach.name.as_str())
    }

    /// Whether this run is held by a worker that the operator `by` attached.
    pub fn is_at(&self, id: WorkerId, by: &str, run: RunId) -> bool {
        self.workers.get(&id).is_some_and(|worker| worker.attach.by == by && worker.runs.contains(&run))
    }

    /// How many earlier runs of a running item never started.
    pub fn returned_before(&self, run: RunId) -> u32 {
        let history = self.tasks.get(&run.task).and_then(|task| task.history.as_ref());
        let lease = history.and_then(|history| history.running.get(&u32::try_from(run.item).ok()?));
        lease.map_or(0, |lease| lease.tried.returned)
    }

    /// Active workers. One that is detaching is included until its runs have ended.
    pub fn workers(&self) -> impl Iterator<Item = (WorkerId, &Attach)> {
        let works = |worker: &Worker| worker.takes_work() || !worker.is_gone && !worker.runs.is_empty();
        self.workers.iter().filter(move |(_, worker)| works(worker)).map(|(id, worker)| (*id, &worker.attach))
    }

    /// The highest number of a response.
    pub fn last_answer(&self) -> u64 {
        self.workers.values().map(|worker| worker.number).max().unwrap_or(0)
    }

    /// Renews the lease of a worker whose results cannot be accepted now.
    pub fn renew(&mut self, now: Now, id: WorkerId, by: &str) -> Result<(), UnknownWorker> {
        let worker = self.workers.get_mut(&id).filter(|worker| !worker.is_gone && worker.until_ms > now.steady_ms);
        let worker = worker.filter(|worker| worker.attach.by == by).ok_or(UnknownWorker(id))?;
        worker.until_ms = now.steady_ms + worker.silence_max_ms;
        Ok(())
    }

    /// Processes results and renews the lease; `answer` then returns new runs.
    pub fn process_exchange(&mut self, now: Now, id: WorkerId, request: &mut Exchange) -> Result<(), UnknownWorker> {
        self.renew(now, id, &request.by)?;
        let worker = self.workers.get_mut(&id).expect("its lease was renewed");
        worker.unseen_runs.retain(|(number, _)| *number > request.seen);
        worker.unseen_stops.retain(|(number, _)| *number > request.seen);
        for run in &request.started {
            self.mark_begun(id, *run);
        }
        for ended in request.ended.drain(..) {
            self.settle(now, id, ended);
        }
        self.conclude();
        Ok(())
    }

    /// Returns new runs for a worker that wants to hold this much in total. Unacknowledged content is repeated.
    pub fn answer(&mut self, now: Now, id: WorkerId, hold: &Resources) -> Result<Answer, UnknownWorker> {
        let worker = self.workers.get(&id).filter(|worker| !worker.is_gone && worker.until_ms > now.steady_ms);
        // A worker from before an upgrade finishes its runs. Then it must attach again, and learns why it is refused.
        worker.filter(|worker| !worker.attach.is_outdated() || !worker.runs.is_empty()).ok_or(UnknownWorker(id))?;
        let runs = self.assign(now, id, hold);
        let worker = self.workers.get_mut(&id).expect("it was there");
        worker.is_leaving = hold.is_nothing();
        worker.unseen_runs.retain(|(_, run)| worker.runs.contains(run));
        worker.unseen_stops.retain(|(_, stop)| worker.runs.contains(&stop.run));
        let stop: Vec<Stop> = worker.unseen_stops.iter().map(|(_, stop)| stop.clone()).collect();
        if runs.is_empty() && worker.unseen_runs.is_empty() && stop.is_empty() {
            return Ok(Answer { number: worker.number, ..Answer::default() });
        }
        worker.number += 1;
        worker.unseen_runs.extend(runs.into_iter().map(|run| (worker.number, run)));
        Ok(Answer { number: worker.number, runs: worker.unseen_runs.clone(), stop })
    }

    /// Whether there may be something to send to it: a cheap check for waiting requests.
    pub fn may_answer(&self, id: WorkerId) -> bool {
        let has_news =
            |worker: &Worker| worker.is_gone || !worker.unseen_stops.is_empty() || !worker.unseen_runs.is_empty();
        self.shapes.next_head(None).is_some() || self.workers.get(&id).is_none_or(has_news)
    }

    /// Removes a worker whose lease has expired: its processes have ended, and its runs are given to others.
    pub(crate) fn give_up(&mut self, now: Now, id: WorkerId) {
        let Some(worker) = self.workers.get_mut(&id) else { return };
        worker.is_gone = true;
        let at = Timestamp::from_millisecond(now.wall_ms).unwrap_or(Timestamp::UNIX_EPOCH);
        for run in worker.runs.clone() {
            self.settle(now, id, Ended::new(run, Outcome::Lost, at));
        }
        if let Some(worker) = self.workers.remove(&id).filter(|worker| worker.is_leaving) {
            self.left.truncate(LEFT_MAX - 1);
            self.left.push_front(worker.attach);
        }
        self.changes.push(Change::WorkerGone { worker: id });
    }

    fn mark_begun(&mut self, worker: WorkerId, run: RunId) {
        let Ok(item) = u32::try_from(run.item) else { return };
        let history = self.tasks.get_mut(&run.task).and_then(|task| task.history.as_mut());
        let lease = history.and_then(|history| history.running.get_mut(&item));
        if let Some(lease) = lease.filter(|lease| lease.worker == worker && lease.tried.attempt == run.attempt) {
            lease.begun = true;
        }
    }
}
