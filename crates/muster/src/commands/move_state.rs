//! `muster state move`: moves the state to a controller on a host or to `PostgreSQL`, or back into the state folder.

use std::path::PathBuf;
use std::time::Duration;

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::env::{STORE, STORE_KEY_FILE};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::state::relocation::Moved;
use muster_cluster::store::backend::SQLITE;
use muster_console::context::CommandContext;
use muster_operations::access::rotation::{self, Scope};
use muster_operations::this_machine::move_state::move_state;
use muster_remote::contexts::{Contexts, RemoteAccess};
use muster_remote::hosting::{self, HostMove, MoveRequest};
use muster_remote::over_ssh::{SCHEME, SshAccess};
use muster_types::ClusterName;
use schemars::JsonSchema;
use serde::Serialize;

use crate::backups::parse_interval;
use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::remote::only_here;

/// Move the state to a controller on a host, or to a database that several controllers share, or back
///
/// With `ssh://HOST`, it shows a plan, installs the controller on that host, moves the clusters there, replaces their keys, and
/// gives you an encrypted backup. Colleagues then need only their SSH access: `muster context add NAME --server ssh://HOST`.
///
/// With the URL of an empty database of `PostgreSQL`, it moves clusters, keys, operators, tasks and their output there, and stores
/// the URL in your configuration.
///
/// Clusters keep running; controllers on this computer must be stopped. If the command is interrupted, run it again.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster state move ssh://admin\n  \
                        muster state move ssh://admin --backup-to sftp://nas/srv/backups/muster\n  \
                        muster state move postgres://muster@db.example.org/muster --key-file store.key\n  \
                        muster state move sqlite")]
pub(crate) struct Args {
    /// `ssh://HOST`, the URL of a database without a password, or `sqlite` for the state folder of this computer
    #[arg(value_name = "URL")]
    target: String,
    /// The key that encrypts the state in a database, or the backups of a host: a file with at least 32 random characters. For a
    /// host, a missing one is created; default: in your configuration
    #[arg(long, value_name = "FILE", env = STORE_KEY_FILE)]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "With a host")]
struct HostArgs {
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Leave this cluster on this computer
    #[arg(long, value_name = "CLUSTER")]
    keep: Vec<ClusterName>,
    /// Your name as an operator; default: your user name on this computer
    #[arg(long, value_name = "NAME")]
    operator: Option<String>,
    /// Let the controller write encrypted backups into this folder, such as `sftp://HOST/PATH`; `off` ends them
    #[arg(long, value_name = "URL")]
    backup_to: Option<String>,
    /// The time between two of them
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_interval, requires = "backup_to")]
    backup_every: Duration,
}

/// The state after it was moved.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct MovedState {
    version: Version,
    /// The address of the controller, the URL of the database, or the state folder.
    place: String,
    clusters: usize,
    /// The folder with the files that are no longer used.
    old_files: Option<PathBuf>,
    /// With a host: what is done, or would be.
    plan: Vec<String>,
    /// With a host: the backup on this computer.
    backup: Option<PathBuf>,
    /// Its key, if it is encrypted.
    key_file: Option<PathBuf>,
    /// With a host: what remains to be done.
    unfinished: Vec<String>,
}

documents! {
    const DOCUMENTS:
    "state-move" => MovedState,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("state", 6, "move")),
    documents: &[DOCUMENTS],
    execution: |args| {
        // These also work while commands go to the controller on that host.
        let may_use_host = args.target.starts_with(SCHEME) || args.target.eq_ignore_ascii_case(SQLITE);
        Execution::new(if may_use_host { Route::Here } else { Route::HereOnly })
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if args.target.starts_with(SCHEME) {
        return Box::pin(to_host(args, context)).await;
    }
    let contexts = Contexts::read()?;
    let selected = contexts.choose(context.controller.as_deref())?.filter(|_| !context.is_direct);
    let is_back = args.target.eq_ignore_ascii_case(SQLITE);
    match selected {
        Some(RemoteAccess::Ssh(access)) if is_back => {
            Box::pin(from_host(Some(access), args.host.dry_run, context)).await
        }
        Some(other) => Err(only_here(context.controller.as_ref().or(contexts.current.as_ref()), other)),
        None if hosting::is_under_way(&context.paths) && is_back => {
            Box::pin(from_host(None, args.host.dry_run, context)).await
        }
        None if hosting::is_under_way(&context.paths) => {
            Err(Failure::usage("a move to a host is not finished", "repeat it, or run `muster state move sqlite`"))
        }
        None => Box::pin(between_databases(args, context)).await,
    }
}

async fn to_host(Args { target, key_file, host }: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let HostArgs { dry_run, keep, operator, backup_to, backup_every } = host;
    let request =
        MoveRequest { server: target, operator, keep, key_file, backup_to, backup_every, is_dry_run: dry_run };
    let moved = Box::pin(hosting::to_host(&request, context)).await?;
    let printer = &context.printer;
    if let Some((backup, key)) = moved.backup.as_ref().zip(moved.key_file.as_ref()).filter(|_| printer.is_text()) {
        let place = &moved.place;
        printer
            .note(&format!("The state is now in {place}. A colleague runs: muster context add NAME --server {place}"));
        printer.note(&format!(
            "The backup is {}. Keep a copy of its key, {}, in another place.",
            backup.display(),
            key.display()
        ));
        if request.backup_to.is_none() {
            printer.hint(&format!(
                "for scheduled backups on another machine, run `muster state move {place} --backup-to sftp://HOST/PATH`"
            ));
        }
    }
    report(moved, context)
}

async fn from_host(
    selected: Option<&SshAccess>,
    is_dry_run: bool,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let rotate = async |cluster: &ClusterName| {
        let context = Context { cluster: Some(cluster.to_string()), ..context.app.clone() };
        let plan = Box::pin(rotation::plan(Scope::Cluster, &context)).await?;
        let report = Box::pin(plan.apply(&context)).await?;
        for unreached in &report.unreached {
            context
                .reporter
                .problem(&format!("{} has missed the new keys", unreached.name()), "run `muster access enrol`");
        }
        Ok(())
    };
    let moved = Box::pin(hosting::from_host(selected, is_dry_run, rotate, context)).await?;
    if context.printer.is_text() && !is_dry_run {
        context.printer.note(&format!("The state is now in {}.", moved.place));
        if let Some(copy) = &moved.backup {
            context.printer.note(&format!(
                "{} has the controller's last state, with secrets: delete it when you have a backup.",
                copy.display()
            ));
        }
    }
    report(moved, context)
}

fn report(moved: HostMove, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let HostMove { place, clusters, plan, backup, key_file, unfinished } = moved;
    for text in &unfinished {
        context.reporter.warning(text);
    }
    let status = if unfinished.is_empty() { ExitStatus::DONE } else { ExitStatus::PARTLY };
    if !context.printer.is_text() {
        context.printer.json(&MovedState {
            version: VERSION,
            place,
            clusters,
            old_files: None,
            plan,
            backup,
            key_file,
            unfinished,
        })?;
    }
    Ok(status)
}

async fn between_databases(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let HostArgs { dry_run, keep, operator, backup_to, .. } = &args.host;
    if *dry_run || !keep.is_empty() || operator.is_some() || backup_to.is_some() {
        return Err(Failure::usage("these options need a move to or from a host", "see `muster state move --help`"));
    }
    let Moved { place, clusters, configuration, old_files } =
        move_state(&args.target, args.key_file.as_deref(), context).await?;
    let printer = &context.printer;
    if !printer.is_text() {
        let (plan, unfinished) = (Vec::new(), Vec::new());
        printer.json(&MovedState {
            version: VERSION,
            place,
            clusters,
            old_files,
            plan,
            backup: None,
            key_file: None,
            unfinished,
        })?;
        return Ok(ExitStatus::DONE);
    }
    printer.note(&format!(
        "The state is now in {place}, with {clusters} {}.",
        if clusters == 1 { "cluster" } else { "clusters" }
    ));
    if let Some(file) = configuration {
        printer.note(&format!(
            "Commands find it by {}. Keep a copy of the key: without it, the state is lost.",
            file.display()
        ));
    }
    if let Some(folder) = old_files {
        printer
            .note(&format!("The old files in {} contain keys: delete them when you have a backup.", folder.display()));
    }
    if std::env::var(STORE).is_ok_and(|value| !value.is_empty() && value != args.target) {
        printer.hint(&format!("{STORE} names another place: unset it"));
    }
    Ok(ExitStatus::DONE)
}
