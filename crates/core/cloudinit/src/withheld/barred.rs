//! Takes the accounts and keys of people who have left out of any step, whatever its document says.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Access, Entry};
use crate::access::lines_of;
use crate::{FileStep, StepKind};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Barred {
    pub accounts: BTreeSet<String>,
    /// Of web servers, in lower case.
    pub logins: BTreeSet<String>,
    /// Public keys of SSH, in base64.
    pub keys: BTreeSet<String>,
}

impl Barred {
    pub fn has_key_of(&self, line: &str) -> bool {
        line.split_whitespace().any(|word| self.keys.contains(word))
    }

    pub fn restrict<'a>(&self, kind: &'a StepKind) -> Cow<'a, StepKind> {
        let staying = |user: &String, keys: &[String]| -> Vec<String> {
            keys.iter().filter(|line| !self.accounts.contains(user) && !self.has_key_of(line)).cloned().collect()
        };
        Cow::Owned(match kind {
            _ if *self == Self::default() => return Cow::Borrowed(kind),
            StepKind::User(user) => {
                let mut user = user.clone();
                user.ssh_authorized_keys = staying(&user.name, &user.ssh_authorized_keys);
                if self.accounts.contains(&user.name) {
                    // Either setting would open the account again.
                    (user.expires_day, user.has_ended) = (None, true);
                    user.sudo.clear();
                }
                StepKind::User(user)
            }
            StepKind::AuthorizedKeys(keys) => {
                let mut keys = keys.clone();
                keys.keys = staying(&keys.user, &keys.keys);
                StepKind::AuthorizedKeys(keys)
            }
            StepKind::File(file) if let Some(restricted) = self.restrict_file(file) => StepKind::File(restricted),
            _ => return Cow::Borrowed(kind),
        })
    }

    /// `None` if the file has no such key or login.
    pub fn restrict_file(&self, file: &FileStep) -> Option<FileStep> {
        let is_barred = |Entry { user, access }: &Entry| match access {
            Access::KeyInFile { line, .. } => self.has_key_of(line),
            Access::Login { .. } => user.as_ref().is_some_and(|user| self.logins.contains(&user.to_lowercase())),
            _ => false,
        };
        let (ended, kept): (Vec<_>, Vec<_>) =
            lines_of(file).into_iter().partition(|(_, entry)| entry.as_ref().is_some_and(is_barred));
        let content = kept.iter().flat_map(|(line, _)| line.bytes()).collect();
        (!ended.is_empty()).then(|| FileStep { content, ..file.clone() })
    }
}
