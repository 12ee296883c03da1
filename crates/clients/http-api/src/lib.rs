//! The HTTP client. [`Connection`] and [`Pool`] work over any stream; the clients of agents, controllers and container engines
//! bring their own. [`HttpClient`] connects by URL, for cloud APIs and storage systems: with TLS, proxies from the environment,
//! timeouts, retries by the caller's policy, and a common rate limit after the server has throttled a call.

mod client;
mod connect;
mod connection;
mod error;
mod keepalive;
mod probe;
mod proxy;
mod rate;
mod redirect;
mod resolve;
mod retry;
mod tls;

pub use client::{ClientSettings, HttpClient, Request, Response, Streamed};
pub use connection::{Body, Connection, Duplex, Pool, body};
pub use error::HttpError;
pub use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
pub use hyper::{Method, StatusCode, Uri};
pub use keepalive::watch_connection;
pub use probe::{UrlError, http_get, http_head};
pub use proxy::Proxies;
pub use rate::AdaptiveRateLimit;
pub use redirect::redirect_target;
pub use resolve::{resolve, resolve_and_connect};
pub use retry::{RetryPolicy, Verdict, retry_after};
pub use tls::{
    CertificatePin, ClientCertificate, Trust, config as tls_config, config_with as tls_config_with,
    policy as tls_policy,
};
