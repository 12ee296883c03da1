//! The part of the agent that enrols the node, renews its certificate, and issues tickets.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use muster_api::rotation::{TRUST, TRUSTED, TrustOrder};
use muster_api::{EnrolOffer, EnrolRequest, RenewOffer, RenewRequest, Ticket};
use muster_stdx::chain;
use muster_transport::TicketIssuer;
use muster_types::Timestamp;

use crate::identity::{Identity, IdentityError};
use crate::node::Node;
use crate::parts::{Parts, When};
use crate::routes::reply::{Payload, Refusal};
use crate::serve::Caller;

/// Size limit for a token and a certificate.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

pub(crate) fn add(parts: &mut Parts, tickets: &Arc<TicketIssuer>) {
    let node = Arc::clone(&parts.node);
    parts.routes(When::Always, Arc::clone(&node)).get("/v1/enrol", offer).post("/v1/enrol", enrol);
    parts.routes(When::Enrolled, node).get("/v1/renew", renewal_offer).post("/v1/renew", renew);
    parts
        .routes(When::Enrolled, Arc::clone(tickets))
        .get("/v1/ticket", ticket)
        .get(TRUSTED.path, trusted)
        .post(TRUST.path, trust);
}

async fn offer(State(node): State<Arc<Node>>) -> Result<Json<EnrolOffer>, Refusal> {
    blocking(node, Identity::offer).await.map(Json)
}

async fn enrol(
    State(node): State<Arc<Node>>,
    Payload(request): Payload<EnrolRequest, REQUEST_BYTES_MAX>,
) -> Result<StatusCode, Refusal> {
    blocking(node, move |identity| identity.enrol(&request)).await.map(|()| StatusCode::NO_CONTENT)
}

async fn renewal_offer(State(node): State<Arc<Node>>) -> Result<Json<RenewOffer>, Refusal> {
    blocking(node, Identity::renewal_offer).await.map(Json)
}

async fn renew(
    State(node): State<Arc<Node>>,
    Payload(request): Payload<RenewRequest, REQUEST_BYTES_MAX>,
) -> Result<StatusCode, Refusal> {
    blocking(node, move |identity| identity.renew(&request)).await.map(|()| StatusCode::NO_CONTENT)
}

async fn trusted(Extension(node): Extension<Arc<Node>>) -> Json<String> {
    Json(node.identity.trusted())
}

/// Generations do not count here: a thief can raise them.
async fn trust(
    State(tickets): State<Arc<TicketIssuer>>,
    Extension(node): Extension<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Payload(order): Payload<TrustOrder, REQUEST_BYTES_MAX>,
) -> Result<Json<()>, Refusal> {
    let change = move |identity: &Identity| {
        identity.trust(order, &caller.certificate)?;
        tickets.revoke_all().map_err(IdentityError::Store)
    };
    blocking(node, change).await.map(Json)
}

/// The ticket is valid until the first of the two certificates on this connection expires.
async fn ticket(
    State(tickets): State<Arc<TicketIssuer>>,
    Extension(node): Extension<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Ticket>, Refusal> {
    let ends = [caller.not_after, node.identity.summary().not_after];
    let until = ends.into_iter().flatten().min().unwrap_or_default();
    tickets.issue(Timestamp::now(), until).map(Json).map_err(|error| {
        Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", format!("cannot issue a ticket: {error}"))
    })
}

/// Runs on its own thread, and always to the end even if the client disconnects, so that the certificate in use always
/// matches the one on disk.
async fn blocking<T: Send + 'static>(
    node: Arc<Node>,
    work: impl FnOnce(&Identity) -> Result<T, IdentityError> + Send + 'static,
) -> Result<T, Refusal> {
    match tokio::task::spawn_blocking(move || work(&node.identity)).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(refusal(&error)),
        Err(_) => Err(Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", "the agent failed")
            .hint("see the console of the node")),
    }
}

fn refusal(error: &IdentityError) -> Refusal {
    let (status, code, hint) = match error {
        IdentityError::TokenWrong => (StatusCode::FORBIDDEN, "token_wrong", "the node was created by another owner"),
        IdentityError::TokenUsed => {
            (StatusCode::CONFLICT, "token_used", "if you did not enrol this node, someone else did: replace it")
        }
        IdentityError::Lockout => (StatusCode::CONFLICT, "lockout", "run `muster access rotate` again"),
        IdentityError::Enrolled => (StatusCode::CONFLICT, "enrolled", "request its status instead"),
        IdentityError::RenewalUnknown => {
            (StatusCode::CONFLICT, "renewal_unknown", "request a new certificate request first")
        }
        IdentityError::Certificate(_) | IdentityError::Tls(_) => (StatusCode::BAD_REQUEST, "certificate_refused", ""),
        IdentityError::Request(_) => (StatusCode::INTERNAL_SERVER_ERROR, "internal", "replace the node"),
        IdentityError::Store(_) => (
            StatusCode::INSUFFICIENT_STORAGE,
            "not_stored",
            "make sure that the disk of the node is writable and has free space, then try again",
        ),
    };
    Refusal::new(status, code, chain(error)).hint(hint)
}
