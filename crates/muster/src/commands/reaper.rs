//! `muster reaper`: the process that removes expired clusters. Hidden; started by `up`.

use std::path::PathBuf;

use muster_cluster::expiry::remove_expired;
use muster_console::startup::Log;

use crate::declaration::{Declaration, Execution, Route, Run};

/// Removes expired clusters; started by `up`
#[derive(Debug, clap::Args)]
#[command(hide = true)]
pub(crate) struct Args {
    /// The state folder, shown in process lists
    #[arg(hide = true)]
    folder: PathBuf,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: None,
    documents: &[],
    execution: |_| Execution { log: Log::Background, ..Execution::new(Route::Here) },
    run: Run::Command(|_, context| {
        muster_cluster::store::backend::require_primary();
        Box::pin(remove_expired::run(context))
    }),
};
