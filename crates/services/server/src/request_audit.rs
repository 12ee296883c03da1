//! Records in the audit log who submitted or changed tasks over HTTP.

use std::fmt;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;

use crate::auth::Caller;
use crate::listen::Origin;

/// Describes a request that was carried out. Routes add it to their response, as an `Extension`.
#[derive(Debug, Clone)]
pub struct Ordered {
    pub action: String,
    /// They may contain secrets, so readers of the log do not see them.
    pub arguments: String,
}

impl Ordered {
    pub fn new(action: String) -> Self {
        Self { action, arguments: String::new() }
    }
}

/// The audit log: records the caller and the order.
#[derive(Clone)]
pub struct OrderLog(Arc<Write>);

type Write = dyn Fn(&str, &Ordered) + Send + Sync;

impl OrderLog {
    pub fn new(write: impl Fn(&str, &Ordered) + Send + Sync + 'static) -> Self {
        Self(Arc::new(write))
    }
}

impl fmt::Debug for OrderLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OrderLog")
    }
}

/// Middleware for routes that change something.
pub async fn log(State(log): State<OrderLog>, request: Request, next: Next) -> Response {
    let caller = request.extensions().get::<Caller>().map(|caller| caller.name.clone());
    let by = caller.unwrap_or_else(|| match request.extensions().get() {
        Some(Origin::Plain { uid: Some(uid), .. }) => format!("user {uid}"),
        Some(Origin::Plain { address, .. }) => format!("a client at {}", address.ip()),
        _ => "a client".to_owned(),
    });
    let response = next.run(request).await;
    if let Some(order) = response.extensions().get::<Ordered>().cloned() {
        // Disks may be slow. The client gets the response whether or not the entry could be written.
        tokio::task::spawn_blocking(move || (log.0)(&by, &order)).await.ok();
    }
    response
}
