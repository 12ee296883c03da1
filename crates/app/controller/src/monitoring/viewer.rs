//! Serves the web interface for `muster open` where no controller runs. It has no reconcilers, so it changes nothing by itself.

use std::path::{Path, PathBuf};

use axum::Router;
use axum::http::StatusCode;
use axum::routing::any;
use muster_api::Permission;
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::store::backend;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_server::{Controller, Listening, Problem};
use tokio_util::sync::CancellationToken;

use crate::commands::CommandLine;
use crate::operations::Examine;
use crate::{clusters, commands, monitoring, operations, state_watch};

/// The routes of the task queue that pages begin with. Opening the queue would keep a controller from starting.
const QUEUE_ROUTES: [&str; 6] = [
    "/api/v1/queues",
    "/api/v1/queues/history",
    "/api/v1/tasks",
    "/api/v1/tasks/{*rest}",
    "/api/v1/workers",
    "/api/v1/schedules",
];

/// A server for the clusters of this user, whose socket accepts connections.
pub struct Viewer {
    controller: Controller,
    listening: Listening,
    socket: PathBuf,
}

impl Viewer {
    /// `socket` is in the runtime folder. `parse` and `examine` are those of `Program`.
    pub fn bind(
        socket: &Path,
        parse: fn(&[String]) -> Result<CommandLine, String>,
        examine: Examine,
        context: &Context,
    ) -> Result<Self, Failure> {
        backend::require_primary();
        let mut controller = Controller::new(ControllerDir::of(&context.paths).operators());
        let state = state_watch::add(&mut controller, context)?;
        monitoring::add_for_viewer(&mut controller, context, &state);
        clusters::add(&mut controller, context, state);
        operations::add(&mut controller, context, examine);
        commands::add(&mut controller, context, parse);
        let routes = QUEUE_ROUTES.into_iter().fold(Router::new(), |routes, path| routes.route(path, any(no_queue)));
        controller.routes(Permission::Read, routes);

        let listening = crate::socket(socket, None, context)?;
        Ok(Self { controller, listening, socket: socket.to_owned() })
    }

    pub async fn run(self, until: CancellationToken) -> Result<(), Failure> {
        let result = self.controller.run(vec![self.listening], until).await;
        fs_err::remove_file(&self.socket).ok();
        Ok(result.map_err(anyhow::Error::from)?)
    }
}

async fn no_queue() -> Problem {
    let hint = "start one with `muster serve`, and run `muster open` again";
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "no_controller", "tasks need a controller", hint)
}
