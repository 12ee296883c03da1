//! Records, removes and lists files that other parts of the agent write, like those of a document.

use std::sync::Arc;

use muster_cloudinit::{Effect, Item};

use super::Cause;
use super::list::{Entry, List, NOT_PRUNED};
use crate::apply::Applier;
use crate::apply::request::blocking;
use crate::apply::steps::StepError;
use crate::apply::steps::undo::takeover::Occasion;

/// The state of such a file.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Generated {
    Used,
    /// It is removed if the node's document asks for removals.
    Unused,
    /// It is unused, and stays for this reason.
    Kept(&'static str),
}

impl Applier {
    /// Is called before the file is written. A failure must not prevent that; it only means that the file will be kept.
    pub(crate) fn record_generated(&self, path: &str, text: &str, is_own: bool) {
        if let Err(error) = self.shared.undoer(&[]).record_content(path, text.as_bytes(), is_own) {
            tracing::warn!(path, error = error.one_line(), "cannot record a file");
        }
    }

    /// Returns false if it has to be repeated, as while a document is being applied.
    pub(crate) async fn set_generated(&self, path: &str, state: Generated) -> bool {
        let Ok(_turn) = self.shared.orders.try_lock() else { return false };
        if self.is_busy() {
            return false;
        }
        let result = self.update_list(Item::File(path.to_owned()), state).await;
        result
            .inspect_err(|error| tracing::warn!(path, error = error.one_line(), "cannot remove or list a file"))
            .is_ok()
    }

    async fn update_list(&self, item: Item, state: Generated) -> Result<(), StepError> {
        let Some(run) = self.shared.lock().run.clone() else { return Ok(()) };
        let undoer = self.shared.undoer(run.steps());
        let mut list = List::read(undoer.folder).map_err(StepError::Journal)?;
        let entry = |reason: Option<&str>| Entry {
            reason: reason.map(str::to_owned),
            // No cluster file declares such a file, so it is not taken over.
            occasion: Occasion::Return,
            ..Entry::due(Effect { item: item.clone(), step: String::new(), value: None }, None)
        };
        match state {
            Generated::Used if list.has(&item) => list.remove(&item),
            Generated::Used => return Ok(()),
            Generated::Kept(reason) => list.add(entry(Some(reason))),
            Generated::Unused if run.prunes && item.has_left(&list.wanted(run.steps())) => {
                list.add(entry(None));
                list.undo(&undoer, &entry(None), Cause::LeftDocument).await?;
            }
            Generated::Unused => list.add(entry(Some(NOT_PRUNED))),
        }
        list.write(undoer.folder).map_err(StepError::Journal)?;

        let shared = Arc::clone(&self.shared);
        blocking(move || shared.refresh_kept()).await.ok();
        Ok(())
    }
}
