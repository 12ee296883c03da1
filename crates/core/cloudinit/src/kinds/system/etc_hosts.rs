//! Declares the effect of `manage_etc_hosts`.

use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

/// The entry for the node's own name in `/etc/hosts`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcHosts {
    pub hostname: String,
    pub fqdn: String,
}

impl Declared for EtcHosts {
    fn hash(&self) -> StepHash {
        Fingerprint::new("etc_hosts").text("hostname", &self.hostname).text("fqdn", &self.fqdn).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::HostsEntry, None)]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Setting
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}
