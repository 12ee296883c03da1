//! Declares that no file or link may be at a path.

use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

/// The path is absolute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Absent(pub String);

impl Declared for Absent {
    fn hash(&self) -> StepHash {
        Fingerprint::new("absent").text("path", &self.0).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::Absence(self.0.clone()), None)]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::File
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}
