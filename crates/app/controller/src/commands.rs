//! Runs commands for clients (`/api/v1/commands`), each in its own process with the client's terminal.

use std::collections::BTreeMap;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use axum::routing::post;
use axum::{Extension, Router};
use bytes::BytesMut;
use futures_util::StreamExt as _;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use muster_agent::exec::{Pipes, run_known};
use muster_api::{COMMAND_BYTES_MAX, CommandRequest, ExecExit, ExecRequest, Frame, FrameKind, Permission, Role};
use muster_app::env::CALLER;
use muster_app::env::UPLOAD_ROOT;
use muster_app::env::{DIRECT, ERROR_DOCUMENT, FORWARDED_VARIABLES, SSH_CONFIG};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_server::{Caller, ConnectionLimits, Controller, Description, Duplex, LimitReached, Problem, Session};
use muster_stdx::{OnError, Supervisor, chain};
use nix::sys::termios::{LocalFlags, OutputFlags, SetArg, tcgetattr, tcsetattr};
use schemars::JsonSchema;
use serde::Deserialize;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio_util::io::{ReaderStream, StreamReader};

use crate::copies::Client;
use crate::files::unpack;
use crate::web_socket;

const PROTOCOL: &str = "muster-command";
/// Maximum number of concurrent commands, each of which is a process. The owner of the controller has a separate limit.
const COMMANDS_MAX: usize = 64;
/// Maximum for each operator.
const COMMANDS_EACH_MAX: usize = 16;
/// Limit for receiving the complete request.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// At shutdown, limit for commands to reach a point where they can be resumed.
const SHUTDOWN: Duration = Duration::from_secs(30);
/// Variables that are taken from the controller's environment; the others come from the client.
const OURS: [&str; 6] = ["HOME", "XDG_STATE_HOME", "XDG_RUNTIME_DIR", "XDG_CACHE_HOME", "MUSTER_IMAGES", "PATH"];
/// The beginnings of the variables that providers read, besides their own names.
const OF_PROVIDERS: [&str; 11] = [
    "AWS_",
    "OS_",
    "CONTAINER_",
    "OCCOPUS_AUTH_DATA_PATH",
    SSH_CONFIG,
    "SSL_CERT_",
    "XDG_CONFIG_HOME",
    "ALL_PROXY",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
];
/// The role of the caller.
const ROLE: &str = "MUSTER_ROLE";
/// Set if the client's terminal handles echo and line endings instead of the command's own terminal.
pub(crate) const CLIENT_HAS_TERMINAL: &str = "MUSTER_DRAWN_ELSEWHERE";

/// What the controller has to know of a command line before it runs it.
#[derive(Debug, Clone, Copy)]
pub struct CommandLine {
    /// The permission that the caller needs; `None`: controllers do not run the command.
    pub permission: Option<Permission>,
    /// Whether the command uses the whole terminal and receives every key.
    pub takes_keys: bool,
}

type Parse = fn(&[String]) -> Result<CommandLine, String>;

struct Commands {
    context: Context,
    parse: Parse,
    supervisor: Supervisor,
    places: ConnectionLimits,
    owner_places: ConnectionLimits,
}

pub(super) fn add(controller: &mut Controller, context: &Context, parse: Parse) {
    let supervisor = Supervisor::new();
    let commands = Arc::new(Commands {
        context: context.clone(),
        parse,
        supervisor: supervisor.clone(),
        places: ConnectionLimits::new(COMMANDS_MAX, COMMANDS_EACH_MAX),
        owner_places: ConnectionLimits::new(COMMANDS_MAX, COMMANDS_MAX),
    });
    // The permission depends on the command, so it is checked after parsing.
    let routes = Router::new().route("/api/v1/commands", post(take).get(take)).with_state(commands);
    controller.routes(Permission::Read, routes);
    controller.service("commands", |token| async move {
        token.cancelled().await;
        supervisor.shutdown(SHUTDOWN).await;
        Ok::<(), std::convert::Infallible>(())
    });
}

pub(super) fn describe(api: &mut Description) {
    api.inputs().subschema_for::<CommandRequest>();
    api.add("POST /api/v1/commands", "runCommand", "Runs a command line for a terminal; programs use operations instead")
        .needs(Permission::Read)
        .note(
            "Upgrades the connection to `muster-command`. Frames follow in both directions: kind (1 byte), length (4 bytes, big \
             endian), payload. The first frames to the controller (kind 0) hold a CommandRequest as JSON in parts, and an empty \
             one ends it. Then 1 is input, 2 its end, 5 a window size, 6 the number of a signal; from the controller, 3 is \
             output, 4 errors, and 7 the exit. Many commands need more than the permission `read`.",
        )
        .query::<Asked>()
        .returns_nothing(101);
    api.add("GET /api/v1/commands", "runCommandInBrowser", "Runs a command line over a WebSocket")
        .needs(Permission::Read)
        .note(
            "The frames of `POST` travel in binary messages of at most 1 MiB, split at any point. Offer the protocol \
             `muster-command`, and `bearer.TOKEN` instead of the header `Authorization`.",
        )
        .returns_nothing(101);
}

#[derive(Debug, Deserialize, JsonSchema)]
struct Asked {
    /// The client's state folder, if the client expects a controller for it.
    state: Option<PathBuf>,
}

async fn take(
    State(commands): State<Arc<Commands>>,
    Query(asked): Query<Asked>,
    Extension(caller): Extension<Caller>,
    Extension(session): Extension<Session>,
    mut request: Request,
) -> Result<Response, Problem> {
    if asked.state.is_some_and(|state| state != commands.context.paths.state) {
        let message = format!("this controller manages the state in {}", commands.context.paths.state.display());
        return Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, "other_state", message, ""));
    }
    let web_socket = web_socket::accept(request.headers(), PROTOCOL);
    let is_browser = web_socket.is_some();
    let wanted = is_browser || request.headers().get(header::UPGRADE).is_some_and(|protocol| protocol == PROTOCOL);
    let upgrade = request.extensions_mut().remove::<OnUpgrade>().filter(|_| wanted).ok_or_else(|| {
        let message = format!("this route requires an upgrade to {PROTOCOL} or to a WebSocket");
        Problem::new(StatusCode::UPGRADE_REQUIRED, "upgrade_required", message, "")
    })?;
    let places = if caller.is_owner() { &commands.owner_places } else { &commands.places };
    let place = places.take(&caller.name).map_err(|full| {
        let message = match full {
            LimitReached::Caller => format!("{} has reached the limit of {COMMANDS_EACH_MAX} concurrent commands", caller.name),
            LimitReached::All => format!("the limit of {COMMANDS_MAX} concurrent commands is reached"),
        };
        let hint = "stop some, such as `muster gossip monitor` or `muster logs -f`, or use `muster --direct …` on the controller's machine";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "busy", message, hint)
    })?;
    let serving = Arc::clone(&commands);
    let work = async move {
        let _place = place;
        let stream = TokioIo::new(upgrade.await.map_err(|error| chain(&error))?);
        if !is_browser {
            return serving.serve(Box::new(stream), &caller, session).await;
        }
        let (stream, moving) = web_socket::bytes(stream);
        tokio::join!(serving.serve(Box::new(stream), &caller, session), moving).0
    };
    commands.supervisor.spawn("command", OnError::Log, Box::pin(work));
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    response.headers_mut().insert(header::UPGRADE, HeaderValue::from_static(PROTOCOL));
    response.headers_mut().extend(web_socket.unwrap_or_default());
    Ok(response)
}

type Prepared = (ExecRequest, Pipes, Option<TempDir>);

impl Commands {
    async fn serve(&self, stream: Box<dyn Duplex>, caller: &Caller, session: Session) -> Result<(), String> {
        let (reader, mut writer) = tokio::io::split(stream);
        // When the caller is removed, the input ends as if the client had disconnected, which ends the command.
        let mut reader = StreamReader::new(ReaderStream::new(reader).take_until(Box::pin(session.ended())));
        let mut buffer = BytesMut::new();
        let request = tokio::time::timeout(REQUEST_TIMEOUT, read(&mut reader, &mut buffer)).await;
        let request = request.map_err(|_| "timed out waiting for the client's request".to_owned())??;
        let mut prepared = self.prepare(request, caller);
        if let Ok((_, _, Some(root))) = &prepared {
            let mut client = Client { reader: &mut reader, buffer: &mut buffer, writer: &mut writer };
            let received = Box::pin(client.receive_copies(root.path(), caller, &self.context)).await;
            if let Err(failure) = received {
                let error = Some(format!("the controller cannot receive the files: {}", failure.message()));
                prepared = Err(ExecExit { code: failure.status().0.into(), error, stdin_bytes: None });
            }
        }
        match prepared {
            // `_root` keeps the files until the command has ended.
            Ok((order, pipes, _root)) => {
                // Bytes that were read after the request belong to the command's input.
                let rest = std::io::Cursor::new(buffer).chain(reader);
                run_known(&order, pipes, tokio::io::join(rest, writer)).await.map_err(|error| chain(&error))
            }
            Err(refused) => {
                let exit = serde_json::to_vec(&refused).map_err(|error| error.to_string())?;
                let mut wire = BytesMut::new();
                Frame::new(FrameKind::Exit, exit).encode(&mut wire);
                writer.write_all(&wire).await.map_err(|error| error.to_string())?;
                writer.shutdown().await.map_err(|error| error.to_string())
            }
        }
    }

    /// Returns the command to run if the caller has permission: this program with the same arguments, and the folder with the
    /// caller's files.
    fn prepare(&self, mut request: CommandRequest, caller: &Caller) -> Result<Prepared, ExecExit> {
        let refused = |status: ExitStatus, message: String| ExecExit {
            code: status.0.into(),
            error: Some(message),
            stdin_bytes: None,
        };
        let line = (self.parse)(&request.words).map_err(|error| refused(ExitStatus::USAGE, error))?;
        let Some(needed) = line.permission else {
            return Err(refused(ExitStatus::USAGE, "this command can only run on the client's own machine".to_owned()));
        };
        if let Some((message, hint)) = caller.refusal(needed) {
            return Err(refused(ExitStatus::NO_PERMISSION, format!("{message}; {hint}")));
        }
        // The owner sends files only from a browser; they are treated like those of a remote client.
        let is_own = caller.is_owner() && request.files.is_empty();
        // Remote clients may only refer to files that they sent, not to files of the controller's machine.
        let root = if is_own {
            None
        } else {
            let files = ControllerDir::of(&self.context.paths).files().join(&caller.name);
            let unpacked = folder(&files).and_then(|root| unpack(&mut request, root.path()).map(|()| root));
            Some(unpacked.map_err(|failure| refused(failure.status(), failure.message()))?)
        };
        let mut env =
            environment(caller, std::mem::take(&mut request.env), root.as_ref().map(TempDir::path), &self.context);
        if !line.takes_keys {
            env.insert(CLIENT_HAS_TERMINAL.to_owned(), "1".to_owned());
        }
        // The running program, even if its file has been replaced meanwhile.
        let command = std::iter::once("/proc/self/exe".to_owned()).chain(request.words.iter().cloned()).collect();
        let cwd = Some(request.folder.to_string_lossy().into_owned());
        let [stdin, stdout, stderr] = request.pipes;
        let order = ExecRequest { command, env, cwd, user: None, tty: request.window };
        Ok((order, Pipes { stdin, stdout, stderr }, root))
    }
}

/// The environment of a process that works for a caller. With `uploads`, it can read only the files in that folder.
pub(crate) fn environment(
    caller: &Caller,
    mut env: BTreeMap<String, String>,
    uploads: Option<&Path>,
    context: &Context,
) -> BTreeMap<String, String> {
    if let Some(root) = uploads {
        env.retain(|name, _| FORWARDED_VARIABLES.contains(&name.as_str()));
        env.extend(variables_of_providers(context));
        env.insert(CALLER.to_owned(), caller.name.clone());
        env.insert(ROLE.to_owned(), caller.role.to_string());
        env.insert(UPLOAD_ROOT.to_owned(), root.to_string_lossy().into_owned());
    } else if env.keys().all(|name| name == ERROR_DOCUMENT) {
        // Browsers have no environment, but secrets and providers may need one.
        let ours =
            std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        env.extend(ours.filter(|(name, _)| !FORWARDED_VARIABLES.contains(&name.as_str())));
    }
    for name in OURS {
        env.remove(name);
        env.extend(std::env::var(name).ok().map(|value| (name.to_owned(), value)));
    }
    muster_cluster::store::backend::pass_on(&mut env);
    env.insert(DIRECT.to_owned(), "true".to_owned());
    env
}

/// Operators use the controller's credentials, whether it has them in files or in variables.
fn variables_of_providers(context: &Context) -> impl Iterator<Item = (String, String)> {
    let own = context.variable_prefixes().unwrap_or_default().into_iter();
    let prefixes: Vec<String> = own.chain(OF_PROVIDERS.map(str::to_owned)).collect();
    let all = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    all.filter(move |(name, _)| prefixes.iter().any(|prefix| name.to_uppercase().starts_with(prefix)))
}

async fn read(reader: &mut (impl AsyncRead + Unpin), buffer: &mut BytesMut) -> Result<CommandRequest, String> {
    let mut text = Vec::new();
    loop {
        while let Some(frame) = Frame::decode(buffer).map_err(|error| error.to_string())? {
            if frame.kind != FrameKind::Request || text.len() + frame.payload.len() > COMMAND_BYTES_MAX {
                return Err(format!("expected a request of at most {COMMAND_BYTES_MAX} bytes"));
            }
            if frame.payload.is_empty() {
                return serde_json::from_slice(&text).map_err(|error| error.to_string());
            }
            text.extend_from_slice(&frame.payload);
        }
        if reader.read_buf(buffer).await.map_err(|error| error.to_string())? == 0 {
            return Err("the client disconnected".to_owned());
        }
    }
}

/// Whether the user of this process has a permission. Without a controller, users have all permissions.
pub fn caller_may(permission: Permission) -> bool {
    std::env::var(ROLE).map_or(true, |role| role.parse::<Role>().is_ok_and(|role| role.may(permission)))
}

/// Creates a temporary folder, which is deleted when dropped. Resolves links in its path, because files are checked by
/// their location.
fn folder(parent: &Path) -> Result<TempDir, Failure> {
    muster_stdx::create_private_dir(parent)?;
    Ok(tempfile::tempdir_in(parent.canonicalize()?)?)
}

/// In a child of the controller: disables echo and line ending conversion, which the client's terminal handles.
pub fn disable_terminal_processing() {
    if std::env::var_os(CLIENT_HAS_TERMINAL).is_none() {
        return;
    }
    let (stdin, stdout, stderr) = (std::io::stdin(), std::io::stdout(), std::io::stderr());
    for file in [stdin.as_fd(), stdout.as_fd(), stderr.as_fd()] {
        // Only terminals have settings.
        if let Ok(mut settings) = tcgetattr(file) {
            settings.local_flags.remove(LocalFlags::ECHO);
            settings.output_flags.remove(OutputFlags::OPOST);
            tcsetattr(file, SetArg::TCSANOW, &settings).ok();
        }
    }
}
