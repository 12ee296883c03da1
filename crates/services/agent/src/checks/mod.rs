//! Runs health checks on the node: at once, then again with growing pauses until they pass or time out.

pub(crate) mod attempt;
mod last_results;
pub(crate) mod routes;
mod units;

#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use muster_api::{Check, CheckEvent, CheckKind, CheckState, check_text};
use muster_stdx::{Backoff, OnError, Supervisor};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};

use attempt::{Miss, Target};
use last_results::Outcomes;

use last_results::LastHealth;

const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_LONGEST: Duration = Duration::from_secs(1);
/// Minimum time for an attempt, so that each check gets a last attempt even if its time is almost up.
const ATTEMPT_SHORTEST: Duration = Duration::from_secs(1);
/// Attempts at the same time; a node has few processors, and each command is a process.
const ATTEMPTS_MAX: usize = 32;
/// Longer than any single attempt takes.
const TRY_LONGEST: Duration = Duration::from_mins(1);
/// Maximum timeout of a check; longer ones would only overflow the clock.
const TIMEOUT_LONGEST: Duration = Duration::from_hours(24 * 365);
const EVENTS_MAX: usize = 64;
/// Pause between attempts of a check that passes but has to keep passing for a while.
const PAUSE_STABLE: Duration = Duration::from_millis(250);

/// Runs all checks concurrently against the node's own address, and reports each change of the reason why one does not
/// pass.
///
/// The stream ends when all checks have passed or one has finally failed; the others are then cancelled. A check fails
/// with the last reason when it times out, or at once if it can never pass. A check that has to keep passing for a while is
/// repeated until it has done so without interruption; each failure restarts that period. The reason does not repeat the
/// name of the check, which is part of the event. Dropping the receiver stops the checks and their processes.
///
/// `Ping` and `Agent` pass immediately: the owner performs them from outside, and the arrival of this request is half of
/// the proof. The results are kept in `last`.
fn run(
    checks: Vec<Check>,
    target: Target,
    supervisor: &Supervisor,
    last: &Arc<LastHealth>,
) -> mpsc::Receiver<CheckEvent> {
    let (events, receiver) = mpsc::channel(EVENTS_MAX);
    let last = Arc::clone(last);
    supervisor.spawn("checks", OnError::Log, async move {
        let outcomes = Outcomes::new(checks.iter().map(|check| check_text::describe(&check.kind)).collect());
        watch(&checks, &target, &events, &outcomes, &last).await;
        outcomes.keep(&last);
        Ok::<(), Infallible>(())
    });
    receiver
}

async fn watch(
    checks: &[Check],
    target: &Target,
    events: &mpsc::Sender<CheckEvent>,
    outcomes: &Outcomes,
    last: &LastHealth,
) {
    let attempts = Semaphore::new(ATTEMPTS_MAX);
    let working = units::working(checks, &target.resting_units).await;
    let mut running: FuturesUnordered<_> = checks
        .iter()
        .enumerate()
        .map(|(index, check)| {
            let has_just_passed = matches!(&check.kind, CheckKind::Unit { name } if working.contains(&name.as_str()));
            Watched { index, check, target, events, outcomes, last, attempts: &attempts }.until_decided(has_just_passed)
        })
        .collect();
    let decided = async {
        while let Some(passed) = running.next().await {
            if !passed {
                return;
            }
        }
    };
    tokio::select! {
        // In both cases the remaining checks and their processes are dropped.
        () = decided => {}
        () = events.closed() => {}
    }
}

struct Watched<'a> {
    index: usize,
    check: &'a Check,
    target: &'a Target,
    events: &'a mpsc::Sender<CheckEvent>,
    outcomes: &'a Outcomes,
    last: &'a LastHealth,
    attempts: &'a Semaphore,
}

impl Watched<'_> {
    /// Returns true when the check has passed for the required time.
    async fn until_decided(self, mut has_just_passed: bool) -> bool {
        let until = Instant::now() + Duration::from_millis(self.check.timeout_ms).min(TIMEOUT_LONGEST);
        let stable = Duration::from_millis(self.check.stable_ms).min(TIMEOUT_LONGEST);
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_LONGEST).until(until);
        let mut reported = None;
        let mut passes_since: Option<Instant> = None;
        loop {
            let missed = match passes_since {
                // The timeout only applies to failing checks.
                Some(since) => self.attempt(until.max(since + stable + TRY_LONGEST), None).await,
                None if std::mem::take(&mut has_just_passed) => Ok(()),
                None => self.attempt(until, reported.as_deref()).await,
            };
            let left = until.saturating_duration_since(Instant::now());
            let (reason, never) = match missed {
                Ok(()) => {
                    let passes_for = passes_since.get_or_insert_with(Instant::now).elapsed();
                    if passes_for >= stable {
                        self.report(CheckState::Passed, None).await;
                        return true;
                    }
                    self.report_waiting(
                        &mut reported,
                        format!("it passes now, and must keep passing for {}", seconds(stable)),
                    )
                    .await;
                    sleep(stable.saturating_sub(passes_for).min(PAUSE_STABLE)).await;
                    continue;
                }
                Err(Miss::NotYet(reason)) => (reason, false),
                Err(Miss::Never(reason)) => (reason, true),
            };
            passes_since = None;
            if never || left.is_zero() {
                self.report(CheckState::Failed, Some(reason)).await;
                return false;
            }
            self.report_waiting(&mut reported, reason).await;
            backoff.wait().await;
        }
    }

    /// Reports why the check does not pass, if the reason has changed.
    async fn report_waiting(&self, reported: &mut Option<String>, reason: String) {
        if reported.as_ref() != Some(&reason) {
            self.report(CheckState::Waiting, Some(reason.clone())).await;
            *reported = Some(reason);
        }
    }

    /// `reported` is the result of an earlier attempt; it is more helpful than a timeout in the middle of an attempt.
    async fn attempt(&self, until: Instant, reported: Option<&str>) -> Result<(), Miss> {
        // The semaphore is never closed, and every attempt that holds a permit has a time limit.
        let _permit = self.attempts.acquire().await;
        let left = until.saturating_duration_since(Instant::now());
        let longest = attempt::longest(&self.check.kind);
        let limit = left.clamp(ATTEMPT_SHORTEST, longest);
        let reason = match timeout(limit, Box::pin(attempt::attempt(&self.check.kind, self.target))).await {
            Ok(Err(Miss::NotYet(reason))) => reason,
            Ok(result) => return result,
            Err(_) => match reported.filter(|_| limit < longest) {
                Some(reported) => return Err(Miss::NotYet(reported.to_owned())),
                None => format!("no answer within {}", seconds(limit)),
            },
        };
        Err(Miss::NotYet(self.last.explain(reason)))
    }

    /// Ignores a closed channel: `watch` notices it.
    async fn report(&self, state: CheckState, reason: Option<String>) {
        let check = check_text::describe(&self.check.kind);
        let event = CheckEvent { index: self.index, check, state, reason };
        self.outcomes.take(&event);
        self.events.send(event).await.ok();
    }
}

fn seconds(duration: Duration) -> String {
    if duration.subsec_millis() == 0 {
        format!("{} s", duration.as_secs())
    } else {
        format!("{:.1} s", duration.as_secs_f64())
    }
}
