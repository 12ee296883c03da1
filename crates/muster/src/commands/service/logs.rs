//! `muster service logs`: prints the output of a service from all nodes on which it has run.

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_operations::services::{ServiceLogLine, log_lines};
use schemars::JsonSchema;
use serde::Serialize;

/// Print the output of a service from all nodes on which it has run, in the order of its starts
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The service
    name: String,
    /// The number of lines
    #[arg(short = 'n', long, default_value_t = 200, value_name = "N")]
    lines: usize,
}

/// The last lines of a service's output.
#[derive(Debug, Serialize, JsonSchema)]
struct ServiceLog {
    version: Version,
    lines: Vec<ServiceLogLine>,
}

documents! {
    pub(super) const DOCUMENTS:
    "service-logs" => ServiceLog,
}

pub(super) async fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let lines = log_lines(&args.name, args.lines, context).await?;
    if context.printer.is_text() {
        for line in &lines {
            context.printer.line(&line.text);
        }
    } else {
        context.printer.json(&ServiceLog { version: VERSION, lines })?;
    }
    Ok(ExitStatus::DONE)
}
