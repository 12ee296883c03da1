//! The Occopus commands under their original names, with the state that only they need: imported node definitions, and the
//! cluster of each infrastructure. Machines are managed by the engine, as for all other commands.

mod args;
mod build;
pub mod convert;
mod definitions;
mod destroy;
mod format;
mod import;
mod infralist;
mod log_format;
mod maintain;
mod records;
mod rest;
pub mod rest_service;
mod scale;
mod scaling;
mod session;
mod settings;
mod state_dir;
mod template_commands;

use std::ffi::OsString;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::context::registry::Registry;
use muster_console::output::{Format, Printer};
use muster_console::startup::{Log, start_log, with_runtime};

use crate::args::Command;
use crate::log_format::OccopusLog;

pub use format::OccopusFormat;

/// Runs one of the programs. `called` is its name, or `muster`, in which case the first argument is the command.
pub fn run(called: &str, words: Vec<OsString>, registry: Registry) -> ExitStatus {
    let command = match args::parse(called, words) {
        Ok(command) => command,
        Err(status) => return status,
    };
    start_log(if matches!(command, Command::RestService(_)) { Log::Faults } else { Log::Nothing });
    let printer = Printer::new(Format::Text);
    let voice = OccopusLog::new(printer.clone());
    let result = with_runtime(registry, printer, None, async |context| dispatch(command, context, &voice).await);
    result.unwrap_or_else(|failure| {
        voice.failure(&failure);
        plain(failure.status())
    })
}

/// The Occopus programs exit with 0 or 1, and scripts compare with 1.
fn plain(status: ExitStatus) -> ExitStatus {
    match status {
        ExitStatus::DONE | ExitStatus::INTERRUPTED => status,
        _ => ExitStatus::FAILED,
    }
}

async fn dispatch(command: Command, context: &Context, voice: &OccopusLog) -> Result<ExitStatus, Failure> {
    let status = match command {
        Command::Import(args) => import::run(&args, context, voice),
        Command::Build(args) => Box::pin(build::run(args, context, voice)).await,
        Command::Scale(args) => scale::run(&args, context, voice),
        Command::Maintain(args) => Box::pin(maintain::run(args, context, voice)).await,
        Command::Destroy(args) => Box::pin(destroy::run(args, context, voice)).await,
        Command::RestService(args) => Box::pin(rest_service::run(args, context, voice)).await,
    }?;
    Ok(plain(status))
}
