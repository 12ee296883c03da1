//! Serves what a controller needs that `muster state move` has installed: its log-ins to hosts, and the reboot of its own host.

use std::convert::Infallible;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use muster_api::Permission;
use muster_app::env::{CALLER, DIRECT};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::controller::installation::ACCOUNTS_SOCKET;
use muster_cluster::controller::logins::{self, Checked, HostView, Introduction};
use muster_cluster::controller::own_key;
use muster_cluster::controller::restart::{HostRestart, RestartResult};
use muster_server::{Caller, Controller, Description, Listening, Problem};

use crate::clusters::problem;

/// The agent and the node's checks may need some time after the boot.
const FINISHING_TRIES: u32 = 6;
const FINISHING_PAUSE: Duration = Duration::from_secs(10);

pub(super) fn add(controller: &mut Controller, context: &Context) {
    let routes = Router::new()
        .route("/api/v1/host/logins/check", post(check))
        .route("/api/v1/host/logins", post(introduce))
        .route("/api/v1/host/restart", get(restart));
    controller.routes(Permission::Operate, routes.with_state(context.clone()));

    if own_key::exists(&context.paths) {
        let context = context.clone();
        controller.service("own restart", |token| async move {
            if let Some(Err(failure)) = token.run_until_cancelled(finish_restart(&context)).await {
                tracing::warn!("cannot finish the reboot of this host: {}", failure.message());
            }
            token.cancelled().await;
            Ok::<(), Infallible>(())
        });
    }
}

pub(super) fn describe(api: &mut Description) {
    let note =
        "Only for a controller that `muster state move` has installed. `muster up` calls it, with at most 64 hosts.";
    api.add(
        "POST /api/v1/host/logins/check",
        "checkLogins",
        "Finds the hosts and accounts that lack the controller's SSH key",
    )
    .needs(Permission::Operate)
    .note(note)
    .takes::<Vec<HostView>>()
    .returns::<Checked>(200);
    api.add(
        "POST /api/v1/host/logins",
        "addLogins",
        "Tries and stores log-ins to hosts, and returns the problem of each",
    )
    .needs(Permission::Operate)
    .note(note)
    .takes::<Vec<Introduction>>()
    .returns::<Vec<Option<String>>>(200);
    api.add(
        "GET /api/v1/host/restart",
        "hostRestart",
        "The last operation that has rebooted the controller's own host",
    )
    .needs(Permission::Operate)
    .returns::<Option<HostRestart>>(200);
}

/// The socket for the accounts of this host. Its folder belongs to the controller's unit.
pub(super) fn listen(context: &Context) -> Result<Option<Listening>, Failure> {
    let path = Path::new(ACCOUNTS_SOCKET);
    if !own_key::exists(&context.paths) || !path.parent().is_some_and(Path::exists) {
        return Ok(None);
    }
    Ok(Some(Listening::bind_for_accounts(path).map_err(anyhow::Error::from)?))
}

async fn check(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Json(views): Json<Vec<HostView>>,
) -> Result<Json<Checked>, Problem> {
    logins::check(&views, &caller.name, &context).await.map(Json).map_err(|failure| problem(&failure))
}

async fn introduce(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Json(all): Json<Vec<Introduction>>,
) -> Result<Json<Vec<Option<String>>>, Problem> {
    logins::add(&all, &caller.name, &context).await.map(Json).map_err(|failure| problem(&failure))
}

async fn restart(State(context): State<Context>) -> Result<Json<Option<HostRestart>>, Problem> {
    HostRestart::read(&context).map(Json).map_err(|failure| problem(&failure))
}

/// Checks the node of this host after its reboot, and puts it back into service.
async fn finish_restart(context: &Context) -> Result<(), Failure> {
    let Some(mut restart) = HostRestart::read(context)?.filter(|restart| restart.result.is_none()) else {
        return Ok(());
    };
    if restart.boot_id == muster_sys::process::boot_id()? {
        // Its command was ended before the reboot.
        return HostRestart::remove(context);
    }

    let mut command = tokio::process::Command::new("/proc/self/exe");
    command
        .args(restart.finishing_command())
        .env(DIRECT, "true")
        .env(CALLER, "the controller")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let mut output = command.output().await?;
    for _ in 1..FINISHING_TRIES {
        if output.status.success() {
            break;
        }
        tokio::time::sleep(FINISHING_PAUSE).await;
        output = command.output().await?;
    }
    let exit = output.status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(ExitStatus::FAILED.0);
    restart.result = Some(RestartResult { exit, document: String::from_utf8_lossy(&output.stdout).into_owned() });
    restart.write(context)
}
