//! Serves `/api/v1/clusters`: the documents of `muster ls` and `muster status`.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use muster_api::{Event, Permission, StatusDocument};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::health::{self, Checks, list};
use muster_server::{Controller, Description, Problem};
use muster_types::ClusterName;

use crate::events::{Asked, events};
use crate::nodes;
use crate::state_watch::Watched;

pub(super) fn add(controller: &mut Controller, context: &Context, state: Watched) {
    let routes = Router::new()
        .route("/api/v1/clusters", get(list_clusters))
        .route("/api/v1/clusters/{name}", get(show))
        .route("/api/v1/clusters/{name}/nodes/{node}", get(nodes::show))
        .with_state(context.clone());
    controller.routes(Permission::Read, routes);
    let routes = Router::new().route("/api/v1/clusters/{name}/events", get(events));
    controller.routes(Permission::Read, routes.with_state((context.clone(), state)));
}

pub(super) fn describe(api: &mut Description) {
    api.add("GET /api/v1/clusters", "listClusters", "All clusters, as `muster ls --json`")
        .needs(Permission::Read)
        .returns::<list::ClusterList>(200);
    api.add("GET /api/v1/clusters/{name}", "showCluster", "Every node of a cluster, as `muster status --json`")
        .needs(Permission::Read)
        .part::<String>("name", "The cluster")
        .returns::<StatusDocument>(200);
    api.add("GET /api/v1/clusters/{name}/nodes/{node}", "nodeDetails", "The phases and configuration steps of a node")
        .needs(Permission::Read)
        .part::<String>("name", "The cluster")
        .part::<String>("node", "The node")
        .returns::<nodes::NodeDetails>(200);
    api.add("GET /api/v1/clusters/{name}/events", "clusterEvents", "The events of a cluster, one on each line")
        .needs(Permission::Read)
        .part::<String>("name", "The cluster")
        .query::<Asked>()
        .returns_as::<Event>(200, "application/jsonl");
}

async fn list_clusters(State(context): State<Context>) -> Result<Json<list::ClusterList>, Problem> {
    Ok(Json(list::list(&context).await.map_err(|failure| problem(&failure))?))
}

async fn show(Path(name): Path<String>, State(context): State<Context>) -> Result<Json<StatusDocument>, Problem> {
    let cluster = known(&name, &context).await?;
    let opened = context.open(Some(cluster.as_str())).await.map_err(|failure| problem(&failure))?;
    let found = health::observe(&opened, Checks::RunIfSmall, &context).await;
    Ok(Json(found.map_err(|failure| problem(&failure))?))
}

/// Returns the cluster of that name, or an error if it does not exist.
pub(super) async fn known(name: &str, context: &Context) -> Result<ClusterName, Problem> {
    let unknown = || {
        let hint = "GET /api/v1/clusters lists the clusters";
        Problem::new(StatusCode::NOT_FOUND, "no_cluster", format!("there is no cluster `{name}`"), hint)
    };
    let cluster: ClusterName = name.parse().map_err(|_| unknown())?;
    let found = async { Ok(context.store()?.cluster(&cluster).await?.is_some()) };
    let found: Result<bool, Failure> = found.await;
    if found.map_err(|failure| problem(&failure))? { Ok(cluster) } else { Err(unknown()) }
}

/// Converts the error that a command would have printed.
pub(super) fn problem(failure: &Failure) -> Problem {
    Problem::new(StatusCode::CONFLICT, "failed", failure.message(), failure.hint())
}
