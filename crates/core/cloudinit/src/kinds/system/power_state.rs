//! Declares a reboot or shutdown at the end of a document.

use crate::access::Entry;
use crate::effect::Items;
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PowerState {
    pub mode: PowerMode,
    pub delay_minutes: u32,
    pub message: Option<String>,
    /// Shell text that must exit with 0.
    pub condition: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PowerMode {
    Reboot,
    PowerOff,
    Halt,
}

impl Declared for PowerState {
    fn hash(&self) -> StepHash {
        let mode = match self.mode {
            PowerMode::Reboot => "reboot",
            PowerMode::PowerOff => "poweroff",
            PowerMode::Halt => "halt",
        };
        Fingerprint::new("power_state")
            .text("mode", mode)
            .number("delay_minutes", self.delay_minutes)
            .optional("message", self.message.as_deref())
            .optional("condition", self.condition.as_deref())
            .finish()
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
