//! Observes things that may never answer, such as a disk, without blocking the agent.

use std::sync::mpsc;
use std::time::Duration;

use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, timeout_at};

type Job = Box<dyn FnOnce() + Send>;

/// A repeated observation with one thread of its own. The runtime's few threads for blocking work stay free, and an
/// observation that hangs is not started again.
pub(crate) struct Probe<T> {
    jobs: Option<mpsc::SyncSender<Job>>,
    pending: Option<Pending<T>>,
    /// With the time at which its observation began.
    last: Option<(Instant, T)>,
}

struct Pending<T> {
    since: Instant,
    patience: Duration,
    result: oneshot::Receiver<Option<T>>,
}

impl<T> Default for Probe<T> {
    fn default() -> Self {
        Self { jobs: None, pending: None, last: None }
    }
}

impl<T: Send + 'static> Probe<T> {
    /// Does nothing while an earlier observation runs. If `work` returns `None`, the last result stays.
    pub(crate) fn start(&mut self, patience: Duration, work: impl FnOnce() -> Option<T> + Send + 'static) {
        self.collect();
        if self.pending.is_some() {
            return;
        }
        let (sender, result) = oneshot::channel();
        let job: Job = Box::new(move || drop(sender.send(work())));
        self.jobs = self.jobs.take().or_else(start_thread).filter(|jobs| jobs.try_send(job).is_ok());
        self.pending = Some(Pending { since: Instant::now(), patience, result });
    }

    /// Waits until the observation has ended, or has run for longer than its patience. Cancelling loses nothing.
    pub(crate) async fn wait(&mut self) {
        let Some(pending) = &mut self.pending else { return };
        if let Ok(result) = timeout_at(pending.since + pending.patience, &mut pending.result).await {
            self.finish(result.ok().flatten());
        }
    }

    /// Takes the result of an observation that has ended since the last wait.
    pub(crate) fn collect(&mut self) {
        match self.pending.as_mut().map(|pending| pending.result.try_recv()) {
            None | Some(Err(TryRecvError::Empty)) => {}
            Some(result) => self.finish(result.ok().flatten()),
        }
    }

    pub(crate) fn last(&self) -> Option<&T> {
        self.last.as_ref().map(|(_, value)| value)
    }

    /// Also true without a result.
    pub(crate) fn is_older_than(&self, age: Duration) -> bool {
        self.last.as_ref().is_none_or(|(at, _)| at.elapsed() >= age)
    }

    /// For how long the current observation has run.
    pub(crate) fn pending_for(&self) -> Option<Duration> {
        self.pending.as_ref().map(|pending| pending.since.elapsed())
    }

    fn finish(&mut self, result: Option<T>) {
        if let Some((pending, value)) = self.pending.take().zip(result) {
            self.last = Some((pending.since, value));
        }
    }
}

/// The thread ends when the sender is dropped.
fn start_thread() -> Option<mpsc::SyncSender<Job>> {
    let (sender, jobs) = mpsc::sync_channel::<Job>(1);
    let started = std::thread::Builder::new().name("probe".to_owned()).spawn(move || {
        for job in jobs {
            job();
        }
    });
    started.inspect_err(|error| tracing::warn!(%error, "cannot start a thread to observe the machine")).ok()?;
    Some(sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_observation_that_hangs_is_neither_awaited_nor_repeated() {
        let mut probe = Probe::default();
        let (answer, answers) = mpsc::sync_channel(1);
        probe.start(Duration::ZERO, move || answers.recv().ok());
        probe.start(Duration::from_hours(1), || Some("second"));
        probe.wait().await;
        assert_eq!(probe.last(), None);

        answer.send("first").unwrap();
        while probe.pending_for().is_some() {
            probe.collect();
        }
        probe.start(Duration::from_hours(1), || None);
        probe.wait().await;
        assert_eq!(probe.last(), Some(&"first"));
    }
}
