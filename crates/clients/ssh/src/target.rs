//! Parses names of hosts: `host`, `user@host:port`, `ssh://user@host:port`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use muster_provider::HostLogin;
use muster_types::NodeSet;
use serde::{Deserialize, Serialize};

/// A host to log in to. Missing values come from the settings of `ssh`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Target {
    /// An address, a name, or a `Host` of `~/.ssh/config`.
    pub host: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// A file with the private key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
    /// Its jump hosts, in the format of `ProxyJump`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jump: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` does not name a host: {reason}")]
pub struct TargetError {
    pub text: String,
    pub reason: &'static str,
}

impl Target {
    pub fn new(host: impl Into<String>) -> Self {
        Self { host: host.into(), user: None, port: None, key: None, jump: None }
    }

    pub fn of_login(login: &HostLogin) -> Self {
        let HostLogin { host, user, port, key, jump, .. } = login.clone();
        Self { host, user, port, key, jump }
    }

    pub fn into_login(self, config: Option<PathBuf>) -> HostLogin {
        let Self { host, user, port, key, jump } = self;
        HostLogin { host, user, port, key, jump, config }
    }

    /// Parses a list with commas, which may contain sets such as `n[01-16]`. Removes duplicates.
    pub fn parse_all(text: &str) -> Result<Vec<Self>, TargetError> {
        let mut depth = 0;
        let parts = text.split(|letter: char| {
            depth += i32::from(letter == '[') - i32::from(letter == ']');
            letter == ',' && depth == 0
        });
        let mut targets = Vec::new();
        for part in parts.map(str::trim).filter(|part| !part.is_empty()) {
            for target in parse_set(part)? {
                if !targets.contains(&target) {
                    targets.push(target);
                }
            }
        }
        Ok(targets)
    }

    /// Rejects names that are unsafe as arguments of `ssh`: a host such as `-oProxyCommand=…` would be an option.
    pub fn check(&self) -> Result<(), TargetError> {
        let wrong = |reason| Err(TargetError { text: self.to_string(), reason });
        match () {
            () if self.host.is_empty() => wrong("the host is missing"),
            () if !is_plain(&self.host) => wrong("a host has letters, digits and `.-_:%` only, and no `-` in front"),
            () if self.user.as_deref().is_some_and(|user| !is_plain(user)) => {
                wrong("a user has letters, digits and `.-_:%` only, and no `-` in front")
            }
            () if self.port == Some(0) => wrong("ports are 1 to 65535"),
            () => Ok(()),
        }
    }
}

fn parse_set(part: &str) -> Result<Vec<Target>, TargetError> {
    let (user, place) = part.rsplit_once('@').map_or(("", part), |(user, place)| (user, place));
    // One in brackets is an address of IPv6.
    if !place.contains('[') || place.starts_with('[') && place.matches(':').count() > 1 {
        return Ok(vec![part.parse()?]);
    }
    let (set, port) = place.rsplit_once(':').map_or((place, ""), |(set, port)| (set, port));
    let wrong = || TargetError { text: part.to_owned(), reason: "it is not a set such as n[01-16]" };
    let set = NodeSet::parse(set).map_err(|_| wrong())?;
    let names = set.names().ok_or_else(wrong)?;
    let at = if user.is_empty() { "" } else { "@" };
    let colon = if port.is_empty() { "" } else { ":" };
    names.iter().map(|name| format!("{user}{at}{name}{colon}{port}").parse()).collect()
}

fn is_plain(word: &str) -> bool {
    let allowed = |letter: char| letter.is_alphanumeric() || "._-:%+@\\".contains(letter);
    !word.is_empty() && !word.starts_with('-') && word.chars().all(allowed)
}

impl FromStr for Target {
    type Err = TargetError;

    fn from_str(text: &str) -> Result<Self, TargetError> {
        let wrong = |reason| TargetError { text: text.to_owned(), reason };
        let rest = text.strip_prefix("ssh://").map_or(text, |rest| rest.trim_end_matches('/'));
        let (user, place) = match rest.rsplit_once('@') {
            Some((user, place)) => (Some(user.to_owned()), place),
            None => (None, rest),
        };
        let (host, port) = match place.strip_prefix('[') {
            Some(bracketed) => {
                let (host, after) = bracketed.split_once(']').ok_or_else(|| wrong("`]` is missing"))?;
                (host, after.strip_prefix(':'))
            }
            // More than one colon is an address of IPv6.
            None => match place.split_once(':') {
                Some((host, port)) if !port.contains(':') => (host, Some(port)),
                _ => (place, None),
            },
        };
        let port = port.map(str::parse).transpose().map_err(|_| wrong("ports are 1 to 65535"))?;
        let target = Self { user, port, ..Self::new(host) };
        target.check().map_err(|error| wrong(error.reason))?;
        Ok(target)
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        match self.port {
            Some(port) if self.host.contains(':') => write!(f, "[{}]:{port}", self.host),
            Some(port) => write!(f, "{}:{port}", self.host),
            None => f.write_str(&self.host),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_read_as_people_write_them() {
        let shown =
            |text: &str| -> Vec<String> { Target::parse_all(text).unwrap().iter().map(ToString::to_string).collect() };
        assert_eq!(shown("a, ops@b:22,a"), ["a", "ops@b:22"]);
        assert_eq!(shown("ops@n[08-10].lab:2222"), ["ops@n08.lab:2222", "ops@n09.lab:2222", "ops@n10.lab:2222"]);
        assert_eq!(shown("[2001:db8::1]:22,2001:db8::2,ssh://c"), ["[2001:db8::1]:22", "2001:db8::2", "c"]);
        for wrong in ["-oProxyCommand=x", "a b", "a:0", "a:x", "n[1-", "$(x)", "a@"] {
            assert!(Target::parse_all(wrong).is_err(), "{wrong}");
        }
    }
}
