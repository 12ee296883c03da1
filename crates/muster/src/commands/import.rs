//! `muster file import`: converts files of other tools into an equivalent cluster file.

use std::future::ready;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_compat_occopus::convert;
use muster_console::context::CommandContext;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Convert files of another tool into an equivalent cluster file
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster file import occopus tutorials/slurm-cluster --provider local\n  muster file import occopus \
                        infra.yaml --node-definitions nodes.yaml -o demo/cluster.yaml\n  muster file import flock ~/flock"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Occopus(convert::Args),
    Flock(muster_flock::import::Args),
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("file", 4, "import")),
    documents: &[muster_compat_occopus::convert::DOCUMENTS, muster_flock::import::DOCUMENTS],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(ready(run(&args, context)))),
};

fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    match &args.command {
        Command::Occopus(args) => convert::run(args, context),
        Command::Flock(args) => muster_flock::import::run(args, context),
    }
}
