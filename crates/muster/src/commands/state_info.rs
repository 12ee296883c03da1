//! `muster state info`: shows where the state is, its controllers, and its last backup.

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_console::output::conditions;
use muster_console::output::table::table;
use muster_operations::backup::overview::{StateOverview, overview};

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Show where the state is, which controllers share it, and the last scheduled backup
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster state info\n  muster state info --json")]
pub(crate) struct Args {}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("state", 5, "info")),
    documents: &[&[DocumentType::of::<StateOverview>("state-info")]],
    execution: |_| Execution::new(Route::Look(Permission::Read)),
    run: Run::Command(|_, context| Box::pin(async move { run(context) })),
};

fn run(context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (state, printer) = (overview(context)?, &context.printer);
    if !printer.is_text() {
        printer.json(&state)?;
        return Ok(ExitStatus::DONE);
    }
    printer.line(&format!("The state is in {}", state.place));
    if let Some(server) = &state.server {
        printer.line(&format!("Its controller is {server}"));
    }
    if !state.controllers.is_empty() {
        let rows = state.controllers.iter().map(|controller| {
            vec![controller.address.clone(), if controller.is_active { "active" } else { "standby" }.to_owned()]
        });
        printer.line(&table(printer, &["CONTROLLER", "ROLE"], rows));
    } else if state.is_shared {
        printer.line("No controller is running.");
    }
    match state.backups {
        Some(condition) => conditions::print(printer, &[condition]),
        None if state.server.is_some() => {
            printer.note("No backups are scheduled: see `--backup-to` of `muster state move`.");
        }
        None => printer.note("No backups are scheduled: see `--backup-to` of `muster serve`."),
    }
    Ok(ExitStatus::DONE)
}
