//! Stores what a kind of step has to know about its own changes, beside the ledger.

use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ledger::Ledger;
use crate::apply::steps::undo::digest;
use crate::apply::steps::{StepError, files};

impl Ledger<'_> {
    /// A folder for the record with this key, and for any files that belong to it.
    pub(in crate::apply) fn record_folder(&self, key: &str) -> PathBuf {
        self.folder.join("kinds").join(digest(key.as_bytes()))
    }

    pub(in crate::apply) fn record<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, StepError> {
        let folder = self.record_folder(key);
        self.read_json(&folder.join("record.json"), &folder)
    }

    pub(in crate::apply) fn put_record(&self, key: &str, record: &impl Serialize) -> Result<(), StepError> {
        self.write_json(&self.record_folder(key).join("record.json"), record)
    }

    pub(crate) fn remove_record(&self, key: &str) -> Result<(), StepError> {
        files::remove_tree(&self.record_folder(key))
    }
}
