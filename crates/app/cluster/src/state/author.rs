//! Finds out who runs a command, for the records of versions and keys.

use muster_sys::accounts::Database;

use crate::context::Context;

/// The variable that replaces `USER@HOST`, for shared accounts and for jobs whose host names change.
const AUTHOR: &str = "MUSTER_AUTHOR";
const AUTHOR_CHARS_MAX: usize = 100;

/// An operator of a controller cannot choose another name.
pub(crate) fn of(context: &Context) -> String {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    let name = context.caller.clone().or_else(|| variable(AUTHOR)).unwrap_or_else(|| {
        let own = || Database::system().user_name(nix::unistd::getuid().as_raw());
        format!("{}@{}", variable("SUDO_USER").unwrap_or_else(own), host())
    });
    name.chars().filter(|letter| !letter.is_control()).take(AUTHOR_CHARS_MAX).collect()
}

pub(crate) fn host() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}
