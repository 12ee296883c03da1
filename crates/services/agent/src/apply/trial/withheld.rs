//! Keeps ended access out of the former configuration, until the owner applies a file on purpose.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use muster_api::OwnerLogin;
use muster_cloudinit::{Step, Withheld};

use crate::apply::{ApplyRefusal, Shared};
use crate::node::records::{self, DamagedRecords, Loss};

const FILE: &str = "withheld.json";

impl Shared {
    /// A damaged record stays, so that no former configuration returns until the owner applies a file.
    pub(in crate::apply) fn withheld(&self) -> io::Result<Withheld> {
        let path = self.folder.join(FILE);
        let refuse = |damaged: &[u8]| {
            DamagedRecords::beside(&path).keep_copy(&path, damaged, Loss::Other)?;
            Err(records::damage(&path))
        };
        Ok(records::read_or_repair(&path, records::parse_json, refuse)?.unwrap_or_default())
    }

    /// Adds what the `new` steps end to the withheld access, apart from the owner's way in.
    pub(in crate::apply) fn withhold(
        &self,
        old: &[Step],
        new: &[Step],
        prunes: bool,
        login: &OwnerLogin,
    ) -> io::Result<()> {
        let mut ended = Withheld::between(old, new, prunes);
        match login {
            OwnerLogin::None => {}
            OwnerLogin::Account { name, key } => {
                let key = key.as_deref().and_then(|line| line.split_whitespace().nth(1));
                ended.spare(|user| user == name, key.unwrap_or_default());
            }
            OwnerLogin::Unknown => ended.spare(|user| self.grants().may_administer(user, old).unwrap_or(true), ""),
        }

        ended.extend(self.withheld()?, new);
        if ended.is_empty() {
            return Ok(());
        }
        records::write(&self.folder.join(FILE), &ended)
    }

    pub(in crate::apply) fn end_withholding(&self) -> io::Result<()> {
        records::remove(&self.folder.join(FILE))
    }

    /// Ends the withheld access that files and settings of accounts give. The caller holds the lock for orders.
    pub(super) async fn apply_restricted(self: &Arc<Self>, wait: Duration) -> Result<(), ApplyRefusal> {
        let current = self.complete_configuration().map_err(ApplyRefusal::Journal)?;
        let Some(current) = current.filter(|_| self.current().is_none()) else {
            return Err(ApplyRefusal::Busy { step: "a step".to_owned() });
        };
        let run = self.return_to(current.request, current.done).await?;
        // The run goes on after the answer.
        tokio::time::timeout(wait, run.finished()).await.ok();
        Ok(())
    }
}
