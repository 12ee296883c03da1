//! Pings a node in such a way that one lost or late echo is no failure.

use std::time::Duration;

use futures_util::future::select_all;

const ECHOES: u32 = 5;
const INTERVAL: Duration = Duration::from_secs(1);
/// How long callers should wait for `ping`.
pub(crate) const PING_TIMEOUT: Duration = INTERVAL.saturating_mul(ECHOES);

/// Sends echoes at intervals while it keeps waiting for the earlier ones, and returns the first result.
pub(crate) async fn ping<F: Future>(echo: impl Fn() -> F) -> F::Output {
    let delayed = |number| {
        let echo = echo();
        Box::pin(async move {
            if number > 0 {
                tokio::time::sleep(INTERVAL * number).await;
            }
            echo.await
        })
    };
    select_all((0..ECHOES).map(delayed)).await.0
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn late_answers_count_and_lost_echoes_are_repeated() {
        let begun = Instant::now();
        ping(|| async { sleep(3 * INTERVAL).await }).await;
        assert_eq!(begun.elapsed(), 3 * INTERVAL);
        let begun = Instant::now();
        let loses_two = || async {
            if begun.elapsed() < 2 * INTERVAL {
                sleep(PING_TIMEOUT).await;
            }
        };
        ping(loses_two).await;
        assert_eq!(begun.elapsed(), 2 * INTERVAL);
    }
}
