//! `muster task-data`: fetches the inputs of a task or stores its outputs, in the task's folder. Workers start it.

use std::path::Path;
use std::time::Duration;

use muster_cluster::context::Context;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_executor::DATA_VARIABLE;
use muster_storage::{Access, Connector, InputCache, store_output};
use muster_task::DataFile;
use muster_types::ByteSize;
use sha2::{Digest as _, Sha256};

use crate::declaration::{Declaration, Execution, Route, Run};
use crate::storage::KEYSTONE;

/// The result of a task is worth waiting for its storage.
const OUTPUT_PATIENCE: Duration = Duration::from_mins(10);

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

async fn run(args: Args, context: &Context) -> Result<ExitStatus, Failure> {
    let variable = |name| std::env::var(name).unwrap_or_default();
    let files: Vec<DataFile> = serde_json::from_str(&variable(DATA_VARIABLE)).map_err(anyhow::Error::from)?;
    let (folder, access) = (&context.paths.cache, Access::of_process());
    let connector = Connector::new(KEYSTONE, folder.clone());
    for DataFile { url, path } in files {
        let result = if args.verb == "fetch" {
            let cache = InputCache { folder: folder.join("inputs"), bytes_max: args.cache.0 };
            async { cache.fetch(&connector.open(&url, &access)?, Path::new(&path)).await }.await
        } else {
            let name = [variable("MUSTER_TASK_ID"), variable("MUSTER_ITEM_INDEX"), url.clone()].join(" ");
            let journals = folder.join("outputs").join(hex::encode(Sha256::digest(name)));
            let connector = Connector { patience: OUTPUT_PATIENCE, expects_servers: true, ..connector.clone() };
            async { store_output(Path::new(&path), &connector.open(&url, &access)?, &journals).await }.await
        };
        if let Err(error) = result {
            let hint = if error.hint.is_empty() { String::new() } else { format!("; {}", error.hint) };
            context.printer.note(&format!("cannot {} {path}: {error}{hint}", args.verb));
            return Ok(ExitStatus::FAILED);
        }
    }
    Ok(ExitStatus::DONE)
}
