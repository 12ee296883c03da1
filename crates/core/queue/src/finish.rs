//! Decides what happens to an item after one of its runs has ended.

use std::sync::Arc;
use std::time::Duration;

use muster_task::{Ended, Failure, Outcome, RetryRule, RunId, TaskId, TaskState, WorkerId};

use crate::journal::{Change, Now};
use crate::queue::Queue;
use crate::task::{FailedTries, Paused};

/// How many workers a task may lose if no retry rule applies: the task may be what breaks them.
const LOST_MAX: u32 = 3;
/// The weight of the newest run in the moving average of a class's durations.
const MEAN_PART: f64 = 0.05;

#[derive(Clone, Copy)]
enum Verdict {
    Succeeded,
    Failed,
    /// Neither a failure nor a result: the task was cancelled.
    Dropped,
    Again {
        pause_ms: u64,
    },
}

impl Queue {
    pub(crate) fn settle(&mut self, now: Now, from: WorkerId, ended: Ended) {
        let run = ended.run;
        let item = u32::try_from(run.item).unwrap_or(u32::MAX);
        let Some(task) = self.tasks.get(&run.task) else { return self.late_results += 1 };
        let lease = task.history.as_ref().and_then(|history| history.running.get(&item));
        let lease = lease.filter(|lease| lease.worker == from && lease.tried.attempt == run.attempt);
        let Some(lease) = lease.copied() else { return self.late_results += 1 };
        let (verdict, tried) = self.judge(now, from, &ended, lease.tried);
        let has_begun =
            ended.has_started() && !matches!(ended.outcome, Outcome::NotStarted { .. } | Outcome::NoResources { .. });

        let kept = self.shapes.get_mut(task.shape);
        let shape = Arc::clone(&kept.shape);
        if matches!(ended.outcome, Outcome::Exited { .. }) {
            #[expect(clippy::cast_precision_loss, reason = "a mean")]
            let duration_us = ended.duration_us as f64;
            let part = if kept.mean_us == 0.0 { 1.0 } else { MEAN_PART };
            kept.mean_us += (duration_us - kept.mean_us) * part;
        }
        let worker = self.workers.get_mut(&from).expect("a lease has a worker");
        worker.runs.remove(&run);
        worker.held.subtract(&shape.needs);
        if let Some(limit) = &shape.limit {
            self.limits.end(limit, now.steady_ms);
        }

        if let Some(array) = self.tasks.get_mut(&run.task).filter(|task| task.total > 1) {
            array.history_mut().note_outcome(now, from, &ended.outcome, &lease.tried);
        }

        let total = self.total(&shape.queue);
        match verdict {
            Verdict::Succeeded => total.succeeded += 1,
            Verdict::Failed => total.failed += 1,
            Verdict::Again { .. } => total.retried += 1,
            Verdict::Dropped => {}
        }
        total.durations.observe(Duration::from_micros(ended.duration_us));
        let due_steady_ms = match verdict {
            Verdict::Again { pause_ms } if pause_ms > 0 => Some(now.steady_ms.saturating_add(pause_ms)),
            _ => None,
        };
        if let Some(due_ms) = due_steady_ms {
            self.timers.pause(due_ms, run.task, item);
        }
        self.changes.push(match verdict {
            Verdict::Again { pause_ms } => {
                let due_ms = now.wall_ms.saturating_add(i64::try_from(pause_ms).unwrap_or(i64::MAX));
                Change::Again { ended, failures: tried.failures, due_ms }
            }
            _ => Change::Ended { ended },
        });
        self.with(run.task, |task| {
            let history = task.history_mut();
            history.running.remove(&item);
            history.has_begun |= has_begun;
            match (verdict, due_steady_ms) {
                (Verdict::Succeeded, _) => history.succeeded += 1,
                (Verdict::Failed, _) => history.failed += 1,
                (Verdict::Dropped, _) => {}
                (Verdict::Again { .. }, None) => drop(history.again.insert(item, tried)),
                (Verdict::Again { .. }, Some(due_steady_ms)) => {
                    history.paused.insert(item, Paused { tried, due_steady_ms });
                }
            }
        });
        if matches!(verdict, Verdict::Failed) {
            self.stop_after_too_many_failures(run.task);
        }
        if !has_begun {
            self.expire_if_late(now, run.task);
        }
    }

    /// Counts an item as failed that had succeeded, because its result was destroyed.
    pub fn revoke_success(&mut self, id: TaskId) {
        self.with(id, |task| {
            let history = task.history_mut();
            history.succeeded -= 1;
            history.failed += 1;
        });
        self.conclude();
    }

    /// Returns what happens to the item, and its tries including this run.
    fn judge(&self, now: Now, from: WorkerId, ended: &Ended, mut tried: FailedTries) -> (Verdict, FailedTries) {
        let task = &self.tasks[&ended.run.task];
        let rules = &self.shapes.get(task.shape).shape.retry;
        let ending = task.history.as_ref().and_then(|history| history.ending.as_ref()).map(|(state, _)| *state);
        // An item that is back on a worker on which it has failed has already waited for the others.
        let may_move = tried.failed_on.contains(&None) && !tried.failed_on.contains(&Some(from)) && ending.is_none();
        tried.returned += u32::from(!ended.has_started());
        if ended.outcome.may_be_due_to_worker() {
            tried.failed_on.rotate_right(1);
            tried.failed_on[0] = Some(from);
        }

        // A program that has not started has done nothing, so it tries other workers without using up its retries.
        let is_unstarted = ended.outcome.failure() == Some(Failure::Start);
        let moves = is_unstarted && may_move && !forbids_repetition(rules) && self.has_other_worker(now, task, &tried);
        // A trial tests the worker, so its failure does not count for the item.
        let was_trial = ending.is_none() && ended.outcome.may_be_due_to_worker() && self.is_on_trial(from, task);
        if moves || was_trial {
            tried.avoids_until_ms = now.steady_ms.saturating_add(self.settings.patience_ms.unsigned_abs());
            return (Verdict::Again { pause_ms: 0 }, tried);
        }

        tried.failures += u32::from(ended.outcome.failure().is_some());
        let verdict = decide_retry(&ended.outcome, ending, rules, tried.failures, ended.run);
        if let Verdict::Again { pause_ms } = verdict
            && ended.outcome.may_be_due_to_worker()
        {
            let wait_ms = pause_ms.saturating_add(self.settings.patience_ms.unsigned_abs());
            tried.avoids_until_ms = now.steady_ms.saturating_add(wait_ms);
        }
        (verdict, tried)
    }

    fn stop_after_too_many_failures(&mut self, id: TaskId) {
        let task = &self.tasks[&id];
        let Some(history) = task.history.as_ref().filter(|_| task.waiting() > 0) else { return };
        if let Some(most) = history.failures_max.filter(|most| history.failed >= most.get()) {
            let reason = format!("it has reached its limit of failed items, {most}; `rerun --max-failures` raises it");
            self.end(id, TaskState::Failed, &reason.into());
        }
    }
}

/// Whether the rules say that a run which may have begun must not be repeated.
pub(crate) fn forbids_repetition(rules: &[RetryRule]) -> bool {
    let rule_for = |failure| rules.iter().find(|rule| rule.on.covers(failure));
    [Failure::Start, Failure::Lost].into_iter().filter_map(rule_for).any(|rule| rule.times == 0)
}

fn decide_retry(
    outcome: &Outcome,
    ending: Option<TaskState>,
    rules: &[RetryRule],
    failures: u32,
    run: RunId,
) -> Verdict {
    let Some(failure) = outcome.failure() else {
        return match (outcome.is_success(), ending) {
            (true, _) => Verdict::Succeeded,
            (false, Some(_)) => Verdict::Dropped,
            (false, None) => Verdict::Again { pause_ms: 0 },
        };
    };
    match ending {
        // A run that was told to stop may fail because of that.
        Some(TaskState::Cancelled) => Verdict::Dropped,
        Some(_) => Verdict::Failed,
        None => match pause_ms(rules, failure, failures, run) {
            Some(pause_ms) => Verdict::Again { pause_ms },
            None => Verdict::Failed,
        },
    }
}

/// `None` if there is no further attempt.
fn pause_ms(rules: &[RetryRule], failure: Failure, failures: u32, run: RunId) -> Option<u64> {
    let Some(rule) = rules.iter().find(|rule| rule.on.covers(failure)) else {
        return (failure == Failure::Lost && failures <= LOST_MAX).then_some(0);
    };
    let pause_ms = rule.pause_after(failures)?;
    // Up to a quarter less, so that runs that failed together are not retried together.
    Some(pause_ms - (pause_ms / 4).saturating_mul(spread(run)) / 1024)
}

/// Returns 0 to 1023, different for each run.
fn spread(run: RunId) -> u64 {
    let mixed =
        (run.task.0 ^ run.item.rotate_left(32) ^ (u64::from(run.attempt) << 20)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed >> 54
}
