//! The thread that serves all connections to servers, so that callers need no runtime and may block in any.

use std::sync::LazyLock;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::task::AbortHandle;

/// A longer wait must not hold up the other tasks of the caller's runtime.
const SHORT_WAIT: Duration = Duration::from_millis(20);

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("muster-postgres").enable_all().build();
    runtime.expect("the process can start a thread")
});

pub(super) fn spawn(task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
    RUNTIME.spawn(task).abort_handle()
}

/// The work must have its own time limit.
pub(super) fn wait<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    let (sender, receiver) = sync_channel(1);
    spawn(async move {
        let result = work.await;
        drop(sender.send(result));
    });
    let result = receiver.recv_timeout(SHORT_WAIT).or_else(|_| blocking(|| receiver.recv()));
    result.expect("the runtime lasts as long as the process")
}

pub(super) fn blocking<T>(work: impl FnOnce() -> T) -> T {
    if Handle::try_current().is_ok_and(|handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread) {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}
