//! Receives the content of the next document, and keeps only what the node's documents name.

use std::io;
use std::sync::Arc;

use muster_api::content::{MISSING_MAX, Missing, MissingRequest, Piece};
use muster_cloudinit::content::ContentHash;
use muster_cloudinit::{Copied, Step};

use crate::apply::steps::content::{ContentError, Named};
use crate::apply::steps::kinds::copy;
use crate::apply::{Applier, Shared};

impl Applier {
    pub(in crate::apply) async fn missing_content(&self, request: MissingRequest) -> Result<Missing, ContentError> {
        let parse = |hash: &String| hash.parse::<ContentHash>().map_err(|_| ContentError::Mismatch);
        let files = request.files.iter().map(|hash| parse(hash).map(Named::File));
        let trees = request.trees.iter().map(|hash| parse(hash).map(Named::Tree));
        let named: Vec<Named> = files.chain(trees).collect::<Result<_, _>>()?;
        let missing = self.shared.on_thread(move |shared| shared.machine.content.missing(&named)).await?;
        Ok(Missing { missing: missing.iter().take(MISSING_MAX).map(ToString::to_string).collect() })
    }

    pub(in crate::apply) async fn put_content(&self, pieces: Vec<Piece>) -> Result<(), ContentError> {
        let put = move |shared: &Shared| {
            let result = shared.machine.content.put(&pieces);
            // What has arrived is of no use without the rest, and the disk is nearly full.
            if matches!(result, Err(ContentError::NoRoom { .. } | ContentError::Disk(_))) {
                shared.machine.content.expect_nothing()?;
                shared.delete_unused_content()?;
            }
            Ok(result)
        };
        self.shared.on_thread(put).await?
    }
}

impl Shared {
    /// A failure only leaves more on the disk.
    pub(in crate::apply) async fn tidy_content(self: &Arc<Self>) {
        if self.machine.content.exists()
            && let Err(error) = self.on_thread(Self::delete_unused_content).await
        {
            tracing::warn!(%error, "cannot delete unused content");
        }
    }

    fn delete_unused_content(&self) -> io::Result<()> {
        let named = |copy: &Copied| {
            if copy.is_tree() { Named::Tree(copy.content.hash) } else { Named::File(copy.content.hash) }
        };
        self.machine.content.tidy(|| {
            // A trial stores the current document before the next one begins, so this order misses neither.
            let run = self.lock().run.clone();
            let former = self.former_steps()?;
            let steps = run.iter().flat_map(|run| run.steps()).chain(&former);
            Ok(steps.filter_map(Step::copy).map(named).collect())
        })
    }

    /// Before a trial, whose revert has no owner that could send what the node has lost. Blocks.
    pub(in crate::apply) fn complete_content(&self) {
        let run = self.lock().run.clone();
        for copied in run.iter().flat_map(|run| run.steps()).filter_map(Step::copy) {
            if let Err(error) = copy::upkeep::take_back_content(&self.machine, copied) {
                tracing::warn!(path = copied.path, error = error.one_line(), "cannot keep the content for a revert");
            }
        }
    }
}
