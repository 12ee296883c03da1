//! `muster down`: removes a cluster, and checks that nothing of it is left.

use muster_api::Permission;
use muster_cluster::context::Context;
use muster_cluster::expiry::remove_expired;
use muster_cluster::open::{EngineOptions, Ready};
use muster_cluster::remove::{forget, remove};
use muster_cluster::{lease, lost_keys, orphans};
use muster_console::confirm::confirm;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_console::interrupt::Interrupt;
use muster_console::output::DocumentType;
use muster_console::output::events::show;
use muster_console::output::outcome::summary;
use muster_engine::Exit;
use muster_provider::Tags;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Remove a cluster: its machines, their data and its keys; then check that nothing is left
///
/// After a failure or interruption, run it again: it resumes where it stopped.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster down quickstart\n  muster down examples/quickstart.yaml --yes\n  muster down lab --keep-files"
)]
pub(crate) struct Args {
    /// The cluster, by name or by file
    cluster: Option<String>,
    /// Existing hosts: keep the files that the cluster has written, instead of restoring those from before
    #[arg(long)]
    keep_files: bool,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Build(9)),
    documents: &[&[DocumentType::of::<muster_console::output::outcome::Document<'_>>("down")]],
    execution: |_| Execution::new(Route::Change(Permission::Operate)),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &Context) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    let store = context.store()?;
    let name = context.choose(store.as_ref(), args.cluster.as_deref()).await?;
    let opened = match store.cluster(&name).await? {
        Some(_) => context.open(Some(name.as_str())).await?,
        None if !orphans::names(context).await?.contains(&name) => {
            return Err(context.unknown_cluster(store.as_ref(), &name).await?);
        }
        None => match orphans::open(context, &name).await? {
            Some(opened) => {
                lost_keys::refuse(&opened).await?;
                opened
            }
            None => {
                // The record is deleted before the folder: an earlier `down` was interrupted between the two.
                forget(context, &name)?;
                printer.note(&format!("{name}: nothing is left"));
                return Ok(ExitStatus::DONE);
            }
        },
    };
    if args.keep_files {
        opened.provider.keep_files();
    }
    // A node that was never created has no data to lose.
    let made = opened.nodes().await?.iter().filter(|node| node.machine.is_some()).count();
    let listed: Vec<_> = opened.provider.list(&Tags::new()).await?.into_iter().map(|machine| machine.name).collect();
    let nodes = made.max(listed.len());
    let noun = if nodes == 1 { "node" } else { "nodes" };
    if !confirm(&format!("Remove cluster {name} with its {nodes} {noun} and all their data?"), context.yes)? {
        printer.note("Nothing was changed.");
        return Ok(ExitStatus::FAILED);
    }
    let hosts = opened.hosts(printer);
    if let Some(hosts) = &hosts {
        hosts.ask_password(&[], &listed).await?;
    }
    let interrupt = Interrupt::listen(printer, format!("muster down {name}"))?;
    let Ready { engine, events } = opened.engine("down", EngineOptions::default())?;
    lease::take(&engine, &name, context).await?;
    interrupt.token.run_until_cancelled(muster_cluster::run::services::before_down(&opened, context)).await;
    let working = remove(&name, engine, interrupt.token.clone(), context);
    let (outcome, shown) = tokio::join!(working, show(events, &context.printer, &context.paths));
    shown?;
    let left = if hosts.is_some_and(|hosts| hosts.show_remains()) { "nothing else" } else { "nothing" };
    let outcome = outcome?;
    if outcome.exit == Exit::Done {
        remove_expired::settle(context).await?;
    }
    if printer.is_text() && outcome.exit == Exit::Done {
        let took = muster_console::output::table::duration(outcome.took.as_millis());
        printer.note(&format!("{name}: {} removed, {left} is left, in {took}", outcome.removed.len()));
    } else {
        summary(&outcome, printer)?;
    }
    Ok(interrupt.status().filter(|_| outcome.exit != Exit::Done).unwrap_or(ExitStatus(outcome.exit.code())))
}
