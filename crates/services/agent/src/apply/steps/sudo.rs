//! Asks `sudo` whether an account can become root. All functions block until it has answered.

use serde::{Deserialize, Serialize};

use super::account_files::is_usable;
use super::accounts::{Accounts, SHADOW_HASH};
use super::{Machine, StepError};
use crate::apply::subprocess;

/// The tag and the option by which sudoers lets a rule work without a password.
const WITHOUT_PASSWORD: [&str; 2] = ["NOPASSWD:", "!authenticate"];

/// What the rules give an account, from the least to the most. Trials store it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::apply) enum SudoRight {
    Denied,
    /// The rules ask for a password, and the account has none. It may have another way to authenticate.
    LacksPassword,
    Usable,
}

impl SudoRight {
    pub(in crate::apply) fn of(machine: &Machine, user: &str) -> Result<Self, StepError> {
        let Some(sudo) = machine.find("sudo") else { return Ok(Self::Denied) };
        // Only with a command does the exit code tell what the other user may do. Hosts run each order with this one.
        if !subprocess::ask(subprocess::command(&sudo, &["-nlU", user, "/bin/sh"]))?.is_success() {
            return Ok(Self::Denied);
        }

        // The password of an account in a directory is unknown.
        if Accounts::load(machine)?.shadow.bytes(user, SHADOW_HASH).is_none_or(is_usable) {
            return Ok(Self::Usable);
        }
        let rules = subprocess::output_of(subprocess::command(&sudo, &["-nlU", user]))?;
        Ok(if WITHOUT_PASSWORD.iter().any(|word| rules.contains(word)) { Self::Usable } else { Self::LacksPassword })
    }
}

/// Also true if that is unknown.
pub(super) fn may_use_sudo(machine: &Machine, user: &str) -> bool {
    machine.is_live() && !matches!(SudoRight::of(machine, user), Ok(SudoRight::Denied))
}
