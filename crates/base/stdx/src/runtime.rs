//! Ends an async runtime whose blocking work may never return.
//!
//! `Runtime::shutdown_background` is no way to do so, since it detaches all threads while they end. glibc's
//! `pthread_detach` can then read the stack of a thread that has just unmapped it, and the process gets SIGSEGV.

use std::sync::mpsc;
use std::time::Duration;

use tokio::runtime::Runtime;

/// Idle threads and tasks end much sooner.
const PATIENCE: Duration = Duration::from_millis(250);

/// Ends the tasks and joins the idle threads. A blocked thread is abandoned after a short wait.
pub fn shut_down(runtime: Runtime) {
    runtime.shutdown_timeout(PATIENCE);
}

/// Returns as soon as the runtime cancels its tasks, even if a thread is blocked, for example by reading the terminal.
/// It leaks a thread, so it is only for a process that is about to exit.
pub fn shut_down_before_exit(runtime: Runtime) {
    let (running, cancelled) = mpsc::sync_channel::<()>(0);
    runtime.spawn(async move {
        let _running = running;
        std::future::pending::<()>().await;
    });
    let joining = std::thread::Builder::new().spawn(move || drop(runtime));
    // Dropping the handle would detach that thread.
    std::mem::forget(joining);
    cancelled.recv_timeout(PATIENCE).ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_end_and_a_blocked_thread_is_abandoned() {
        for end in [shut_down, shut_down_before_exit] {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let (to_thread, in_thread) = mpsc::sync_channel(0);
            runtime.spawn_blocking(move || in_thread.iter().count());
            to_thread.send(()).unwrap();
            let (in_task, from_task) = mpsc::sync_channel::<()>(0);
            runtime.spawn(async move {
                let _held = in_task;
                std::future::pending::<()>().await;
            });

            end(runtime);

            assert_eq!(from_task.recv_timeout(Duration::from_secs(30)), Err(mpsc::RecvTimeoutError::Disconnected));
            assert!(to_thread.send(()).is_ok(), "the thread still waits");
        }
    }
}
