//! `muster state backups`: lists the backups in a folder.

use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::{age, bytes};
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_operations::backup::stored::{self, BackupList};

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// List the backups in a folder or a storage system
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster state backups\n  muster state backups s3://lab/muster/")]
pub(crate) struct Args {
    /// A folder or a URL; default: where the controller writes them
    folder: Option<String>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("state", 7, "backups")),
    documents: &[&[DocumentType::of::<BackupList>("state-backups")]],
    execution: |_| Execution::new(Route::HereOnly),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (list, printer) = (stored::list(&crate::backups::open(args.folder, context)?).await?, &context.printer);
    if !printer.is_text() {
        printer.json(&list)?;
    } else if list.backups.is_empty() {
        printer.note(&format!("There are no backups in {}.", list.folder));
    } else {
        let rows = list.backups.into_iter().map(|it| {
            vec![it.name, it.bytes.map(bytes).unwrap_or_default(), it.written_at.map(age).unwrap_or_default()]
        });
        printer.line(&table(printer, &["BACKUP", "SIZE", "AGE"], rows));
    }
    Ok(ExitStatus::DONE)
}
