//! Logs in to Keystone for clients of Swift.

use std::sync::Arc;

use muster_http_api::{HeaderValue, HttpClient};
use muster_provider::ProviderError;

use super::credentials::{CloudConfig, Origin};
use super::{Connect, Environment, Login, Service};
use crate::settings::AccountSettings;

/// Returns a client with the cloud's TLS settings, the URL of the project's account in Swift, and a token.
pub async fn log_in_to_swift(
    environment: Environment,
    cloud: Option<String>,
) -> Result<(HttpClient, String, HeaderValue), ProviderError> {
    let account = AccountSettings { cloud, ..AccountSettings::default() };
    let settings =
        CloudConfig::find(&environment, &account, &Origin::default(), None)?.client_settings(&environment)?;
    let connect: Connect = Arc::new(|settings| Arc::new(HttpClient::new(settings)));
    let login = Login { environment, connect, cache: Arc::default(), account, earlier: None };
    let mut session = Box::pin(login.run()).await?;
    let url = session.urls.remove(&Service::Swift).ok_or_else(|| {
        ProviderError::permanent("log in to OpenStack", "the cloud's catalog has no endpoint of Swift")
            .hint("compare `interface` and `region_name` in clouds.yaml with `openstack catalog list`")
    })?;
    Ok((HttpClient::new(settings), url, session.token))
}
