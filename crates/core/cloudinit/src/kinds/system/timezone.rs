//! Declares the time zone.

use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

/// A name such as `Europe/Budapest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timezone(pub String);

impl Declared for Timezone {
    fn hash(&self) -> StepHash {
        Fingerprint::new("timezone").text("zone", &self.0).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::Timezone, None), (Item::File("/etc/timezone".to_owned()), None)]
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
