//! `muster state backup`: writes the state and keys of all clusters into one file.

use std::path::PathBuf;

use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_operations::backup::{BackupResult, back_up, read_key};

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Write the state of all clusters, with their keys and secrets, into one file
///
/// Also contains named CAs, hosts, services, tasks, schedules, operators, the controller's keys and the audit log. Commands may run
/// meanwhile: the backup is consistent. It contains keys that give full control over every node, so only its owner can read
/// it (0600): store it like passwords. It does not contain the data of nodes.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster state backup\n  muster state backup /mnt/safe/monday.muster-backup\n\n\
                        Restore it with `muster state restore FILE`.")]
pub(crate) struct Args {
    /// The file, which must not exist yet; default: muster-DATE.muster-backup in this folder
    file: Option<PathBuf>,
    /// Encrypt it with this key: a file with at least 32 random characters
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("state", 1, "backup")),
    documents: &[&[DocumentType::of::<BackupResult>("backup")]],
    execution: |_| Execution::new(Route::HereOnly),
    run: Run::Command(|args, context| Box::pin(async move { run(args, context) })),
};

fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let key = read_key(args.key_file.as_deref())?;
    let written = back_up(args.file, key.as_ref(), &crate::storage::transfers(context), context)?;
    if !context.printer.is_text() {
        context.printer.json(&written)?;
        return Ok(ExitStatus::DONE);
    }
    let BackupResult { file, clusters, bytes, has_queue, authorities, .. } = written;
    let size = muster_app::units::bytes(bytes);
    let noun = if clusters == 1 { "cluster with its" } else { "clusters with their" };
    let queue = if has_queue { ", tasks and schedules" } else { "" };
    let cas = if authorities.is_empty() { String::new() } else { format!(", CAs ({})", authorities.join(", ")) };
    context.printer.note(&format!("{}: {clusters} {noun} keys{queue}{cas}, {size}", file.display()));
    Ok(ExitStatus::DONE)
}
