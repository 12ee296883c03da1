//! Accepts the connections that the configuring machine offers.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use hyper_util::rt::TokioIo;
use muster_api::package_route::{PATH, PROTOCOL};
use muster_stdx::OnError;

use super::offers::PackageRoute;
use crate::node::Node;
use crate::parts::{Parts, When};
use crate::routes::reply::Refusal;
use crate::routes::request::{switched, upgrade};

pub(in crate::apply) fn add(parts: &mut Parts, route: &Arc<PackageRoute>) {
    let state = (Arc::clone(&parts.node), Arc::clone(route));
    parts.routes(When::Enrolled, state).post(PATH, accept_offer);
}

async fn accept_offer(
    State((node, route)): State<(Arc<Node>, Arc<PackageRoute>)>,
    mut request: Request,
) -> Result<Response, Refusal> {
    let upgrade = upgrade(&mut request, PROTOCOL)?;
    node.supervisor.spawn("route to package servers", OnError::Log, async move {
        route.accept(TokioIo::new(upgrade.await?));
        Ok::<(), hyper::Error>(())
    });
    Ok(switched(PROTOCOL))
}
