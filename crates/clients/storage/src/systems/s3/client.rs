//! Sends signed requests to S3: finds endpoint, region and keys, and interprets errors.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use muster_aws::{AwsError, Config, Credentials, Environment, Keys, Signer, Xml};
use muster_http_api::{HttpClient, Response, Streamed};
use muster_stdx::{chain, percent_encode};
use muster_types::{Redacted, Timestamp};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::systems::rest::{self, DOCUMENT_BYTES_MAX, split};
use crate::{Access, ErrorKind, Result, StorageError};

const REGION_DEFAULT: &str = "us-east-1";

pub(super) struct Client {
    http: HttpClient,
    config: Config,
    credentials: Credentials,
    /// Whether there are no credentials at all, so that requests are not signed.
    is_anonymous: OnceCell<bool>,
    /// `None` for AWS itself.
    endpoint: Option<String>,
    /// Whether buckets are named in the host name.
    is_host_style: bool,
    pays: bool,
    /// Of buckets that are not in the configured region.
    regions: Mutex<HashMap<String, String>>,
}

/// A request for a bucket or an object.
#[derive(Clone)]
pub(super) struct Call<'a> {
    client: &'a Client,
    method: &'static str,
    path: &'a str,
    query: Vec<String>,
    headers: Vec<(String, String)>,
    body: Bytes,
}

impl From<AwsError> for StorageError {
    fn from(error: AwsError) -> Self {
        let kind = if error.is_temporary() { ErrorKind::Temporary } else { ErrorKind::Denied };
        Self::new(kind, chain(&error)).hint(error.hint())
    }
}

pub(super) fn not_s3() -> StorageError {
    StorageError::new(ErrorKind::Failed, "the server's answer is not one of S3")
        .hint("check the host and the port of the endpoint")
}

/// A variable that is `true` or `false`.
fn flag(access: &Access, name: &str) -> Result<Option<bool>> {
    let invalid = |_| StorageError::new(ErrorKind::Invalid, format!("{name} must be `true` or `false`"));
    access.get(name).map(|text| text.parse().map_err(invalid)).transpose()
}

impl Client {
    pub(super) fn new(endpoint: Option<&str>, profile: Option<&str>, access: &Access) -> Result<Self> {
        let machine = if access.login.is_some() { Environment::default() } else { Environment::of_process() };
        let config = Config::load(Environment { variables: access.exposed(), ..machine }, profile)?;
        let mut credentials = Credentials::new(config.clone(), config.region().unwrap_or(REGION_DEFAULT));
        if let Some(login) = access.login.as_ref().filter(|login| !login.user.is_empty()) {
            credentials = credentials.with_keys(Keys::new(&login.user, login.password.expose(), None), "the request");
        }
        let endpoint = endpoint.or(config.own_endpoint("s3")).map(|url| url.trim_end_matches('/').to_owned());
        let (is_anonymous, regions) = (OnceCell::new(), Mutex::default());
        let is_host_style = flag(access, "MUSTER_S3_HOST_STYLE")?.unwrap_or(endpoint.is_none());
        let pays = flag(access, "MUSTER_S3_REQUESTER_PAYS")?.unwrap_or(false);
        Ok(Self {
            http: config.http_client()?,
            config,
            credentials,
            is_anonymous,
            endpoint,
            is_host_style,
            pays,
            regions,
        })
    }

    pub(super) fn call<'a>(&'a self, method: &'static str, path: &'a str) -> Call<'a> {
        Call { client: self, method, path, query: Vec::new(), headers: Vec::new(), body: Bytes::new() }
            .headers(self.pays.then(|| ("x-amz-request-payer", "requester".to_owned())))
    }

    /// The region that `CreateBucket` must name.
    pub(super) fn location_constraint(&self) -> Option<&str> {
        self.config.region().ok().filter(|region| *region != REGION_DEFAULT && self.endpoint.is_none())
    }

    pub(super) async fn presign(&self, path: &str, valid: Duration) -> Result<Option<Redacted<String>>> {
        let Some(keys) = self.keys().await? else { return Ok(None) };
        let region = &self.region(path);
        let signer = Signer { keys: &keys, region, service: "s3", now: Timestamp::now() };
        Ok(Some(signer.presign(&self.url(path, region), valid)?))
    }

    async fn keys(&self) -> Result<Option<Keys>> {
        let lacks_keys = async { matches!(self.credentials.keys().await, Err(AwsError::NoCredentials)) };
        if *self.is_anonymous.get_or_init(|| lacks_keys).await {
            return Ok(None);
        }
        Ok(Some(self.credentials.keys().await?))
    }

    fn region(&self, path: &str) -> String {
        let known = self.regions.lock().get(split(path).0).cloned();
        known.unwrap_or_else(|| self.config.region().unwrap_or(REGION_DEFAULT).to_owned())
    }

    /// AWS wants the bucket in the host name, unless its certificate would not match.
    fn url(&self, path: &str, region: &str) -> String {
        let (bucket, key) = split(path);
        let base = self.endpoint.clone().unwrap_or_else(|| self.config.endpoint("s3", region));
        let is_label = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
        if self.is_host_style && !bucket.is_empty() && bucket.chars().all(is_label) {
            return format!("{}/{}", base.replacen("://", &format!("://{bucket}."), 1), rest::encode_path(key));
        }
        format!("{base}/{}", rest::encode_path(path))
    }

    fn failure(&self, response: &Response, path: &str) -> StorageError {
        let document = Xml::parse(&response.text()).unwrap_or_default();
        let (code, message) = (document.text("Code"), document.text("Message"));
        let credentials = match self.credentials.origin() {
            Ok(origin) => format!("check the keys from {origin}, and their permissions"),
            Err(error) => error.hint(),
        };
        let detail = if code.is_empty() { String::new() } else { format!("{code}, {message}") };
        let error = rest::failure(response, &detail, &credentials);
        let with = |kind| StorageError { kind, ..error.clone() };
        match code {
            "NoSuchBucket" => StorageError::new(ErrorKind::NotFound, format!("there is no bucket `{}`", split(path).0))
                .hint("`muster data mkdir` creates it"),
            "BucketAlreadyOwnedByYou" => with(ErrorKind::Exists),
            "InvalidPart" => with(ErrorKind::Changed),
            "BadDigest" | "XAmzContentChecksumMismatch" | "XAmzContentSHA256Mismatch" => StorageError::damaged(),
            "RequestTimeout" | "IncompleteBody" | "ExpiredToken" | "SlowDown" | "InternalError"
            | "OperationAborted" => with(ErrorKind::Temporary).busy(),
            "QuotaExceeded" | "XMinioAdminBucketQuotaExceeded" => {
                with(ErrorKind::Full).hint("make room, then run the command again")
            }
            "RequestTimeTooSkewed" => with(ErrorKind::Failed).hint("set the clock of this machine"),
            "NotImplemented" | "InvalidArgument" | "InvalidRequest" if message.to_lowercase().contains("checksum") => {
                error.hint("this server needs AWS_REQUEST_CHECKSUM_CALCULATION=when_required")
            }
            _ => error,
        }
    }
}

impl Call<'_> {
    pub(super) fn query(mut self, key: &str, value: &str) -> Self {
        self.query.push(format!("{key}={}", percent_encode(value)));
        self
    }

    pub(super) fn headers(mut self, headers: impl IntoIterator<Item = (impl Into<String>, String)>) -> Self {
        self.headers.extend(headers.into_iter().map(|(name, value)| (name.into(), value)));
        self
    }

    pub(super) fn body(self, body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..self }
    }

    /// Returns a successful response.
    pub(super) async fn open(self) -> Result<Streamed> {
        let client = self.client;
        let mut may_move = true;
        loop {
            let (region, keys) = (client.region(self.path), client.keys().await?);
            let mark = if self.query.is_empty() { "" } else { "?" };
            let url = format!("{}{mark}{}", client.url(self.path, &region), self.query.join("&"));
            let mut request = rest::request(self.method, &url, &self.headers, self.body.clone())?;
            if let Some(keys) = &keys {
                request = Signer { keys, region: &region, service: "s3", now: Timestamp::now() }.sign(request);
            }
            let response = client.http.open(request).await?;
            if response.status.is_success() {
                return Ok(response);
            }
            let response = response.collect(DOCUMENT_BYTES_MAX).await?;
            let actual = rest::header(&response.headers, "x-amz-bucket-region").filter(|actual| *actual != region);
            if let Some(actual) = actual.filter(|_| std::mem::take(&mut may_move)) {
                client.regions.lock().insert(split(self.path).0.to_owned(), actual.to_owned());
                continue;
            }
            if let Some(keys) = keys.filter(|_| response.text().contains("ExpiredToken")) {
                client.credentials.refused(&keys).await;
            }
            return Err(client.failure(&response, self.path));
        }
    }

    pub(super) async fn send(self) -> Result<Response> {
        Ok(self.open().await?.collect(DOCUMENT_BYTES_MAX).await?)
    }

    /// Operations that take long answer 200 at once, and report an error in the body. `name` begins that of the expected document.
    pub(super) async fn xml(self, name: &str) -> Result<Xml> {
        let (client, path) = (self.client, self.path);
        let response = self.send().await?;
        match Xml::parse(&response.text()) {
            Some(document) if document.name() == "Error" => Err(client.failure(&response, path)),
            document => document.filter(|document| document.name().starts_with(name)).ok_or_else(not_s3),
        }
    }
}
