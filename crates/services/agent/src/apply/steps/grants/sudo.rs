//! Asks `sudo` whether an account can become root. All functions block until it has answered.

use muster_api::OwnerLogin;
use serde::{Deserialize, Serialize};

use crate::apply::steps::account_files::is_usable;
use crate::apply::steps::accounts::{Accounts, SHADOW_HASH};
use crate::apply::steps::{Machine, StepError};
use crate::apply::subprocess;

/// Hosts run each order with it.
const SHELL: &str = "/bin/sh";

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
        // Only with a command does the exit code tell what the other user may do.
        if !subprocess::ask(subprocess::command(&sudo, &["-nlU", user, SHELL]))?.is_success() {
            return Ok(Self::Denied);
        }

        // The password of an account in a directory is unknown.
        if Accounts::load(machine)?.shadow.bytes(user, SHADOW_HASH).is_none_or(is_usable) {
            return Ok(Self::Usable);
        }
        let rules = subprocess::output_of(subprocess::command(&sudo, &["-nlU", user]))?;
        Ok(if runs_shell_without_password(&rules) { Self::Usable } else { Self::LacksPassword })
    }
}

/// The last rule that covers the shell decides, and a tag holds for the rest of its line.
fn runs_shell_without_password(rules: &str) -> bool {
    let default = rules.contains("!authenticate");
    let mut result = default;
    for line in rules.lines() {
        let mut is_free = default;
        for word in line.split([' ', ',']) {
            match word {
                "NOPASSWD:" => is_free = true,
                "PASSWD:" => is_free = false,
                "ALL" | SHELL => result = is_free,
                _ => {}
            }
        }
    }
    result
}

/// Also true if that is unknown.
pub(in crate::apply::steps) fn may_use_sudo(machine: &Machine, user: &str) -> bool {
    machine.is_live() && !matches!(SudoRight::of(machine, user), Ok(SudoRight::Denied))
}

/// Whether the owner may log in with this account.
pub(in crate::apply::steps) fn may_be_owner(machine: &Machine, user: &str) -> bool {
    match machine.terms().login() {
        OwnerLogin::None => false,
        OwnerLogin::Account { name, .. } => name == user,
        OwnerLogin::Unknown => user == "root" || may_use_sudo(machine, user),
    }
}
