//! Records the requests for machines that no list has shown yet. They replace the client tokens that a cloud may lack.

use std::collections::HashMap;

use muster_provider::Documents;
use muster_types::MachineId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Result;

pub(crate) struct Requests {
    /// One for each name of a machine. The text is its id, once that is known.
    documents: Documents,
    /// When this process has first waited for each request. The plug-in that sent it had ended by then.
    awaited: Mutex<HashMap<String, Instant>>,
}

impl Requests {
    pub(crate) fn new(documents: &Documents) -> Self {
        Self { documents: documents.at("requests"), awaited: Mutex::default() }
    }

    /// Must be called before the request is sent.
    pub(crate) fn begin(&self, name: &str) -> Result<()> {
        self.awaited.lock().remove(name);
        Ok(self.documents.put(name, "")?)
    }

    pub(crate) fn answered(&self, name: &str, id: &MachineId) -> Result<()> {
        Ok(self.documents.put(name, id.as_str())?)
    }

    /// Its machine was listed, or does not exist.
    pub(crate) fn close(&self, name: &str) -> Result<()> {
        self.awaited.lock().remove(name);
        Ok(self.documents.remove(name)?)
    }

    /// The names of their machines.
    pub(crate) fn open(&self) -> Result<Vec<String>> {
        Ok(self.documents.names()?)
    }

    /// The same for those that were answered with this id.
    pub(crate) fn with_id(&self, id: &MachineId) -> Result<Vec<String>> {
        let all = self.documents.list()?.into_iter();
        Ok(all.filter(|found| found.content == id.as_str().as_bytes()).map(|found| found.name).collect())
    }

    pub(crate) fn awaited_since(&self, name: &str) -> Instant {
        *self.awaited.lock().entry(name.to_owned()).or_insert_with(Instant::now)
    }
}
