//! Declares the password of an account, and its lock.

use muster_types::Redacted;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::access::{Access, Entry};
use crate::effect::{AccountField, Item, Items};
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

/// Password and lock are set when the step is new or changed, but never restored: the user may have changed them since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    pub user: String,
    pub secret: Secret,
    pub lock: Lock,
    /// Must be changed at the first login.
    pub expire: bool,
    /// Set only if the user has no password yet.
    pub only_first: bool,
    /// `chpasswd` or `password` sets this user's password after this step, so an existing one is left unchanged.
    pub set_later: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Secret {
    /// Leave the password as it is.
    Keep,
    /// A hash in the format of `crypt`.
    Hashed(Redacted<String>),
    Plain(Redacted<String>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lock {
    Locked,
    /// The default. An account of an existing host keeps its lock as it is, unless the cluster has created the account.
    LockedIfNew,
    Unlocked,
    AsIs,
}

impl Declared for Password {
    fn hash(&self) -> StepHash {
        let (kind, secret) = match &self.secret {
            Secret::Keep => ("keep", None),
            Secret::Hashed(hash) => ("hashed", Some(hash.expose().as_str())),
            Secret::Plain(text) => ("plain", Some(text.expose().as_str())),
        };
        let lock = match self.lock {
            // Journals have one hash for both, and another hash would set the passwords again.
            Lock::Locked | Lock::LockedIfNew => "locked",
            Lock::Unlocked => "unlocked",
            Lock::AsIs => "as is",
        };
        Fingerprint::new("password")
            .text("user", &self.user)
            .text("secret_kind", kind)
            .optional("secret", secret)
            .text("lock", lock)
            .flag("expire", self.expire)
            .flag("only_first", self.only_first)
            .finish()
    }

    fn items(&self, _: &Step) -> Items {
        let user = self.user.clone();
        let item = match &self.secret {
            Secret::Hashed(hash) if self.only_first => {
                Item::FirstPassword { user, sha256: hex::encode(Sha256::digest(hash.expose())) }
            }
            Secret::Keep if self.lock != Lock::Locked => return Vec::new(),
            Secret::Keep | Secret::Hashed(_) | Secret::Plain(_) => {
                Item::Setting { user, field: AccountField::Password }
            }
        };
        vec![(item, None)]
    }

    fn access(&self) -> Vec<Entry> {
        let opens = self.secret != Secret::Keep || self.lock == Lock::Unlocked;
        let password = opens.then(|| Access::Password(self.hash().to_string()));
        let lock = (self.lock == Lock::Locked).then_some(Access::Lock);
        password.into_iter().chain(lock).map(|access| Entry::of(&self.user, access)).collect()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Setting
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}
