//! Keeps the agent's program in a bucket of S3, from which machines download it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_aws::Signer;
use muster_cloud::Mirror;
use muster_http_api::{Method, Request};
use muster_provider::ProviderError;
use muster_ssh::Payload;
use muster_stdx::percent_encode;
use muster_types::{Redacted, Timestamp};
use tokio::sync::Mutex;

use crate::Result;
use crate::errors::ApiError;
use crate::region::Region;

const TRANSFER_TIMEOUT: Duration = Duration::from_mins(10);
const OPERATION: &str = "store the agent in the bucket";

pub(crate) struct Bucket {
    region: Arc<Region>,
    url: String,
    /// The result for each object; a failed upload is not repeated for each machine.
    stored: Mutex<std::collections::HashMap<String, std::result::Result<(), String>>>,
}

impl Bucket {
    pub(crate) fn of(region: &Arc<Region>) -> Option<Arc<dyn Mirror>> {
        let name = percent_encode(region.settings.bucket.as_ref()?.trim_start_matches("s3://").trim_end_matches('/'));
        let url = format!("{}/{name}", region.api.endpoint_of("s3").trim_end_matches('/'));
        Some(Arc::new(Self { region: Arc::clone(region), url, stored: Mutex::default() }))
    }

    async fn store(&self, url: &str, program: &Payload) -> std::result::Result<(), String> {
        let api = &self.region.api;
        if api.ask_once("s3", Request::new(Method::HEAD, url)).await.is_some() {
            return Ok(());
        }
        let body = fs_err::tokio::read(program.path()).await.map_err(|error| error.to_string())?.into();
        let request =
            Request::new(Method::PUT, url).map(|request| Request { body, timeout: Some(TRANSFER_TIMEOUT), ..request });
        api.send("s3", "PutObject", request).await.map(drop).map_err(|failed| failed.error.message)
    }
}

#[async_trait]
impl Mirror for Bucket {
    async fn url(&self, program: &Payload) -> Result<Redacted<String>> {
        let (api, url) = (&self.region.api, format!("{}/muster/agent-{}", self.url, program.sha256()));
        let mut stored = self.stored.lock().await;
        if !stored.contains_key(&url) {
            stored.insert(url.clone(), self.store(&url, program).await);
        }
        stored[&url].clone().map_err(|reason| ProviderError::permanent(OPERATION, reason))?;
        let keys = api.credentials.keys().await.map_err(|error| ApiError::unanswered(OPERATION, error))?;
        let signer = Signer { keys: &keys, region: &api.region, service: "s3", now: Timestamp::now() };
        Ok(signer.presign(&url, TRANSFER_TIMEOUT).map_err(|error| ApiError::unanswered(OPERATION, error))?)
    }
}
