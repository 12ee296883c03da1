//! Logs in to Keystone, and checks that the credentials lead to the project in which the cluster was created.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use muster_cloud::AuthData;
use muster_http_api::{
    AdaptiveRateLimit, ClientSettings, HeaderValue, HttpClient, HttpError, Method, Request, Response, RetryPolicy,
    header,
};
use muster_provider::ProviderError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::credentials::{CloudConfig, Environment, Origin};
use super::error::{ApiError, classify_idempotent};
use super::keystone::{self, Named, Service, Token};
use super::login_cache::{LoginCache, TOKEN_HEADER};
use crate::settings::AccountSettings;

const LOG_IN: &str = "log in to OpenStack";

/// Sends one request. Simulations replace HTTP with direct calls.
#[async_trait]
pub trait Transport: Send + Sync {
    async fn send(&self, request: Request) -> Result<Response, HttpError>;
}

/// Creates the transport, once the TLS settings of the cloud are known.
pub type Connect = Arc<dyn Fn(ClientSettings) -> Arc<dyn Transport> + Send + Sync>;

/// Where a cluster is; stored in its folder.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Location {
    pub(crate) account: AccountSettings,
    origin: Origin,
    pub(crate) project_id: String,
    pub(crate) project_name: String,
    pub(crate) region: Option<String>,
}

pub(crate) struct Login {
    pub(crate) environment: Environment,
    pub(crate) connect: Connect,
    pub(crate) cache: Arc<LoginCache>,
    pub(crate) account: AccountSettings,
    /// `None` until the cluster has created something.
    pub(crate) earlier: Option<Location>,
}

pub(crate) struct Session {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) token: HeaderValue,
    pub(crate) urls: BTreeMap<Service, String>,
    pub(crate) location: Location,
    /// User, project and the source of the credentials.
    pub(crate) description: String,
}

#[async_trait]
impl Transport for HttpClient {
    async fn send(&self, request: Request) -> Result<Response, HttpError> {
        HttpClient::send(self, request).await
    }
}

impl Location {
    fn describe(&self) -> String {
        let region = self.region.as_ref().map(|region| format!(" in the region {region}")).unwrap_or_default();
        format!("the project {} ({}){region}", self.project_name, self.project_id)
    }
}

impl Login {
    /// Reads the files each time, so that a controller uses a changed password without a restart.
    pub(crate) async fn run(&self) -> Result<Session, ApiError> {
        let origin = self.earlier.as_ref().map(|earlier| earlier.origin.clone()).unwrap_or_default();
        let region = self.account.region.as_deref().or_else(|| self.earlier.as_ref()?.region.as_deref());
        let config = CloudConfig::find(&self.environment, &self.account, &origin, region)?;
        let transport = (self.connect)(config.client_settings(&self.environment)?);
        let failed = |error| ApiError::of_transport(LOG_IN, &error);
        let url = keystone::login_url(&config)?;
        let request = json_request(Method::POST, &url, Some(&keystone::login_body(&config)?)).map_err(failed)?;
        let response = match self.cache.get(&request) {
            Some(response) => response,
            None => {
                let (policy, rate) = (RetryPolicy::new(classify_idempotent), AdaptiveRateLimit::default());
                let response = policy.run(&rate, || transport.send(request.clone())).await.map_err(failed)?;
                self.cache.insert(request, &response);
                response
            }
        };
        let Some(mut token) = response.headers.get(TOKEN_HEADER).cloned() else {
            return Err(refusal(&config, &response));
        };
        token.set_sensitive(true);
        let details: Token = field(&response, "token").map_err(|error| ApiError::unreadable(LOG_IN, &error))?;
        let location = self.locate(&config, &details)?;
        let url = |service| Some((service, details.url(&config, service, location.region.as_deref())?));
        let urls = Service::ALL.into_iter().filter_map(url).collect();
        let description = format!("{} in {}, from {}", details.user.name, location.describe(), config.place);
        Ok(Session { transport, token, urls, location, description })
    }

    fn locate(&self, config: &CloudConfig, token: &Token) -> Result<Location, ProviderError> {
        let refuse = |message: String, hint| Err(ProviderError::permanent(LOG_IN, message).hint(hint));
        let Some(Named { id: project_id, name: project_name }) = token.project.clone() else {
            return refuse(format!("no project is named in {}", config.place), "add `project_name` or `project_id`");
        };
        let earlier_region = self.earlier.as_ref().and_then(|earlier| earlier.region.as_deref());
        let regions: Vec<&str> = token.regions().into_iter().collect();
        let (known, hint) = (regions.join(", "), "choose one with `openstack: { region: NAME }`");
        let region = match self.account.region.as_deref().or(earlier_region).or(config.get("region_name")) {
            Some(region) if !regions.is_empty() && !regions.contains(&region) => {
                return refuse(format!("the cloud has no region `{region}`, only {known}"), hint);
            }
            None if regions.len() > 1 => return refuse(format!("the cloud has several regions: {known}"), hint),
            region => region.or(regions.first().copied()).map(str::to_owned),
        };
        let auth_data = self.account.auth_data.as_ref().map(AuthData::located);
        let account = AccountSettings { auth_data, ..self.account.clone() };
        let location = Location { account, origin: config.origin.clone(), project_id, project_name, region };
        // Elsewhere the cluster would seem to have no machines: `up` would build it again, and `down` would forget it.
        match &self.earlier {
            Some(earlier) if earlier.project_id != location.project_id || earlier.region != location.region => refuse(
                format!(
                    "the cluster is in {}, but the credentials from {} are for {}",
                    earlier.describe(),
                    config.place,
                    location.describe()
                ),
                "use credentials for the cluster's project; to move the cluster, run `muster down` with them first",
            ),
            _ => Ok(location),
        }
    }
}

fn refusal(config: &CloudConfig, response: &Response) -> ApiError {
    let mut error = ApiError::of_response(LOG_IN, "Keystone", response);
    // Validation errors quote the request.
    for secret in ["password", "application_credential_secret", "token"].into_iter().filter_map(|key| config.get(key)) {
        error.message = error.message.replace(&format!("'{secret}'"), "'***'");
    }
    if !error.is_temporary() {
        let keys =
            if error.code == Some(401) { "user, secret, project and domains" } else { "address and credentials" };
        error.hint = format!("check the {keys} in {}; credentials can also expire", config.place);
    }
    error
}

pub(super) fn json_request(method: Method, url: &str, body: Option<&Value>) -> Result<Request, HttpError> {
    let mut request = Request::new(method, url)?;
    request.headers.insert(header::ACCEPT, HeaderValue::from_static("application/json"));
    if let Some(body) = body {
        request.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        request.body = body.to_string().into();
    }
    Ok(request)
}

/// Responses wrap their content in an object with one key.
pub(crate) fn field<T: DeserializeOwned>(response: &Response, key: &str) -> Result<T, serde_json::Error> {
    T::deserialize(&serde_json::from_slice::<Value>(&response.body)?[key])
}
