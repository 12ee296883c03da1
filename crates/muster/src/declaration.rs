//! What a command declares about itself: its place in the help, where it runs, who may run it, what it reads and prints.

use std::pin::Pin;

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::RunEnd;
use muster_cluster::file::read::ReadOptions;
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_console::startup::Log;
use muster_remote::upload::SentSecrets;

/// The declaration of a command with the arguments `A`. Each file in `commands` has one, and `commands/mod.rs` lists them.
pub(crate) struct Declaration<A: 'static> {
    /// `None` for commands that are not for people.
    pub(crate) section: Option<Section>,
    /// What it prints with `--json` and `--jsonl`.
    pub(crate) documents: &'static [&'static [DocumentType]],
    pub(crate) execution: fn(&A) -> Execution,
    pub(crate) run: Run<A>,
}

/// The section of `muster --help` that lists a command, and the position there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Section {
    Daily(u8),
    Build(u8),
    Inspect(u8),
    UseNodes(u8),
    Files(u8),
    Manage(u8),
    /// Below another command: its name, the position there, and the command's name there.
    Under(&'static str, u8, &'static str),
}

impl Section {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Daily(_) => "Daily work",
            Self::Build(_) => "Build and change",
            Self::Inspect(_) => "Inspect",
            Self::UseNodes(_) => "Use nodes",
            Self::Files(_) => "Files, recipes and images",
            Self::Manage(_) => "Manage clusters",
            Self::Under(parent, ..) => parent,
        }
    }
}

pub(crate) enum Run<A> {
    Command(for<'c> fn(A, &'c CommandContext) -> Running<'c>),
    /// A program of its own: it starts while the process has one thread, and brings its runtime.
    Program(fn(A) -> ExitStatus),
}

pub(crate) type Running<'c> = Pin<Box<dyn Future<Output = Result<ExitStatus, Failure>> + 'c>>;

/// Runs a command whose plan and outcome the reporter prints. The work returns `None` if the user declines.
pub(crate) fn reported<'c>(work: impl Future<Output = Result<Option<RunEnd>, Failure>> + 'c) -> Running<'c> {
    let work = Box::pin(work);
    Box::pin(async { Ok(work.await?.map_or(ExitStatus::FAILED, |end| end.status())) })
}

/// The failure for a command to which no request of the API leads.
pub(crate) fn no_operation() -> Failure {
    Failure::usage("this is not an operation", "run it as a command")
}

/// How a command is executed. `Execution::new` has the values that suit most commands.
pub(crate) struct Execution {
    pub(crate) route: Route,
    /// The options for reading the cluster files that the arguments name: a remote controller gets them with all files that
    /// they refer to.
    pub(crate) reading: ReadOptions,
    pub(crate) secrets: SentSecrets,
    /// Where it saves a plan, which a remote controller sends back.
    pub(crate) saved_plan: Option<std::path::PathBuf>,
    pub(crate) input: Input,
    /// Whether it only prints, and so stops when its output is closed.
    pub(crate) ends_with_reader: bool,
    pub(crate) log: Log,
    pub(crate) host_step: HostStep,
    /// What the audit log says. `None` if it is read-only, or if its run is logged with the cluster's events.
    pub(crate) order: Option<AuditedCommand>,
}

impl Execution {
    pub(crate) fn new(route: Route) -> Self {
        Self {
            route,
            reading: ReadOptions::default(),
            secrets: SentSecrets::None,
            saved_plan: None,
            input: Input::Answers,
            ends_with_reader: false,
            log: Log::Nothing,
            host_step: HostStep::None,
            order: None,
        }
    }
}

/// Where a command runs, and the permission that it needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// On this machine: it only concerns this machine, or its own arguments and files.
    Here,
    /// On this machine only: it concerns this machine and its clusters, and cannot be used with a remote controller.
    HereOnly,
    /// It changes no state of clusters, so processes that can read the state run it themselves.
    Look(Permission),
    /// It changes clusters, so the controller runs it if there is one.
    Change(Permission),
}

impl Route {
    /// `None` for commands that controllers do not run.
    pub(crate) fn permission(self) -> Option<Permission> {
        match self {
            Self::Here | Self::HereOnly => None,
            Self::Look(permission) | Self::Change(permission) => Some(permission),
        }
    }
}

/// What the client does itself if its controller is one that `muster state move` has installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostStep {
    None,
    /// It says which hosts of the cluster file the controller cannot log in to.
    NameNewHosts,
    /// It updates a controller of an earlier release, and gives the controller access to those hosts.
    IntroduceHosts,
    /// It updates the controller first, also from another build of this release.
    Upgrade,
    /// It waits for the controller if the command reboots its host.
    AwaitRestart,
    /// It does all the work, as root on the controller's host.
    Backup,
}

/// What a command reads from standard input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Input {
    /// Only answers to prompts.
    Answers,
    /// Everything, from the start.
    Everything,
    /// Every key: it uses the whole terminal.
    Keys,
}
