//! Removes a cluster and its files.

use std::io::{self, ErrorKind};
use std::path::Path;

use muster_console::error::Failure;
use muster_console::output::printer::Tone;
use muster_engine::{Engine, Exit, Outcome};
use muster_types::ClusterName;
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::hosts_file;
use crate::state::migration;

/// How many times a folder is removed into which others may still write.
const REMOVALS_MAX: u32 = 10;

/// Removes a cluster, and its folder when nothing is left. Consumes the engine, which closes the event channel.
pub async fn remove(
    name: &ClusterName,
    engine: Engine,
    token: CancellationToken,
    context: &Context,
) -> Result<Outcome, Failure> {
    context.registry.formats.iter().try_for_each(|format| format.removing(&context.paths, name))?;
    let outcome = engine.down(name, token).await?;
    if outcome.exit == Exit::Done {
        forget(context, name)?;
    }
    Ok(outcome)
}

/// Deletes the files of a cluster of which no machine is left, and the records that other programs' commands have of it.
pub fn forget(context: &Context, name: &ClusterName) -> Result<(), Failure> {
    finish(context, name)?;
    context.registry.formats.iter().try_for_each(|format| format.removed(&context.paths, name))
}

/// Deletes the documents and the folder last: `down` can be run again as long as they exist.
pub fn finish(context: &Context, name: &ClusterName) -> Result<(), Failure> {
    remove_folder(&context.paths.state.join(migration::COPY).join("clusters").join(name.as_str()))?;
    context.documents_of(name).clear()?;
    remove_folder(&context.paths.cluster(name))?;
    if let Err(error) = hosts_file::forget(name) {
        context.printer.note(&format!("{} {error}", context.printer.tone("warning:", Tone::Busy)));
        context
            .printer
            .hint(&format!("remove its lines from {}: `sudo muster hosts --forget {name}`", hosts_file::FILE));
    }
    // Removes the parent folders of clusters and of sockets if they are empty.
    fs_err::remove_dir(context.paths.state.join("clusters")).ok();
    fs_err::remove_dir(&context.paths.runtime).ok();
    Ok(())
}

/// Removes a folder with everything in it. A process that has just opened the cluster may write into it meanwhile, so this is
/// repeated if something is left.
fn remove_folder(folder: &Path) -> io::Result<()> {
    for _ in 1..REMOVALS_MAX {
        match fs_err::remove_dir_all(folder) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            result => return result,
        }
    }
    fs_err::remove_dir_all(folder)
}
