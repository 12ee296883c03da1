//! Declares SSH keys of an account that has no step of its own.

use crate::access::{Access, Entry};
use crate::effect::{Item, Items};
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthorizedKeys {
    pub user: String,
    pub keys: Vec<String>,
}

impl Declared for AuthorizedKeys {
    fn hash(&self) -> StepHash {
        Fingerprint::new("authorized_keys").text("user", &self.user).list("keys", &self.keys).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::KeysFile(self.user.clone()), None)]
    }

    fn access(&self) -> Vec<Entry> {
        self.keys.iter().map(|key| Entry::of(&self.user, Access::Key(key.clone()))).collect()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Setting
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}
