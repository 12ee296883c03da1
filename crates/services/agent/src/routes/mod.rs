//! Builds the agent's router from the routes of its parts. Every route requires an operator's certificate.

mod auth;
pub(crate) mod identity;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod revocable;
pub(crate) mod status;

use std::sync::Arc;

use axum::http::StatusCode;
use axum::{Extension, Router, middleware};
use muster_api::ApiError;
use muster_api::upgrade::path_of;

use crate::node::Node;
use crate::parts::{Route, When};
use crate::routes::reply::Refusal;
use crate::routes::status::Status;

/// All handlers find the node and its status in the extensions of a request.
pub(crate) fn router(routes: Vec<Route>, node: &Arc<Node>, status: &Arc<Status>) -> Router {
    let mut router = Router::new();
    for Route { path, when, handler, .. } in routes {
        let handler = match when {
            When::Always => handler,
            When::Enrolled => handler.layer(middleware::from_fn_with_state(Arc::clone(node), auth::enrolled)),
        };
        router = router.route(&path_of(path), handler);
    }
    router
        .fallback(other_protocol)
        .method_not_allowed_fallback(wrong_method)
        .layer(Extension(Arc::clone(status)))
        .layer(Extension(Arc::clone(node)))
        // Must be the outermost layer, so that it also protects the fallbacks and routes added later.
        .layer(middleware::from_fn_with_state(Arc::clone(node), auth::operators))
}

/// Routes have the number of their protocol in their paths.
async fn other_protocol() -> Refusal {
    Refusal::of(StatusCode::NOT_FOUND, ApiError::other_protocol())
}

async fn wrong_method() -> Refusal {
    Refusal::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "method_not_allowed",
        "this route of the agent does not support the method",
    )
    .hint("use the same version of muster as the node's agent")
}
