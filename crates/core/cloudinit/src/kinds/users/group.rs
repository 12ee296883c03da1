//! Declares a group and its members.

use crate::access::{Access, Entry};
use crate::effect::{Item, Items};
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    pub name: String,
    /// Existing users only; users that the document creates list the group themselves.
    pub members: Vec<String>,
}

impl Declared for Group {
    fn hash(&self) -> StepHash {
        Fingerprint::new("group").text("name", &self.name).list("members", &self.members).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::Group(self.name.clone()), None)]
    }

    fn access(&self) -> Vec<Entry> {
        self.members.iter().map(|user| Entry::of(user, Access::Membership(self.name.clone()))).collect()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Account
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}
