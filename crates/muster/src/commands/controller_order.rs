//! `muster controller-order`: carries out one step of `muster state move` on the controller's host. Hidden.

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::handover::orders::{Order, Refusal};
use muster_console::context::CommandContext;

use crate::declaration::{Declaration, Execution, Route, Run};

/// Reads an order as JSON, and prints its result
#[derive(Debug, clap::Args)]
#[command(hide = true)]
pub(crate) struct Args {}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: None,
    documents: &[],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|_, context| Box::pin(run(context))),
};

async fn run(context: &CommandContext) -> Result<ExitStatus, Failure> {
    let order: Order = serde_json::from_reader(std::io::stdin()).map_err(anyhow::Error::from)?;
    let result = Box::pin(order.carry_out(context)).await.map_err(Refusal::from);
    context.printer.raw(&serde_json::to_vec(&result).map_err(anyhow::Error::from)?);
    Ok(ExitStatus::DONE)
}
