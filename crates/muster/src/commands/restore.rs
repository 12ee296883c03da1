//! `muster state restore`: restores clusters from a backup.

use std::os::fd::AsRawFd as _;
use std::path::PathBuf;

use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_operations::backup::{RestoreResult, read_key, restore, stored};
use muster_types::ClusterName;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Restore the state, keys and secrets of clusters from a backup
///
/// Existing clusters are never overwritten; if only the keys of a cluster were lost, only its keys are restored. Running
/// nodes are taken over, and then refuse orders from other machines that controlled them since. Changes since the backup
/// are corrected by the next `muster up`. It asks first if a controller is still running one of the clusters.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster state restore monday.muster-backup\n  muster state restore monday.muster-backup demo web"
)]
pub(crate) struct Args {
    /// The backup: a file, or a URL as for `muster copy`. Of a folder, the newest one is taken
    file: PathBuf,
    /// Restore only these clusters and the CAs that they use, and no operators, tasks or schedules
    clusters: Vec<ClusterName>,
    /// Restore only this CA of `muster ca`, and only the clusters that are named
    #[arg(long, value_name = "NAME")]
    ca: Vec<String>,
    /// The key of an encrypted backup
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("state", 2, "restore")),
    documents: &[&[DocumentType::of::<RestoreResult>("restore")]],
    execution: |_| Execution::new(Route::HereOnly),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let key = read_key(args.key_file.as_deref())?;
    let text = args.file.to_string_lossy().into_owned();
    let copy = if muster_storage::is_url(&text) || args.file.is_dir() {
        Some(Box::pin(stored::fetch(crate::backups::open(Some(text), context)?, context)).await?.1)
    } else {
        None
    };
    let file = copy.as_ref().map_or(args.file, |copy| format!("/proc/self/fd/{}", copy.as_raw_fd()).into());
    let restored = restore(&file, key.as_ref(), &args.clusters, &args.ca, context).await?;
    if context.printer.is_text() && restored.clusters.is_empty() && args.ca.is_empty() {
        context.printer.note("The backup contains no clusters.");
    } else if !context.printer.is_text() {
        context.printer.json(&restored)?;
    }
    Ok(ExitStatus::DONE)
}
