//! Keeps Keystone's recent answers for the whole process.
//!
//! The controller opens the provider every few seconds. It must neither request a token each time, nor repeat a refused password,
//! after a few of which Keystone locks the account.

use std::time::Duration;

use muster_http_api::{HeaderValue, Request, Response};
use parking_lot::Mutex;
use tokio::time::Instant;

pub(super) const TOKEN_HEADER: &str = "x-subject-token";
/// Tokens are valid for an hour by default; one that ends earlier is forgotten when a service refuses it.
const CACHED_FOR: Duration = Duration::from_mins(10);

#[derive(Default)]
pub struct LoginCache(Mutex<Vec<(Request, Response, Instant)>>);

impl LoginCache {
    /// The answer to a request with the same address and credentials.
    pub(super) fn get(&self, wanted: &Request) -> Option<Response> {
        let mut entries = self.0.lock();
        entries.retain(|(.., answered_at)| answered_at.elapsed() < CACHED_FOR);
        let found = entries.iter().find(|(request, ..)| request.url == wanted.url && request.body == wanted.body);
        found.map(|(_, response, _)| response.clone())
    }

    /// Keeps only tokens and refusals of the credentials.
    pub(super) fn insert(&self, request: Request, response: &Response) {
        if response.headers.contains_key(TOKEN_HEADER) || response.status == 401 {
            self.0.lock().push((request, response.clone(), Instant::now()));
        }
    }

    pub(super) fn forget(&self, token: &HeaderValue) {
        self.0.lock().retain(|(_, response, _)| response.headers.get(TOKEN_HEADER) != Some(token));
    }
}
