//! Runs a command through a controller, and connects it to this terminal.

mod installed;
pub(crate) mod queue_backend;
mod routing;
pub(crate) mod saved_plan;
mod session;

use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use muster_api::{CommandRequest, WindowSize};
use muster_app::env::FORWARDED_VARIABLES;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths::Paths;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_console::context::CommandContext;
use muster_console::output::printer::terminal_size;
use muster_remote::contexts::{Contexts, RemoteAccess};
use muster_remote::hosting::upgrade::{self, Placement, Release};
use muster_remote::upload::{self, Upload};
use muster_stdx::percent_encode;
use muster_transport::{ControllerClient, TransportError};
use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerCredentials;

use crate::cli::Global;
use crate::declaration::{Execution, HostStep, Route};

pub(crate) use routing::command_line;

/// The controller that runs a command.
pub(crate) struct RemoteController {
    client: ControllerClient,
    path: String,
    /// Its process id, if it runs on this machine and can access local files.
    process: Option<i32>,
    /// Set if `muster state move` has installed it.
    installation: Option<Box<RemoteAccess>>,
}

/// Who runs a command.
pub(crate) enum Executor {
    /// This process.
    Itself,
    Controller(RemoteController),
}

impl Executor {
    /// Returns the controller of this state folder if one is running and the command needs it. Takes one system call if
    /// there is none.
    pub(crate) fn choose(global: &Global, execution: &Execution) -> Result<Self, Failure> {
        let route = execution.route;
        if global.direct || route == Route::Here {
            return Ok(Self::Itself);
        }
        let contexts = Contexts::read()?;
        if let Some(elsewhere) = contexts.choose(global.context.as_deref())? {
            if execution.host_step == HostStep::Backup && matches!(elsewhere, RemoteAccess::Ssh(_)) {
                return Ok(Self::Itself);
            }
            if route == Route::HereOnly {
                return Err(only_here(global.context.as_ref().or(contexts.current.as_ref()), elsewhere));
            }
            return Ok(Self::Controller(RemoteController {
                client: elsewhere.client()?,
                path: "/api/v1/commands".to_owned(),
                process: None,
                installation: elsewhere.is_installed().then(|| Box::new(elsewhere.clone())),
            }));
        }
        // Commands that only read the local state do not need a controller.
        if !matches!(route, Route::Change(_)) {
            return Ok(Self::Itself);
        }
        let paths = Paths::from_environment()?;
        let socket = ControllerDir::of(&paths).socket;
        // Connecting to a socket without a listener fails immediately.
        let Ok(stream) = UnixStream::connect(&socket) else { return Ok(Self::Itself) };
        let peer = getsockopt(&stream, PeerCredentials).map_err(std::io::Error::from)?;
        let state = percent_encode(&paths.state.to_string_lossy());
        let path = format!("/api/v1/commands?state={state}");
        Ok(Self::Controller(RemoteController {
            client: ControllerClient::local(socket),
            path,
            process: Some(peer.pid()),
            installation: None,
        }))
    }
}

/// Runs the command through the controller. `None`: that controller manages another state folder.
pub(crate) async fn run(
    controller: &RemoteController,
    execution: &Execution,
    context: &CommandContext,
) -> Result<Option<ExitStatus>, Failure> {
    let RemoteController { client, path, process, installation } = controller;
    let words = std::env::args_os().skip(1).map(std::ffi::OsString::into_string).collect::<Result<Vec<_>, _>>();
    let words = words.map_err(|word| {
        let message = format!("`{}` is not UTF-8, which the controller requires", word.to_string_lossy());
        Failure::usage(message, "run the command without the controller: `muster --direct …`")
    })?;
    let words = with_separate_files(words);
    // A terminal would mix messages into the output.
    let pipes = if execution.saved_plan.is_some() { [true; 3] } else { session::pipes() };
    let (columns, rows) = terminal_size();
    let window = WindowSize {
        columns: u16::try_from(columns).unwrap_or(u16::MAX),
        rows: u16::try_from(rows).unwrap_or(u16::MAX),
    };
    let mut upload = match process {
        Some(_) => Upload::default(),
        None => upload::collect(&words, &execution.reading, execution.secrets, context)?,
    };
    if let Err(failure) = Box::pin(controller.require_this_release(execution.host_step, context)).await {
        let has_other_state = process.is_some() && !ControllerDir::of(&context.paths).is_locked()?;
        return if has_other_state { Ok(None) } else { Err(failure) };
    }
    if let Some(access) = installation {
        Box::pin(installed::prepare(access, client, execution, &mut upload, context)).await?;
    }
    let witness = installation.as_ref().and_then(|access| installed::Witness::announce(access, execution, &mut upload));
    let request = CommandRequest {
        files: upload.files,
        words,
        env: std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .filter(|(name, _)| process.is_some() || FORWARDED_VARIABLES.contains(&name.as_str()))
            .collect::<BTreeMap<_, _>>(),
        folder: std::env::current_dir().unwrap_or_else(|_| PathBuf::from("/")),
        window: pipes.contains(&false).then_some(window),
        pipes,
    };
    let mut stream = match client.command(path, &request).await {
        Err(TransportError::Refused { error, .. }) if error.code == "other_state" => return Ok(None),
        result => result.map_err(|error| unreachable(error, *process))?,
    };
    if let Some(copies) = &upload.copies {
        Box::pin(copies.send(&mut stream, context)).await?;
    }
    let following = Box::pin(session::follow(stream, execution, *process));
    let result = match witness {
        Some(witness) => Box::pin(witness.attend(following, context)).await,
        None => following.await,
    };
    match result {
        Err(failure) if installation.is_some() => {
            Box::pin(installed::recover(failure, client, execution, context)).await.map(Some)
        }
        result => result.map(Some),
    }
}

impl RemoteController {
    /// Updates an installed controller first, if the command does that.
    async fn require_this_release(&self, step: HostStep, context: &CommandContext) -> Result<(), Failure> {
        let ask = async || Release::of(&self.client).await.map_err(|error| unreachable(error, self.process));
        let mut release = ask().await?;
        let placement = match (self.installation.as_deref(), self.process) {
            (Some(RemoteAccess::Ssh(access)), _) => {
                if step == HostStep::Upgrade {
                    Box::pin(upgrade::upgrade(access, &release, context)).await?;
                    release = ask().await?;
                } else if step == HostStep::IntroduceHosts
                    && Box::pin(upgrade::catch_up(access, &release, context)).await?
                {
                    release = ask().await?;
                }
                Placement::InstalledBySsh
            }
            (Some(_), _) => Placement::InstalledHere,
            (None, Some(process)) => Placement::Local(process),
            (None, None) => Placement::Elsewhere,
        };
        release.require_same(placement)
    }
}

/// Turns `-fFILE` into two arguments, since files are uploaded if an argument names them.
fn with_separate_files(mut words: Vec<String>) -> Vec<String> {
    let is_file = |word: &String| word.strip_prefix("-f").is_some_and(|path| std::path::Path::new(path).is_file());
    if let Some(at) = words.iter().take_while(|word| *word != "--").position(is_file) {
        let path = words[at].split_off(2);
        words.insert(at + 1, path);
    }
    words
}

/// The error for commands that would affect local clusters while a remote controller is selected.
pub(crate) fn only_here(context: Option<&String>, access: &RemoteAccess) -> Failure {
    let name = context.map_or("", String::as_str);
    let message =
        format!("this command must run on the machine that manages the clusters, but the current context is `{name}`");
    let manner = if access.is_installed() { " with `sudo`" } else { "" };
    let hint = format!(
        "run it on the controller's machine{manner}, or use `--context local` for the clusters of this machine"
    );
    Failure::usage(message, hint)
}

fn unreachable(error: TransportError, process: Option<i32>) -> Failure {
    let hint = match (&error, process) {
        (TransportError::Closed { .. } | TransportError::Timeout { .. }, Some(process)) => {
            format!("check process {process} (`muster serve`), or use `muster --direct …` to work without it")
        }
        _ if error.hint().is_empty() => "`muster --direct …` works without the controller".to_owned(),
        _ => error.hint().to_owned(),
    };
    let status = muster_remote::connect::status_of(&error);
    Failure::of(error, hint, status)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_file_that_is_attached_to_its_option_becomes_an_argument() {
        let split = |line: &str| with_separate_files(line.split(' ').map(str::to_owned).collect()).join(" ");
        assert_eq!(split("plan -fCargo.toml --json"), "plan -f Cargo.toml --json");
        for line in ["logs -fn5 web-1", "exec a -- b -fCargo.toml", "plan -f Cargo.toml"] {
            assert_eq!(split(line), line);
        }
    }

    #[test]
    fn the_error_for_a_hanging_controller_names_its_process_and_a_workaround() {
        let (node, limit) = ("controller".parse().unwrap(), Duration::from_secs(20));
        let failure = unreachable(TransportError::Timeout { node, operation: "a command", limit }, Some(7));
        let Failure::Error { hint, .. } = failure else { panic!("{failure:?}") };
        assert_eq!(hint, "check process 7 (`muster serve`), or use `muster --direct …` to work without it");
    }
}
