//! `muster task-data`: fetches the inputs of a task or stores its outputs, in the task's folder. Workers start it.

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_copy::task_data::{self, Direction};
use muster_types::ByteSize;

use crate::declaration::{Declaration, Execution, Route, Run};
use crate::storage::KEYSTONE;

/// Fetches the inputs of a task, or stores its outputs
#[derive(Debug, clap::Args)]
#[command(hide = true)]
pub(crate) struct Args {
    /// What to do
    #[arg(value_parser = ["fetch", "store"])]
    verb: String,
    /// The size of the cache of inputs
    #[arg(long, env = "MUSTER_INPUT_CACHE", default_value = "10G")]
    cache: ByteSize,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: None,
    documents: &[],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let direction = if args.verb == "fetch" { Direction::Fetch } else { Direction::Store };
    let (status, shared_files) = task_data::run(direction, args.cache.0, KEYSTONE, context).await?;
    context.printer.raw(&serde_json::to_vec(&shared_files).map_err(anyhow::Error::from)?);
    Ok(status)
}
