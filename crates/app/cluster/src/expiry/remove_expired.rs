//! Removes expired clusters (`expires` and `idle` in their files), even if no controller runs: a single process for all
//! clusters of a state folder. It starts when a cluster with an expiry is created or examined, and exits when there are
//! none left.
//!
//! A locked file shows that the process runs. The process writes its identity into the file, and is notified by a signal
//! when an expiry has changed. The last one deletes the file, so whoever takes the lock must check that the file still is
//! the one it opened.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Seek as _, Write as _};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::{Engine, EngineError, Exit, ExpiryReason};
use muster_stdx::Backoff;
use muster_store::{ClusterRecord, Expiry};
use muster_sys::{clock, process};
use muster_types::{ClusterName, SignedDuration, Timestamp};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::expiry::stop;
use crate::guards::{Consent, Refusal};
use crate::open::{EngineOptions, Opened, Ready};
use crate::resources::expiry::check::{self, Attempt};
use crate::resources::expiry::pending::{has_terms, terms, wait_for_exit};
use crate::run::{self, Goal, Initiator, Progress, RemovalGoal};
use crate::state::{lease, rollback};
use crate::store::backend;
use crate::store::reaper::{Identity, ensure, holder, lock_file, log_file, take};

/// Maximum interval for checking: timers do not run while the machine is suspended.
const POLL_INTERVAL: Duration = Duration::from_mins(1);
/// Retry interval for a cluster that could not be removed.
const AGAIN_AFTER: Duration = Duration::from_secs(30);
/// How often the credentials for a removal are checked.
const CHECK_EVERY: Duration = Duration::from_mins(15);

/// Takes the lease for `down`. If the process holds it, that is restarted: it may be waiting for machines that only the user can
/// reach, and a removal can be interrupted at any point.
pub async fn take_lease(engine: &Engine, cluster: &ClusterName, context: &Context) -> Result<(), Failure> {
    if let Some(process) = holder(&context.paths)?
        && let Err(EngineError::Locked { lease }) = engine.lease(cluster).await
        && (lease.holder.pid, lease.holder.start_ticks) == (process.pid, process.start_ticks)
    {
        context.reporter.notice("The cluster has expired; this command takes over its removal.");
        // It may have exited just now.
        kill(Pid::from_raw(process.pid.cast_signed()), Signal::SIGTERM).ok();
        wait_for_exit(&process).await;
        let taken = lease::take(engine, cluster, context).await;
        ensure(&context.paths)?;
        return taken;
    }
    lease::take(engine, cluster, context).await
}

/// The same for the process, which outlasts an outage of a shared database.
async fn wait_for_terms(context: &Context) -> Result<Vec<ClusterRecord>, Failure> {
    let mut backoff = Backoff::new(Duration::from_secs(1), AGAIN_AFTER);
    loop {
        match terms(context).await {
            Err(failure) if backend::is_outage(&failure) => {}
            result => return result,
        }
        backoff.wait().await;
    }
}

/// Returns why a cluster has expired; `None` if it has not.
pub async fn due(context: &Context, record: &ClusterRecord) -> Result<Option<String>, Failure> {
    let Some(term) = record.term.filter(|term| next(term, Timestamp::now()).is_zero()) else { return Ok(None) };
    if rollback::is_expiry_unconfirmed(record, context)? {
        return Ok(None);
    }
    if record.removing {
        return Ok(Some("its removal was interrupted".to_owned()));
    }
    let opened = context.open(Some(record.name.as_str())).await?;
    let over = opened.engine("reaper", EngineOptions::default())?.engine.over(&record.name).await?;
    Ok(over.map(|over| describe(over, term)))
}

fn describe(over: ExpiryReason, term: Expiry) -> String {
    match over {
        ExpiryReason::Expired(at) => format!("it expired at {}", at.strftime("%Y-%m-%d %H:%M:%S UTC")),
        ExpiryReason::Idle(since) => {
            let idle = muster_app::units::duration(u128::from(term.idle_ms.unwrap_or_default()));
            format!("it was last used at {}, and its idle limit is {idle}", since.strftime("%Y-%m-%d %H:%M:%S UTC"))
        }
    }
}

/// The time until the next possible expiry.
fn next(term: &Expiry, now: Timestamp) -> Duration {
    let idle = term.idle_ms.and_then(|idle| {
        term.wanted_at.checked_add(SignedDuration::from_millis(i64::try_from(idle).unwrap_or(i64::MAX))).ok()
    });
    let first = [term.ends_at, idle].into_iter().flatten().min();
    first.map_or(Duration::MAX, |first| Duration::try_from(first.duration_since(now)).unwrap_or(Duration::ZERO))
}

/// Runs the process.
pub async fn run(context: &Context) -> Result<ExitStatus, Failure> {
    // Detaches from the terminal, so that Ctrl-C does not reach this process.
    nix::unistd::setsid().ok();
    nix::unistd::chdir("/").map_err(io::Error::from)?;
    let mut woken = signal(SignalKind::user_defined1())?;
    let path = lock_file(&context.paths);
    while has_terms(context).await? {
        let Some(lock) = take(&path)? else { return Ok(ExitStatus::DONE) };
        let pid = std::process::id();
        let version = Some(env!("CARGO_PKG_VERSION").to_owned());
        let identity = Identity { pid, start_ticks: process::start_ticks(pid)?, version };
        lock.set_len(0)?;
        (&*lock).rewind()?;
        (&*lock).write_all(&serde_json::to_vec(&identity).map_err(anyhow::Error::from)?)?;
        let watched = watch(context, &mut woken).await;
        for file in [log_file(&context.paths), path.clone()] {
            // Keep a log file with errors.
            let is_said = file != path && fs_err::metadata(&file).is_ok_and(|found| found.len() > 0);
            if !is_said {
                fs_err::remove_file(file).ok();
            }
        }
        drop(lock);
        watched?;
        // A cluster may have been created since the last check, by a process that found the file locked.
    }
    Ok(ExitStatus::DONE)
}

/// Returns when no cluster with an expiry is left.
async fn watch(context: &Context, woken: &mut tokio::signal::unix::Signal) -> Result<(), Failure> {
    let mut ending = FuturesUnordered::new();
    let mut busy: BTreeSet<ClusterName> = BTreeSet::new();
    let mut patience: BTreeMap<ClusterName, ExpiryState> = BTreeMap::new();
    loop {
        let clusters = wait_for_terms(context).await?;
        // Lets this machine notice later that the database has lost an extension which another one has made.
        if !clusters.is_empty() {
            rollback::check(&*context.store()?, context).await.ok();
        }
        if clusters.is_empty() && ending.is_empty() {
            return Ok(());
        }
        let mut pause = POLL_INTERVAL;
        patience.retain(|name, _| clusters.iter().any(|cluster| cluster.name == *name));
        for record in clusters {
            let Some(term) = record.term.filter(|_| !busy.contains(&record.name)) else { continue };
            let patience = patience.entry(record.name.clone()).or_default();
            let left = patience.left(&term);
            let is_checked = patience.checked.is_some_and(|(of, at)| of == term && at.elapsed() < CHECK_EVERY);
            if left.is_zero() || (!is_checked && check::is_needed(&record, context)) {
                patience.checked = Some((term, Instant::now()));
                busy.insert(record.name.clone());
                ending.push(async move { (Box::pin(handle(context, &record, left.is_zero())).await, record.name) });
            } else {
                pause = pause.min(left);
            }
        }
        tokio::select! {
            // Cancelled removals stay in the list and continue.
            Some((again, name)) = ending.next() => {
                busy.remove(&name);
                patience.entry(name).or_default().not_before = Some(Instant::now() + again);
            }
            // Several signals at the same time count as one.
            _ = woken.recv() => patience.values_mut().for_each(|patience| patience.not_before = None),
            // The timer only triggers another check.
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Additional state of one cluster's expiry.
#[derive(Default)]
struct ExpiryState {
    not_before: Option<Instant>,
    /// For which expiry the credentials were last checked, and when.
    checked: Option<(Expiry, Instant)>,
    /// The expiry and its time on the monotonic clock, so that a jump of the wall clock does not remove a cluster.
    seen: Option<(Expiry, Duration)>,
}

impl ExpiryState {
    fn left(&mut self, term: &Expiry) -> Duration {
        let by_wall = next(term, Timestamp::now());
        let now = clock::since_boot().unwrap_or_default();
        let (_, until) = *match &mut self.seen {
            Some(seen) if seen.0 == *term => seen,
            seen => seen.insert((*term, now.saturating_add(by_wall))),
        };
        let blocked = self.not_before.map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()));
        by_wall.max(until.saturating_sub(now)).max(blocked)
    }
}

/// Removes a cluster that may have expired, or only checks that this would be possible. Returns when to look at it again.
async fn handle(context: &Context, record: &ClusterRecord, may_be_due: bool) -> Duration {
    let (result, pause) = if may_be_due {
        (end(context, record).await, AGAIN_AFTER)
    } else {
        (check::require_removable(record, context).await.map(|_| Attempt::Again(Duration::ZERO)), Duration::ZERO)
    };
    let problem = result.as_ref().err().map(Failure::message);
    let news = match check::store(record, result.as_ref(), context).await {
        Ok(is_new) => problem.filter(|_| is_new && may_be_due),
        Err(failure) => Some(failure.message()),
    };
    if let Some(news) = news {
        tracing::warn!("{}: {news}", record.name);
    }
    match result {
        Ok(Attempt::Again(pause)) => pause,
        Ok(Attempt::Stopped) => POLL_INTERVAL,
        Err(_) => pause,
    }
}

/// Removes or stops a cluster if it has expired.
async fn end(context: &Context, record: &ClusterRecord) -> Result<Attempt, Failure> {
    let Some(reason) = due(context, record).await? else { return Ok(Attempt::Again(idle_pause(record))) };
    // A removal that cannot succeed neither takes the lease nor marks the cluster as being removed.
    let opened = check::require_removable(record, context).await?;
    let command = format!("reaper: {reason}");

    let ended = if must_stay(record, &opened).await? {
        let stopped = Box::pin(stop::stop(record, &opened, &command, context)).await;
        stopped.map(|is_stopped| if is_stopped { Attempt::Stopped } else { Attempt::Again(idle_pause(record)) })
    } else {
        let mut ready = opened.engine(&command, EngineOptions::default())?;
        let removing = async {
            lease::take(&ready.engine, &record.name, context).await?;
            remove(&mut ready, &opened, record, context).await
        };
        let result = Box::pin(removing).await;
        // A lease that cannot be released expires.
        ready.engine.release().await.ok();
        result.map(Attempt::Again)
    };
    match ended {
        Err(failure) if failure.cause() == ErrorCode::Locked => Ok(Attempt::Again(AGAIN_AFTER)),
        ended => ended,
    }
}

/// A removal that has begun is finished.
async fn must_stay(record: &ClusterRecord, opened: &Opened) -> Result<bool, Failure> {
    Ok(!record.removing && stop::is_spared(opened).await?)
}

/// The part of `end` that needs the lease.
async fn remove(
    ready: &mut Ready,
    opened: &Opened,
    record: &ClusterRecord,
    context: &Context,
) -> Result<Duration, Failure> {
    // Another run may have protected a machine before this process got the lease.
    if must_stay(record, opened).await? {
        return Ok(Duration::ZERO);
    }
    let goal = Goal::Remove(RemovalGoal { opened, keeps_files: false, initiator: Initiator::Automation });
    let proposal = run::plan(&ready.engine, goal, context).await?;
    let approved = match run::approve(proposal, &Consent::default()).map_err(|refused| refused.refusal) {
        Err(Refusal::UnconfirmedExpiry) => return Ok(AGAIN_AFTER),
        Err(Refusal::NotExpired) => return Ok(Duration::ZERO),
        verdict => verdict?,
    };
    let outcome = run::execute(ready, approved, Progress::Hidden, CancellationToken::new()).await?.outcome;
    if outcome.exit != Exit::Done {
        return Err(Failure::new(outcome.leftovers.join("; "), check::REMEDY, ExitStatus::FAILED));
    }
    Ok(AGAIN_AFTER)
}

/// Interval for checking whether the nodes of a cluster are idle.
fn idle_pause(record: &ClusterRecord) -> Duration {
    let idle = record.term.and_then(|term| term.idle_ms).map_or(POLL_INTERVAL, Duration::from_millis);
    (idle / 10).clamp(Duration::from_secs(1), POLL_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn term(ends: Option<i64>, idle_ms: Option<u64>) -> Expiry {
        let at = |second| Timestamp::from_second(second).unwrap();
        Expiry { wanted_at: at(100), ends_at: ends.map(at), idle_ms, ..Expiry::default() }
    }

    #[test]
    fn the_earliest_expiry_counts() {
        let now = Timestamp::from_second(110).unwrap();
        assert_eq!(next(&term(Some(160), Some(20_000)), now), Duration::from_secs(10));
        assert_eq!(next(&term(Some(115), Some(20_000)), now), Duration::from_secs(5));
        assert_eq!(next(&term(Some(105), None), now), Duration::ZERO);
        assert_eq!(next(&term(None, None), now), Duration::MAX);
    }

    #[test]
    fn a_jump_of_the_wall_clock_removes_nothing() {
        let hour = SignedDuration::from_hours(1);
        let now = Timestamp::now();
        let term = Expiry { wanted_at: now, ends_at: Some(now + hour), ..Expiry::default() };
        let mut patience = ExpiryState::default();
        assert!(patience.left(&term) > Duration::from_mins(59));
        // Simulates a change of the wall clock: the expiry has passed on that clock only.
        patience.seen = Some((
            Expiry { ends_at: Some(now - hour), ..term },
            clock::since_boot().unwrap() + Duration::from_mins(50),
        ));
        assert!(patience.left(&Expiry { ends_at: Some(now - hour), ..term }) > Duration::from_mins(49));
    }

    #[test]
    fn only_one_process_holds_the_lock_and_its_file_can_be_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lock");
        let lock = take(&path).unwrap().unwrap();
        assert!(take(&path).unwrap().is_none());
        fs_err::remove_file(&path).unwrap();
        // A new process creates another file, which is not locked.
        let second = take(&path).unwrap().unwrap();
        drop(lock);
        assert!(take(&path).unwrap().is_none());
        drop(second);
        assert!(take(&path).unwrap().is_some());
    }
}
