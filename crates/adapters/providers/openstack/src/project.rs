//! Holds what all operations on one project of the cloud share.

use std::collections::BTreeMap;

use muster_provider::Documents;
use parking_lot::Mutex;

use crate::api::Api;

const WARNINGS_MAX: usize = 1000;

pub(crate) struct Project {
    pub(crate) api: Api,
    /// The provider's documents of the cluster.
    pub(crate) documents: Documents,
    /// Until the engine shows them.
    pub(crate) warnings: Mutex<Vec<String>>,
    /// What each running create waits for, by its token.
    pub(crate) waits: Mutex<BTreeMap<String, String>>,
    /// Held while an unused floating IP is chosen, so that two nodes do not take the same.
    pub(crate) choosing_address: tokio::sync::Mutex<()>,
}

impl Project {
    pub(crate) fn new(api: Api, documents: Documents) -> Self {
        Self { api, documents, warnings: Mutex::default(), waits: Mutex::default(), choosing_address: ().into() }
    }

    pub(crate) fn warn(&self, warning: String) {
        let mut warnings = self.warnings.lock();
        if warnings.len() < WARNINGS_MAX {
            warnings.push(warning);
        }
    }
}
