//! `muster down`: removes a cluster, and checks that nothing of it is left.

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::RunEnd;
use muster_cluster::context::Context;
use muster_console::context::CommandContext;
use muster_console::output::Printer;
use muster_console::output::outcome::{removed, summary};
use muster_operations::lifecycle::down::{DownRequest, Removal, down, preview};
use muster_plan::Plan;
use muster_remote::upload::SentSecrets;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Remove a cluster: its machines, their data and its keys; then check that nothing is left
///
/// After a failure or interruption, run it again: it resumes where it stopped.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster down quickstart\n  muster down examples/quickstart.yaml --yes\n  \
                  muster down lab --dry-run\n  muster down lab --keep-files\n  muster down lab --give-up")]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub(crate) struct Args {
    /// The cluster, by name or by file
    cluster: Option<String>,
    /// Existing hosts: keep the files, mounts and account settings of the cluster, instead of undoing them
    #[arg(long)]
    keep_files: bool,
    /// Forget the cluster and its keys even if hosts or a cloud cannot be reached; lists what may remain
    #[arg(long)]
    give_up: bool,
    /// Also delete the machines that store backups of data
    #[arg(long)]
    delete_backups: bool,
    /// Only show what would be removed
    #[arg(long, conflicts_with = "give_up")]
    dry_run: bool,
}

/// What `muster down` would remove.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RemovalPreview {
    #[serde(flatten)]
    plan: Plan,
}

pub(crate) enum Performed {
    Preview(RemovalPreview),
    Removal(Removal, ExitStatus),
}

documents! {
    const DOCUMENTS:
    "down-dry-run" => RemovalPreview,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Build(10)),
    documents: &[DOCUMENTS, &[DocumentType::of::<muster_app::outcome::RunResult<'_>>("down")]],
    execution: |args| {
        let route = if args.dry_run { Route::Look } else { Route::Change };
        Execution { secrets: SentSecrets::Credentials, ..Execution::new(route(Permission::Operate)) }
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    let (removal, status) = match perform(args, context).await? {
        Performed::Preview(preview) => return show_preview(&preview, printer).map(|()| ExitStatus::DONE),
        Performed::Removal(removal, status) => (removal, status),
    };

    match removal {
        Removal::NothingLeft(_) | Removal::Declined => {}
        Removal::Forgotten(_) if printer.is_text() => {}
        Removal::Removed { outcome, left } if printer.is_text() => {
            let took = muster_app::units::duration(outcome.took.as_millis());
            printer.note(&format!("{}: {}, {left} is left, in {took}", outcome.cluster, removed(&outcome, printer)));
        }
        Removal::Removed { outcome, .. } | Removal::Incomplete(outcome) | Removal::Forgotten(outcome) => {
            summary(&RunEnd::new(outcome, status), printer)?;
        }
    }
    Ok(status)
}

pub(crate) async fn perform(args: Args, context: &Context) -> Result<Performed, Failure> {
    let Args { cluster, keep_files, give_up, delete_backups, dry_run } = args;
    if dry_run {
        let plan = Box::pin(preview(cluster.as_deref(), keep_files, context)).await?;
        return Ok(Performed::Preview(RemovalPreview { plan }));
    }

    let reporter = &context.reporter;
    let request = DownRequest { cluster, keep_files, give_up, deletes_backups: delete_backups };
    let (removal, status) = Box::pin(down(request, context)).await?;
    match &removal {
        Removal::NothingLeft(name) => reporter.notice(&format!("{name}: nothing is left")),
        Removal::Declined => reporter.notice("Nothing was changed."),
        Removal::Forgotten(outcome) => {
            for warning in &outcome.warnings {
                reporter.warning(warning);
            }
            let leftovers = outcome.leftovers.join("\n  ");
            reporter.notice(&format!("{} is forgotten. This may remain:\n  {leftovers}", outcome.cluster));
        }
        Removal::Removed { .. } | Removal::Incomplete(_) => {}
    }
    Ok(Performed::Removal(removal, status))
}

fn show_preview(preview: &RemovalPreview, printer: &Printer) -> Result<(), Failure> {
    if !printer.is_text() {
        return printer.json(preview);
    }

    let plan = &preview.plan;
    if plan.is_empty() {
        printer.line(&format!("Only the folder of {} is left, and would be deleted.", plan.cluster()));
    } else {
        printer.line(plan.to_string().trim_end());
    }
    Ok(())
}
