//! The part of the agent that runs commands and terminals for operators.

use std::sync::Arc;

use async_trait::async_trait;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use hyper_util::rt::TokioIo;
use muster_api::StatusReply;
use muster_stdx::{OnError, chain};
use tokio::sync::Semaphore;

use crate::apply::Applier;
use crate::node::Node;
use crate::parts::{Parts, StatusPart, When};
use crate::routes::reply::Refusal;
use crate::routes::request::{generation, switched, upgrade};

const PROTOCOL: &str = "muster-exec";

#[derive(Clone)]
struct Commands {
    node: Arc<Node>,
    applier: Applier,
    places: Arc<Semaphore>,
}

pub(crate) fn add(parts: &mut Parts, applier: &Applier) {
    let node = Arc::clone(&parts.node);
    let places = Arc::new(Semaphore::new(node.limits.execs));
    let commands = Commands { node, applier: applier.clone(), places };
    parts.status(commands.clone());
    parts.routes(When::Enrolled, commands).post("/v1/exec", exec);
}

#[async_trait]
impl StatusPart for Commands {
    async fn fill(&self, _status: &mut StatusReply, _drift: bool) {
        if self.places.available_permits() < self.node.limits.execs {
            self.node.usage.touch();
        }
    }
}

/// Responds with 101 and hands the connection over. This frees the place in the limit for connections; commands have a
/// limit of their own.
async fn exec(State(commands): State<Commands>, mut request: Request) -> Result<Response, Refusal> {
    let Commands { node, applier, places } = commands;
    let upgrade = upgrade(&mut request, PROTOCOL)?;
    // Only compared, not stored: a command does not change the owner of the cluster, and should not wait for the disk.
    if let Some(generation) = generation(request.headers())? {
        applier.check(generation).map_err(|refused| Refusal::from(&refused))?;
    }
    node.usage.touch();
    let place = places.try_acquire_owned().map_err(|_| {
        Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "busy", "too many commands are running on this node")
            .hint("wait until some of them have finished")
    })?;
    let supervisor = node.supervisor.clone();
    let work = async move {
        let _place = place;
        let stream = upgrade.await.map_err(|error| chain(&error))?;
        super::run(TokioIo::new(stream), &supervisor).await.map_err(|error| chain(&error))
    };
    node.supervisor.spawn("exec", OnError::Log, Box::pin(work));
    Ok(switched(PROTOCOL))
}
