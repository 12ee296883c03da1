//! Records the last run that the node has seen, and refuses states that lack it.

use std::path::Path;

use muster_api::lineage::{LastRun, Lineage};
use muster_types::Generation;

use crate::node::records::{self, Loss};

const FILE: &str = "last-run.json";

/// A damaged record counts as none, since no state could match it.
pub(super) fn last_run(folder: &Path) -> Option<LastRun> {
    records::read_or_set_aside(&folder.join(FILE), Loss::Other).ok().flatten()
}

/// The error is the run that the lineage lacks. The caller holds the lock of orders.
pub(super) fn accept(folder: &Path, lineage: &Lineage, generation: Generation) -> Result<(), LastRun> {
    let seen = last_run(folder);
    if let Some(run) = seen.as_ref().filter(|run| !lineage.contains(run.mark)) {
        return Err(run.clone());
    }

    // A takeover accepts runs only up to the generation that the node reports.
    let Some(run) = lineage.last.as_ref().filter(|run| run.mark.generation <= generation) else { return Ok(()) };
    // The run may be the one that frees a full disk, so it continues.
    if seen.as_ref() != Some(run)
        && let Err(error) = records::write(&folder.join(FILE), run)
    {
        tracing::warn!(%error, "cannot record the run");
    }
    Ok(())
}
