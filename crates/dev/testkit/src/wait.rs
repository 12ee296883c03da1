//! Waits for conditions, never for a fixed time.

use std::time::{Duration, Instant};

/// The limit for waits that only fail if something hangs. On a busy machine, a server may need minutes to start.
pub const PATIENCE: Duration = Duration::from_mins(5);

const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Polls with growing pauses until there is a result. Panics with `what` after `timeout`.
pub fn wait_for<T>(what: &str, timeout: Duration, mut ask: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    let mut pause = Duration::from_millis(1);
    loop {
        let asked_at = Instant::now();
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(start.elapsed() < timeout, "waited {:.1} s for {what}", start.elapsed().as_secs_f64());
        // A question that starts programs would otherwise keep a processor busy during the whole wait.
        let rest = (asked_at.elapsed() * 4).min(start.elapsed() / 3).min(PAUSE_MAX);
        std::thread::sleep(pause.max(rest));
        pause = (pause * 2).min(Duration::from_millis(50));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_ends_the_wait() {
        let mut asked = 0;
        let answer = wait_for("the third question", Duration::from_secs(10), || {
            asked += 1;
            (asked == 3).then_some("yes")
        });
        assert_eq!((answer, asked), ("yes", 3));
    }

    #[test]
    fn the_panic_says_what_was_waited_for() {
        let waiting = || wait_for("rain", Duration::from_millis(5), || None::<()>);
        let panic = std::panic::catch_unwind(waiting).unwrap_err();
        let text = panic.downcast_ref::<String>().unwrap();
        assert!(text.starts_with("waited 0.0 s for rain"), "{text}");
    }
}
