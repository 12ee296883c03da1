//! `muster state verify`: checks a backup without restoring it.

use std::path::PathBuf;

use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::restore::contents::BackupContents;
use muster_console::context::CommandContext;
use muster_operations::backup::{read_key, stored};

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Check that a backup can be read, and show what it contains; touches no node
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster state verify monday.muster-backup\n  \
                        muster state verify s3://lab/muster/ --key-file backup.key")]
pub(crate) struct Args {
    /// A file or a URL; of a folder, the newest backup; default: where the controller writes them
    backup: Option<String>,
    /// The key of an encrypted backup
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("state", 8, "verify")),
    documents: &[&[DocumentType::of::<BackupContents>("state-verify")]],
    execution: |_| Execution::new(Route::HereOnly),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (key, place) = (read_key(args.key_file.as_deref())?, crate::backups::open(args.backup, context)?);
    let contents = Box::pin(stored::verify(place, key.as_ref(), context)).await?;
    if context.printer.is_text() {
        context.printer.line("The backup can be read completely.");
        for line in contents.lines() {
            context.printer.line(&line);
        }
    } else {
        context.printer.json(&contents)?;
    }
    Ok(ExitStatus::DONE)
}
