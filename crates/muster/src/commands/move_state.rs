//! `muster state move`: moves the state to `PostgreSQL`, or back into the state folder.

use std::path::PathBuf;

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::env::{STORE, STORE_KEY_FILE};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::state::relocation::Moved;
use muster_console::context::CommandContext;
use muster_operations::this_machine::move_state::move_state;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Move the state to a database that several controllers share, or back
///
/// Moves clusters, keys, operators, tasks and their output into an empty database of `PostgreSQL`, and stores its URL in your
/// configuration. Clusters keep running; controllers must be stopped. If the command is interrupted, run it again.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster state move postgres://muster@db.example.org/muster --key-file store.key\n  \
                        muster state move sqlite"
)]
pub(crate) struct Args {
    /// The URL of the database without a password, or `sqlite` for the state folder
    #[arg(value_name = "URL")]
    target: String,
    /// The key that encrypts the state in the database: a file with at least 32 random characters
    #[arg(long, value_name = "FILE", env = STORE_KEY_FILE)]
    key_file: Option<PathBuf>,
}

/// The state after it was moved.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct MovedState {
    version: Version,
    /// The URL of the database, or the state folder.
    place: String,
    clusters: usize,
    /// The folder with the files that are no longer used.
    old_files: Option<PathBuf>,
}

documents! {
    const DOCUMENTS:
    "state-move" => MovedState,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("state", 6, "move")),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::HereOnly),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let Moved { place, clusters, configuration, old_files } =
        move_state(&args.target, args.key_file.as_deref(), context).await?;
    let printer = &context.printer;
    if !printer.is_text() {
        printer.json(&MovedState { version: VERSION, place, clusters, old_files })?;
        return Ok(ExitStatus::DONE);
    }
    printer.note(&format!(
        "The state is now in {place}, with {clusters} {}.",
        if clusters == 1 { "cluster" } else { "clusters" }
    ));
    if let Some(file) = configuration {
        printer.note(&format!(
            "Commands find it by {}. Keep a copy of the key: without it, the state is lost.",
            file.display()
        ));
    }
    if let Some(folder) = old_files {
        printer
            .note(&format!("The old files in {} contain keys: delete them when you have a backup.", folder.display()));
    }
    if std::env::var(STORE).is_ok_and(|value| !value.is_empty() && value != args.target) {
        printer.hint(&format!("{STORE} names another place: unset it"));
    }
    Ok(ExitStatus::DONE)
}
