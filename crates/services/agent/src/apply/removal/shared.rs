//! Carries out what the owner has decided about files that several nodes may see.

use std::io;

use muster_api::SharedRequest;
use muster_cloudinit::{AuthorizedKeys, Step, keys_of};

use super::{Cause, List};
use crate::apply::steps::undo::Assessment;
use crate::apply::steps::{self, StepError};
use crate::apply::{Applier, ApplyRefusal, Shared};

impl Applier {
    pub async fn settle_shared(&self, request: SharedRequest) -> Result<(), ApplyRefusal> {
        let _turn = self.shared.orders.lock().await;
        self.check_generation(request.generation)?;
        if self.is_busy() {
            return Err(ApplyRefusal::Busy { step: "a step".to_owned() });
        }
        let Some(run) = self.shared.lock().run.clone() else { return Ok(()) };

        let result = self.shared.settle(request, run.steps()).await;
        self.shared.refresh_kept();
        result.map_err(|error| ApplyRefusal::Journal(io::Error::other(error.one_line())))
    }
}

impl Shared {
    async fn settle(&self, request: SharedRequest, steps: &[Step]) -> Result<(), StepError> {
        for (user, keys) in request.keys {
            // An outdated document may have keys that were revoked.
            if keys_of(steps, &user).eq(&keys) && steps::has_shared_keys(&self.machine, &user) {
                steps::ensure_authorized_keys(&self.machine, &AuthorizedKeys { user, keys })?;
            }
        }

        let undoer = self.undoer(steps);
        let mut list = List::read(undoer.folder).map_err(StepError::Journal)?;
        for entry in list.left(steps).iter().filter(|entry| request.released.contains(&entry.effect.item.to_string())) {
            if entry.is_shared || matches!(undoer.assess(&entry.effect), Ok(Assessment::Gone)) {
                list.undo(&undoer, entry, Cause::LeftCluster).await?;
            }
        }
        list.run_reloads(&undoer).await
    }
}
