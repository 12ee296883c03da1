//! `muster list-uploads`: prints what a remote controller needs of a cluster file. Hidden; used by the Python package.

use std::future::ready;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_remote::upload;
use muster_remote::upload::SentSecrets;

use crate::declaration::{Declaration, Execution, Route, Run};
use crate::options::ReadingArgs;

/// Prints a cluster file and the files that it refers to, as a JSON list
#[derive(Debug, clap::Args)]
#[command(hide = true)]
pub(crate) struct Args {
    /// The cluster file
    file: String,
    /// Also run the commands of its secrets
    #[arg(long)]
    secrets: bool,
    #[command(flatten)]
    reading: ReadingArgs,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: None,
    documents: &[],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(ready(run(&args, context)))),
};

fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let secrets = if args.secrets { SentSecrets::All } else { SentSecrets::WithoutCommands };
    let upload = upload::collect(&[format!("--file={}", args.file)], &args.reading.options(), secrets, context)?;
    let mut files = upload.files;
    if let Some(copies) = &upload.copies {
        files.extend(copies.as_files()?);
    }
    context.printer.raw(&serde_json::to_vec(&files).map_err(anyhow::Error::from)?);
    Ok(ExitStatus::DONE)
}
