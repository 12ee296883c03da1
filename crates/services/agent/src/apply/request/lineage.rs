//! Records the last run that the node has seen, and refuses states that lack it.

use std::io;

use muster_api::lineage::{BeginRun, LastRun, Lineage};
use muster_types::Generation;

use crate::apply::{Applier, ApplyRefusal};

const FILE: &str = "last-run.json";

impl Applier {
    /// A damaged record counts as none, since no state could match it.
    pub(in crate::apply) fn last_run(&self) -> Option<LastRun> {
        serde_json::from_slice(&fs_err::read(self.shared.folder.join(FILE)).ok()?).ok()
    }

    pub(in crate::apply) async fn begin_run(&self, request: &BeginRun) -> Result<(), ApplyRefusal> {
        let _turn = self.shared.orders.lock().await;
        self.check(request.generation)?;
        self.accept_lineage(&request.lineage, request.generation)?;
        self.check_generation(request.generation)
    }

    /// The caller holds the lock of orders.
    pub(super) fn accept_lineage(&self, lineage: &Lineage, generation: Generation) -> Result<(), ApplyRefusal> {
        let seen = self.last_run();
        if let Some(run) = seen.as_ref().filter(|run| !lineage.contains(run.mark)) {
            return Err(ApplyRefusal::UnknownRun(run.clone()));
        }

        // A takeover accepts runs only up to the generation that the node reports.
        let Some(run) = lineage.last.as_ref().filter(|run| run.mark.generation <= generation) else { return Ok(()) };
        // The run may be the one that frees a full disk, so it continues.
        if seen.as_ref() != Some(run)
            && let Err(error) = self.store_last_run(run)
        {
            tracing::warn!(%error, "cannot record the run");
        }
        Ok(())
    }

    fn store_last_run(&self, run: &LastRun) -> io::Result<()> {
        muster_stdx::write_atomic(&self.shared.folder.join(FILE), &serde_json::to_vec(run)?, 0o600)
    }
}
