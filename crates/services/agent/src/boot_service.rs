//! The part of the agent that serves boot files to other machines. It holds no port until the owner configures it.

use std::path::PathBuf;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use muster_netboot::{BootError, BootService, control, control_routes};
use muster_stdx::chain;
use tokio::sync::OnceCell;

use crate::parts::{Parts, When};

/// Started on demand, so that other nodes have neither its folder nor its tasks.
#[derive(Clone)]
struct Service {
    folder: PathBuf,
    started: Arc<OnceCell<BootService>>,
}

pub(crate) fn add(parts: &mut Parts) {
    let service = Service { folder: parts.node.state_dir.join("boot"), started: Arc::default() };
    let resumed = service.clone();
    parts.start(async move {
        if resumed.folder.exists()
            && let Err(error) = resumed.get().await
        {
            tracing::error!(error = chain(&error), "cannot start the boot service");
        }
    });
    parts
        .routes(When::Enrolled, service)
        .post(control::CONFIG, forward)
        .post(control::FILE, forward)
        .post(control::HOLD, forward)
        .post(control::REMOVE_UNUSED, forward)
        .get(control::FILES, forward)
        .get(control::STATUS, forward);
}

impl Service {
    async fn get(&self) -> Result<&BootService, BootError> {
        self.started.get_or_try_init(|| BootService::start(&self.folder)).await
    }
}

async fn forward(State(service): State<Service>, request: Request) -> Response {
    match service.get().await {
        Ok(service) => TowerToHyperService::new(control_routes(service.clone())).call(request).await.into_response(),
        Err(error) => error.into_response(),
    }
}
