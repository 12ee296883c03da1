//! Assembles and runs the controller of `muster serve`.

mod clusters;
pub mod commands;
mod copies;
mod events;
pub mod files;
mod identity;
pub mod interfaces;
mod metrics;
mod monitoring;
mod nodes;
pub mod notify;
pub mod openapi;
pub mod operations;
mod own_host;
mod reconcilers;
mod schedules;
mod standby;
mod state_watch;
mod tasks;
mod web_socket;
mod workers;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use muster_api::EVENT_VERSION;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::state::rollback;
use muster_cluster::store::backend;
use muster_cluster::store::controller_dir::{ControllerDir, Served};
use muster_server::{Controller, ListenError, Listening};
use muster_stdx::Supervisor;
use schemars::JsonSchema;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use crate::commands::CommandLine;
use crate::interfaces::Interface;
use crate::notify::outage::Outage;
use crate::operations::Examine;

pub use crate::monitoring::viewer;
pub use crate::notify::target::NotifyOptions;

/// Before a controller that could not start with a shared database tries again.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// How the controller is reached.
#[derive(Debug, Clone)]
pub struct Endpoint {
    /// The address of the HTTPS server.
    pub listen: SocketAddr,
    /// Additional names by which clients connect to this machine.
    pub names: Vec<String>,
    /// The name or address by which other controllers connect.
    pub advertised: Option<String>,
    /// The group whose members may use the Unix socket.
    pub group: Option<String>,
}

#[derive(Debug, Clone)]
pub struct Options {
    pub endpoint: Endpoint,
    /// Only log which nodes would be repaired.
    pub dry_run: bool,
    pub notify: NotifyOptions,
    /// A worker that cannot reach the controller for this time stops its tasks.
    pub task_lease: Duration,
}

/// Printed as soon as the controller accepts connections.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum Announced<'a> {
    Serving {
        v: u32,
        /// The socket for commands of this user.
        socket: &'a Path,
        /// The address of the HTTPS server.
        address: SocketAddr,
        /// The fingerprint of the CA certificate that signs the controller's certificate.
        fingerprint: &'a str,
    },
    /// Another controller of a shared state is active. `serving` follows when this one takes over.
    Waiting {
        v: u32,
        /// Connections to it are forwarded to the active controller.
        address: SocketAddr,
        active: &'a str,
    },
}

muster_app::documents! {
    /// Those whose types belong to this crate.
    pub const DOCUMENTS:
    "serve" => Announced<'_>,
}

/// What the program that runs the controller adds to it.
#[derive(Clone, Copy)]
pub struct Program<'a> {
    /// Reads the command line of a client, without the program's name. The error is a message for the client.
    pub parse: fn(&[String]) -> Result<CommandLine, String>,
    /// Checks the request for an operation.
    pub examine: Examine,
    /// Interfaces besides the controller's own.
    pub interfaces: &'a [&'a dyn Interface],
    /// Called as soon as the controller accepts connections.
    pub on_ready: &'a dyn Fn(&Announced<'_>) -> Result<(), Failure>,
}

/// Adds the parts of the controller: each adds its routes, services and metrics here. Returns the listener for connections
/// of nodes.
async fn add_parts(
    controller: &mut Controller,
    context: &Context,
    options: &Options,
    outage: Outage,
    program: Program<'_>,
) -> Result<Listening, Failure> {
    let state = state_watch::Watched { outage, ..state_watch::add(controller, context)? };
    // The queue must know of lost commits before it gives out numbers.
    rollback::check(&*state.store, context).await?;
    let queue = tasks::add(controller, context, options.task_lease)?;
    schedules::add(controller, context, state.clone(), queue.clone());
    reconcilers::add(controller, context, &state, &queue, options)?;
    clusters::add(controller, context, state.clone());
    operations::remove_unused_uploads(context);
    let operations = operations::add(controller, context, program.examine);
    if context.shared()?.is_some() {
        operations::takeover::add(controller, operations);
    }
    commands::add(controller, context, program.parse);
    own_host::add(controller, context);
    for interface in program.interfaces {
        interface.add(controller, Arc::new(queue.clone()), context).await?;
    }
    Ok(workers::add(controller, context, state, queue))
}

/// Serves until interrupted.
pub async fn serve(options: Options, program: Program<'_>, context: &Context) -> Result<ExitStatus, Failure> {
    backend::require_primary();
    let supervisor = Supervisor::new();
    let outage = Outage::watch(&supervisor, options.notify.targets()?, context);
    let result = Box::pin(serve_in_turn(options, outage, program, context)).await;
    supervisor.shutdown(Duration::ZERO).await;
    result
}

async fn serve_in_turn(
    options: Options,
    outage: Outage,
    program: Program<'_>,
    context: &Context,
) -> Result<ExitStatus, Failure> {
    let dir = ControllerDir::of(&context.paths);
    let interrupt = context.reporter.resumable("muster serve")?;
    // An old state is converted only while no controller holds the lock.
    if !standby::wait_for_state(&interrupt.token, context).await? {
        return Ok(ExitStatus::DONE);
    }
    let _lock = dir.lock()?;
    let Some(server) = context.shared()? else {
        return Box::pin(serve_actively(options, outage, None, program, &interrupt.token, context)).await;
    };
    let result = match standby::wait_for_turn(&server, &options.endpoint, program, &interrupt.token, context).await {
        Ok(None) => Ok(ExitStatus::DONE),
        Ok(elected) => Box::pin(serve_actively(options, outage, elected, program, &interrupt.token, context)).await,
        Err(failure) => Err(failure),
    };
    match result {
        Err(failure) if backend::is_outage(&failure) && !interrupt.token.is_cancelled() => {
            tokio::time::sleep(RESTART_PAUSE).await;
            Err(standby::restart(&failure.message()).into())
        }
        result => result,
    }
}

/// `elected` is `None` unless the state is shared.
async fn serve_actively(
    mut options: Options,
    outage: Outage,
    elected: Option<standby::Elected>,
    program: Program<'_>,
    token: &CancellationToken,
    context: &Context,
) -> Result<ExitStatus, Failure> {
    let dir = ControllerDir::of(&context.paths);
    let mut controller = Controller::new(dir.operators());
    // The turn lasts until all services have stopped.
    let (_turn, reserved) = elected
        .map(|standby::Elected { turn, listener, address }| {
            options.endpoint.listen = address;
            standby::add(&mut controller, turn.clone());
            (turn, listener)
        })
        .unzip();
    let nodes = add_parts(&mut controller, context, &options, outage, program).await?;
    let identity = identity::open(&dir.authority()?, &options.endpoint)?;
    identity::keep_renewed(&mut controller, &dir, &options.endpoint, identity.tls.clone())?;
    let failed = |error: muster_server::ListenError| {
        let hint = "choose another address with `--listen`, or stop the program that uses it";
        Failure::new(muster_stdx::chain(&error), hint, ExitStatus::FAILED)
    };
    drop(reserved);
    let (https, address) = Listening::bind_tls(options.endpoint.listen, identity.tls).await.map_err(failed)?;
    let socket = socket(&dir.socket, options.endpoint.group.as_deref(), context)?;
    let accounts = own_host::listen(context)?;
    Served::new(address, &options.endpoint.names).write(&dir.folder)?;
    let (v, fingerprint) = (EVENT_VERSION, identity.fingerprint.as_str());
    (program.on_ready)(&Announced::Serving { v, socket: &dir.socket, address, fingerprint })?;
    let result = controller.run([socket, https, nodes].into_iter().chain(accounts).collect(), token.clone()).await;
    // Removes the socket, so that clients notice immediately that there is no controller.
    fs_err::remove_file(&dir.socket).ok();
    result.map_err(anyhow::Error::from)?;
    Ok(ExitStatus::DONE)
}

/// Serves only clusters and operations, at a socket for one client. It repairs nothing, and may run beside a controller.
pub async fn serve_operations(
    socket: &Path,
    examine: Examine,
    on_ready: impl FnOnce(),
    until: CancellationToken,
    context: &Context,
) -> Result<(), Failure> {
    backend::require_primary();
    let mut controller = Controller::new(ControllerDir::of(&context.paths).operators());
    let state = state_watch::add(&mut controller, context)?;
    clusters::add(&mut controller, context, state);
    operations::add(&mut controller, context, examine);
    let listening = Listening::bind_unix(socket, None).map_err(anyhow::Error::from)?;
    on_ready();
    let result = controller.run(vec![listening], until).await;
    fs_err::remove_file(socket).ok();
    Ok(result.map_err(anyhow::Error::from)?)
}

fn socket(path: &Path, group: Option<&str>, context: &Context) -> Result<Listening, Failure> {
    let folder = &context.paths.runtime;
    let group = group.map(group_id).transpose()?;
    let bound = muster_stdx::create_in_private_dir(folder, || {
        if group.is_some() {
            // Members of the group can reach the socket, but not list the folder.
            fs_err::set_permissions(folder, std::os::unix::fs::PermissionsExt::from_mode(0o711))?;
        }
        match Listening::bind_unix(path, group) {
            Err(ListenError::Socket { source, .. }) if source.kind() == ErrorKind::NotFound => Err(source),
            bound => Ok(bound),
        }
    })?;
    bound.map_err(|error| {
        let hint = "the path may be too long, or the folder may belong to another user: set XDG_RUNTIME_DIR to your own folder";
        Failure::new(muster_stdx::chain(&error), hint, ExitStatus::FAILED)
    })
}

fn group_id(group: &str) -> Result<u32, Failure> {
    let listed = muster_sys::accounts::Database::system().group(group)?.map(|group| group.gid);
    listed.or_else(|| group.parse().ok()).ok_or_else(|| {
        Failure::usage(format!("there is no group `{group}` on this machine"), format!("create it: `groupadd {group}`"))
    })
}
