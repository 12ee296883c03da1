//! The threads that run tasks: as many as can run at once, started when first needed.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use muster_executor::{Shared, Slot};
use parking_lot::Mutex;

use crate::output::Outbox;
use crate::run_queue::RunQueue;

/// Limits the threads for runs that use no CPU share.
const SLOTS_MAX: usize = 1024;

pub(crate) struct Slots {
    run_queue: Arc<RunQueue>,
    outbox: Arc<Outbox>,
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Slots {
    pub(crate) fn new(run_queue: Arc<RunQueue>, outbox: Arc<Outbox>, shared: Arc<Shared>) -> Self {
        Self { run_queue, outbox, shared, threads: Mutex::default() }
    }

    /// Starts one more thread, unless the limit is reached.
    pub(crate) fn grow(self: &Arc<Self>) -> io::Result<()> {
        let mut threads = self.threads.lock();
        if threads.len() < SLOTS_MAX {
            let slot = Slot::new(Arc::clone(&self.shared), threads.len())?;
            let own = Arc::clone(self);
            let thread = std::thread::Builder::new().name(format!("slot-{}", threads.len()));
            threads.push(thread.spawn(move || own.work(slot))?);
        }
        Ok(())
    }

    fn work(self: &Arc<Self>, mut slot: Slot) {
        let stop_signal = slot.stop_signal();
        let mut ended = None;
        while let Some(assignment) = self.run_queue.next(&stop_signal, ended.take()) {
            if self.run_queue.wants_slot()
                && let Err(error) = self.grow()
            {
                tracing::warn!(%error, "cannot start another thread for tasks");
                self.run_queue.lacks_resources();
            }
            ended = Some(slot.run(&assignment, &*self.outbox));
            self.outbox.until_arrived(assignment.run.id);
        }
    }

    /// Waits for all threads to end; call it after the run queue is closed.
    pub(crate) fn join(&self) {
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            if thread.join().is_err() {
                tracing::error!("a thread for tasks has panicked");
            }
        }
    }
}
