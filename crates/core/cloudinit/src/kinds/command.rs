//! Declares an item of `bootcmd` or `runcmd`.

use std::time::Duration;

use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    pub section: Section,
    /// Shell text; words of a list are quoted individually.
    pub text: String,
    /// Whether later commands run even if this one fails, as under cloud-init.
    pub keep_going: bool,
    /// Whether it runs again when it returns to a machine that has kept its effects.
    pub repeats: bool,
    /// Whether it runs again after an edit only because it has `env`, and not because its author has said so.
    pub reruns_unasked: bool,
    /// Time limit; `None` means the default of the executor.
    pub timeout: Option<Duration>,
}

/// The two lists of commands; each runs as one shell script.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Section {
    Boot,
    Run,
}

impl Section {
    pub fn key(self) -> &'static str {
        match self {
            Self::Boot => "bootcmd",
            Self::Run => "runcmd",
        }
    }
}

impl Declared for Command {
    /// Includes the section, but not the position in the list, the `rerun` mark, the timeout and `keep_going`: they do not
    /// change what runs.
    fn hash(&self) -> StepHash {
        Fingerprint::new(self.section.key()).text("text", &self.text).finish()
    }

    fn items(&self, step: &Step) -> Items {
        vec![(Item::Command(step.hash.to_string()), step.undo.clone())]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        match self.section {
            Section::Boot => Purpose::BootCommand,
            Section::Run => Purpose::Command,
        }
    }

    fn execution(&self) -> Execution {
        Execution::Script(self.timeout)
    }
}
