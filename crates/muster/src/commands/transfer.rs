//! `muster data transfer`: lists, awaits and cancels copies between storage systems.

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::age;
use muster_cluster::context::Context;
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_copy::describe;
use muster_copy::transfers::{cancel, wait};
use muster_storage::{State, Transfer};
use schemars::JsonSchema;
use serde::Serialize;

use crate::commands::copy::report::print_failures;
use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::storage::{self, failure};

/// List, await and cancel copies between storage systems
///
/// `muster copy --background` starts a transfer. It continues after a crash or a reboot, as soon as a controller runs, or one of
/// these commands. Other copies are listed while they run, and while they have unfinished uploads.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster data transfer ls\n  muster data transfer wait 3f2a\n  muster data transfer cancel 3f2a"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// List the transfers of the last 30 days
    #[command(after_help = "Examples:\n  muster data transfer ls --json")]
    Ls,
    /// Wait until transfers have ended; the exit code is 1 unless all are done
    #[command(after_help = "Examples:\n  muster data transfer wait 3f2a")]
    Wait {
        /// Ids, or their beginnings; default: all that have not ended, and those that have failed since the last `wait`
        ids: Vec<String>,
    },
    /// Stop transfers, and remove their unfinished uploads; complete files stay
    #[command(after_help = "Examples:\n  muster data transfer cancel 3f2a")]
    Cancel {
        /// Ids, or their beginnings
        #[arg(required = true)]
        ids: Vec<String>,
    },
}

/// Copies between storage systems.
#[derive(Serialize, JsonSchema)]
pub(crate) struct TransferList {
    version: Version,
    transfers: Vec<Transfer>,
}

documents! {
    const DOCUMENTS:
    "transfer-cancel" | "transfer-ls" | "transfer-wait" => TransferList,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("data", 1, "transfer")),
    documents: &[DOCUMENTS],
    execution: |args| match &args.verb {
        Verb::Cancel { ids } => Execution {
            order: Some(AuditedCommand::from(format!("transfer cancel {}", ids.join(" ")))),
            ..Execution::new(Route::Look(Permission::Admin))
        },
        _ => Execution::new(Route::Look(Permission::Admin)),
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

pub(crate) async fn perform(args: Args, context: &Context) -> Result<TransferList, Failure> {
    let transfers = storage::transfers(context);
    transfers.ensure_runner().map_err(failure)?;
    let all = transfers.list();
    let transfers = match args.verb {
        Verb::Ls => all,
        Verb::Wait { ids } => wait(&transfers, &all, &ids, context).await?,
        Verb::Cancel { ids } => cancel(&transfers, &all, &ids, context).await?,
    };
    Ok(TransferList { version: VERSION, transfers })
}

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    let is_waiting = matches!(args.verb, Verb::Wait { .. });
    let list = perform(args, context).await?;
    let shown = &list.transfers;
    let has_failed = is_waiting && shown.iter().any(|transfer| transfer.state != State::Done);
    let status = if has_failed { ExitStatus::FAILED } else { ExitStatus::DONE };
    if !printer.is_text() {
        return printer.json(&list).map(|()| status);
    }

    let row = |transfer: &Transfer| {
        let Transfer { id, state, sources, target, created_at, counts, .. } = transfer;
        let progress =
            if counts.files_total == 0 && *state != State::Running { String::new() } else { describe(counts) };
        [format!("{id:.8}"), state.name().to_owned(), age(*created_at), sources.join(" "), target.clone(), progress]
    };
    printer.line(&table(printer, &["ID", "STATE", "AGE", "SOURCE", "TARGET", "PROGRESS"], shown.iter().map(row)));
    if status != ExitStatus::DONE {
        shown.iter().flat_map(|transfer| &transfer.report).for_each(|report| print_failures(report, printer));
    }
    Ok(status)
}
