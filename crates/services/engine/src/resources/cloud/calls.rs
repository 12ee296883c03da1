//! Limits the time of a call to a cloud.

use std::time::Duration;

use muster_provider::ProviderError;

/// The remains of lost machines must not hold up a command when a service of the cloud is slow.
pub(crate) const ABANDONED_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, ProviderError>>,
) -> Result<T, ProviderError> {
    let late = |_| Err(ProviderError::temporary("call the cloud", format!("no answer within {} s", limit.as_secs())));
    tokio::time::timeout(limit, call).await.unwrap_or_else(late)
}
