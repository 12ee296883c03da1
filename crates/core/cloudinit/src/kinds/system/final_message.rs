//! Declares the message that is logged at the end of a document.

use crate::access::Entry;
use crate::effect::Items;
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinalMessage(pub String);

impl Declared for FinalMessage {
    fn hash(&self) -> StepHash {
        Fingerprint::new("final_message").text("message", &self.0).finish()
    }

    fn items(&self, _: &Step) -> Items {
        Vec::new()
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::End
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}
