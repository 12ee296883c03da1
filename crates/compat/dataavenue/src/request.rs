//! Reads the headers of a request: its access key, and the storage URI with its credentials.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use muster_storage::{Access, Login, StoragePath};
use muster_types::Redacted;
use muster_types::text;
use serde_json::{Map, Value};

use crate::catalog::PROTOCOLS;
use crate::keys::Owner;
use crate::lenient::{self, field};
use crate::refusal::{Answer, Refusal, bad_request};
use crate::service::Service;

/// A request with a valid key.
pub(crate) struct Call {
    pub(crate) service: Arc<Service>,
    pub(crate) owner: Owner,
    pub(crate) headers: HeaderMap,
}

/// A path in a storage system.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct Resource {
    /// As the client has written it.
    pub(crate) uri: String,
    /// As `muster copy` takes it.
    pub(crate) url: String,
    pub(crate) access: Access,
}

pub(crate) fn header(headers: &HeaderMap, name: &str) -> Option<String> {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).trim().to_owned())
}

pub(crate) fn document(body: impl AsRef<[u8]>) -> Answer<Value> {
    let body = text::decode(&"The body", body.as_ref()).map_err(|error| bad_request(format!("{error}!")))?;
    lenient::parse(&body).ok_or_else(|| bad_request("The body is missing, or is not JSON!"))
}

impl FromRequestParts<Arc<Service>> for Call {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, service: &Arc<Service>) -> Answer<Self> {
        let owner = header(&parts.headers, "x-key").and_then(|key| service.keys.owner(&key));
        let owner =
            owner.ok_or_else(|| Refusal(StatusCode::UNAUTHORIZED, "Missing or invalid access key (X-Key)!".into()))?;
        Ok(Self { service: Arc::clone(service), owner, headers: parts.headers.clone() })
    }
}

impl Call {
    pub(crate) fn resource(&self) -> Answer<Resource> {
        let uri = header(&self.headers, "x-uri").ok_or_else(|| bad_request("Missing header X-URI!"))?;
        Resource::new(&uri, &self.credentials()?)
    }

    pub(crate) fn place(&self) -> Answer<StoragePath> {
        self.resource()?.open(&self.service)
    }

    pub(crate) fn accepts_redirects(&self) -> bool {
        header(&self.headers, "x-accept-redirects").is_some_and(|value| !value.eq_ignore_ascii_case("no"))
    }

    fn credentials(&self) -> Answer<Value> {
        if let Some(text) = header(&self.headers, "x-credentials") {
            return lenient::parse(&text).ok_or_else(|| bad_request("X-Credentials is not JSON!"));
        }
        let attribute = |name: &str| match name {
            "x-username" => Some("UserID".to_owned()),
            "x-password" => Some("UserPass".to_owned()),
            _ => name.strip_prefix("x-credential-").map(str::to_owned),
        };
        let value = |name: &str| header(&self.headers, name).map(Value::String);
        let all = self.headers.keys().filter_map(|name| attribute(name.as_str()).zip(value(name.as_str())));
        Ok(Value::Object(all.collect::<Map<_, _>>()))
    }
}

impl Resource {
    /// Uses only these credentials, never those of the server's account.
    pub(crate) fn new(uri: &str, credentials: &Value) -> Answer<Self> {
        let (scheme, rest) = uri.split_once("://").ok_or_else(|| bad_request(format!("Invalid URI: {uri}")))?;
        let (scheme, (host, path)) = (scheme.to_ascii_lowercase(), rest.split_once('/').unwrap_or((rest, "")));
        if !PROTOCOLS.contains(&scheme.as_str()) {
            return Err(bad_request(format!("Unsupported protocol: {scheme}")));
        }
        if host.is_empty() || host.contains('@') {
            return Err(bad_request("The URI needs a host, and must not contain a user!"));
        }
        let first = |keys: &[&str]| keys.iter().find_map(|key| field(credentials, key));
        let user = first(&["UserID", "accessKey"]).unwrap_or_default();
        let password = Redacted::new(first(&["UserPass", "secretKey"]).unwrap_or_default());
        let mut access =
            Access { login: Some(Login { user: user.clone(), password: password.clone() }), ..Access::default() };
        let decoded = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
        let url = match scheme.as_str() {
            "s3" if host.ends_with(":80") => format!("s3+http://{host}/{decoded}"),
            "s3" => format!("s3+https://{host}/{decoded}"),
            "s3+http" | "sftp" => format!("{scheme}://{host}/{decoded}"),
            "swift" => {
                let (login, protocol) = (first(&["authUrl", "authPrefix"]), first(&["protocol", "httpProtocol"]));
                let own =
                    format!("{}://{host}{}", protocol.as_deref().unwrap_or("https"), login.as_deref().unwrap_or("/v3"));
                let domain = |key| first(&[key]).or_else(|| Some("Default".to_owned()));
                let variables = [
                    ("OS_AUTH_URL", login.filter(|url| url.contains("://")).or(Some(own))),
                    ("OS_USERNAME", Some(user)),
                    ("OS_PASSWORD", Some(password.expose().clone())),
                    ("OS_PROJECT_NAME", first(&["projectName", "project"])),
                    ("OS_PROJECT_DOMAIN_NAME", domain("projectDomain")),
                    ("OS_USER_DOMAIN_NAME", domain("userDomain")),
                ];
                access.variables.extend(
                    variables.into_iter().filter_map(|(name, value)| Some((name.to_owned(), Redacted::new(value?)))),
                );
                format!("swift://{decoded}")
            }
            _ => format!("{scheme}://{host}/{path}"),
        };
        Ok(Self { uri: uri.to_owned(), url, access })
    }

    pub(crate) fn open(&self, service: &Service) -> Answer<StoragePath> {
        Ok(service.transfers.connector().open(&self.url, &self.access)?)
    }
}
