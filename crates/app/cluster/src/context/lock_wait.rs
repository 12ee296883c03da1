//! Lets a command wait for the lease of its cluster.
//!
//! The holder may change whatever the command has read so far, such as the applied file. So the command fails when the
//! lease is free, and its caller starts it anew.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::interrupt::Interrupt;
use muster_app::report::Reporter;
use muster_engine::{Engine, EngineError};
use muster_stdx::Backoff;
use muster_types::ClusterName;
use parking_lot::Mutex;
use tokio::time::Instant;

pub struct LockWait {
    begun: Instant,
    limit: Duration,
    is_free: AtomicBool,
    /// Lasts until the next attempt has the lease, so that no Ctrl-C is lost in between.
    interrupt: Mutex<Option<Interrupt>>,
}

impl LockWait {
    pub fn new(limit: Duration) -> Arc<Self> {
        Arc::new(Self { begun: Instant::now(), limit, is_free: AtomicBool::new(false), interrupt: Mutex::new(None) })
    }

    /// Whether the command has failed only because it had to wait. Resets the answer.
    pub fn take_restart(&self) -> bool {
        self.is_free.swap(false, Ordering::Relaxed)
    }

    /// Waits while `locked` holds, and returns the failure with which this attempt ends.
    pub(crate) async fn wait(
        &self,
        locked: Failure,
        engine: &Engine,
        cluster: &ClusterName,
        reporter: &dyn Reporter,
    ) -> Result<Failure, Failure> {
        let interrupt = reporter.interrupt("No longer waiting for the lock.".to_owned())?;
        let token = self.interrupt.lock().get_or_insert(interrupt).token.clone();
        let remaining = self.limit.saturating_sub(self.begun.elapsed());
        let shown = muster_app::units::duration(remaining.as_millis());
        reporter.notice(&format!("Waiting up to {shown} for the lock: {}", locked.message()));

        // The holder may be on another machine, so there is no event for its end.
        let mut backoff = Backoff::from_millis(100, 1000).with_jitter().within(remaining).cancelled_by(&token);
        while backoff.wait().await {
            match engine.lease(cluster).await {
                Err(EngineError::Locked { .. }) => {}
                result => {
                    result?;
                    engine.release().await?;
                    self.is_free.store(true, Ordering::Relaxed);
                    return Ok(locked);
                }
            }
        }
        self.finish().map(|()| locked)
    }

    /// Fails if the user has interrupted the wait.
    pub(crate) fn finish(&self) -> Result<(), Failure> {
        if self.interrupt.lock().take().is_none_or(|interrupt| interrupt.status().is_none()) {
            return Ok(());
        }
        let message = "interrupted while waiting for the lock";
        Err(Failure::new(message, "run the command again", ExitStatus::INTERRUPTED).because(ErrorCode::Interrupted))
    }
}
