//! Holds units back before a restore, and ends one that has finished or is given up.

use std::collections::BTreeSet;
use std::io;

use muster_backup::{Fault, INCOMPLETE};
use muster_stdx::{create_private_dir, write_atomic};

use super::choice::CHOSEN;
use super::{JOURNAL, Journal, Phase, units};
use crate::Node;
use crate::files::remove_all;

/// The folder with a file for each entry of data whose `load` has yet to begin. Recipes read it.
const TO_LOAD: &str = "to-load";

impl Node<'_> {
    /// For data that is gone. The agent is about to accept its empty place, and would then start the units that wait.
    pub(crate) fn await_restore(&self, keys: &BTreeSet<String>) -> Result<(), Fault> {
        for data in self.all_data().filter(|data| keys.contains(&data.key) && !data.is_live && !data.copy.is_empty()) {
            self.update_status(&data.key, |status| status.is_being_restored = true)?;
            self.hold_units(&data.key)?;
        }
        Ok(())
    }

    pub(super) fn hold_units(&self, key: &str) -> io::Result<()> {
        self.mark(INCOMPLETE, key)
    }

    pub(super) fn announce_load(&self, key: &str) -> io::Result<()> {
        self.mark(TO_LOAD, key)
    }

    pub(super) fn begin_load(&self, key: &str) -> io::Result<()> {
        remove_all(&self.own(TO_LOAD).join(key))
    }

    fn mark(&self, folder: &str, key: &str) -> io::Result<()> {
        let marker = self.own(folder).join(key);
        marker.parent().map_or(Ok(()), create_private_dir)?;
        write_atomic(&marker, b"", 0o600)
    }

    pub(super) fn release_units(&self, key: &str) -> io::Result<()> {
        remove_all(&self.own(INCOMPLETE).join(key))
    }

    /// The data stays as it is. The journal keeps what is done, in case the owner does not learn of this end.
    pub(crate) fn end_restore(&self) -> Result<(), Fault> {
        let mut journal: Journal = self.read(JOURNAL)?;
        remove_all(&self.own(INCOMPLETE))?;
        remove_all(&self.own(TO_LOAD))?;
        for (key, progress) in journal.data.extract_if(.., |_, progress| progress.phase != Phase::Done) {
            // Its disk may have gone.
            for place in progress.places.iter().filter(|place| place.base.exists()) {
                place.finish()?;
                if place.aside().exists() {
                    self.notice(format!("former data of {key} is in {}", place.aside().display()));
                }
            }
            if let Err(fault) = units::systemctl("start", &progress.stopped_units) {
                self.notice(fault.cause);
            }
        }
        remove_all(&self.own("loading"))?;
        remove_all(&self.own(CHOSEN))?;
        (journal.has_begun_loading, journal.follows_a_load) = (false, false);
        self.write(JOURNAL, &journal)?;
        Ok(self.update_report(|report| report.data.values_mut().for_each(|status| status.is_being_restored = false))?)
    }
}
