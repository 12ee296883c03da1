//! Signs browsers in and out. A browser exchanges an operator's token for one that expires, and stores only that.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Extension, Json, Router};
use muster_pki::{new_token, token_hash};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::errors::Problem;
use crate::operators::Operator;
use crate::sessions::Session;

const LIFETIME: Duration = Duration::from_hours(12);
/// Browsers of one operator; a further one signs out the oldest.
const BROWSERS_EACH_MAX: usize = 16;

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Session")]
pub(crate) struct SignedIn {
    /// Replaces the operator's token.
    token: String,
}

/// A browser that is signed in.
#[derive(Debug, Clone)]
pub(crate) struct Browser {
    pub(crate) operator: Operator,
    token_sha256: String,
    until: Instant,
    signed_out: CancellationToken,
}

impl Browser {
    /// Waits until it signs out or its time is over.
    pub(crate) async fn ended(&self) {
        self.signed_out.run_until_cancelled(tokio::time::sleep_until(self.until)).await;
    }

    fn is_valid(&self) -> bool {
        !self.signed_out.is_cancelled() && Instant::now() < self.until
    }
}

/// All browsers that are signed in, oldest first. Clones share the list.
#[derive(Clone, Default)]
pub(crate) struct Browsers(Arc<Mutex<Vec<Browser>>>);

impl Browsers {
    pub(crate) fn find(&self, token: &str) -> Option<Browser> {
        let hash = token_hash(token);
        self.0.lock().iter().find(|browser| browser.token_sha256 == hash && browser.is_valid()).cloned()
    }

    pub(crate) fn routes(&self) -> Router {
        Router::new().route("/api/v1/session", post(sign_in).delete(sign_out)).with_state(self.clone())
    }
}

async fn sign_in(
    State(browsers): State<Browsers>,
    Extension(session): Extension<Session>,
) -> Result<Json<SignedIn>, Problem> {
    // Otherwise a browser could prolong its own access for ever.
    let Some(operator) = session.operator().filter(|_| session.browser.is_none()) else {
        let message = "only the token or certificate of an operator can start a session";
        return Err(Problem::new(
            StatusCode::BAD_REQUEST,
            "bad_request",
            message,
            "`muster open` signs in without one",
        ));
    };
    let token = new_token().map_err(|error| Problem::internal(&error))?;
    let mut all = browsers.0.lock();
    all.retain(Browser::is_valid);
    for surplus in all.iter().rev().filter(|browser| browser.operator == *operator).skip(BROWSERS_EACH_MAX - 1) {
        surplus.signed_out.cancel();
    }
    all.push(Browser {
        operator: operator.clone(),
        token_sha256: token_hash(token.expose()),
        until: Instant::now() + LIFETIME,
        signed_out: CancellationToken::new(),
    });
    Ok(Json(SignedIn { token: token.expose().clone() }))
}

async fn sign_out(Extension(session): Extension<Session>) -> StatusCode {
    if let Some(browser) = session.browser {
        browser.signed_out.cancel();
    }
    StatusCode::NO_CONTENT
}
