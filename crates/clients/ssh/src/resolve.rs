//! Reads the settings of `ssh` for a host, without a connection.

use std::process::Stdio;

use crate::client::Settings;
use crate::{Problem, SshError, Target};

/// The settings for a host from `~/.ssh/config` and other files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    /// A name or an address.
    pub host: String,
    pub port: u16,
    pub user: String,
    /// `ProxyJump`.
    pub jump: Option<String>,
    /// Whether the connection uses a `ProxyCommand`.
    pub has_proxy_command: bool,
    /// The private keys that `ssh` tries, whether or not they exist.
    pub identity_files: Vec<String>,
    /// The files with the keys of known hosts, whether or not they exist.
    pub known_hosts_files: Vec<String>,
    /// `HostKeyAlias`.
    pub host_key_alias: Option<String>,
}

impl Resolved {
    pub fn is_root(&self) -> bool {
        self.user == "root"
    }

    /// Whether a direct connection to its address may succeed.
    pub fn is_direct(&self) -> bool {
        self.jump.is_none() && !self.has_proxy_command
    }
}

pub(crate) async fn resolve(settings: &Settings, target: &Target) -> Result<Resolved, SshError> {
    let mut command = settings.command();
    command.arg("-G").args(settings.options(target)).arg(&target.host).stdin(Stdio::null());
    let output =
        command.output().await.map_err(|error| SshError::new(target, Problem::NoProgram, error.to_string()))?;
    if !output.status.success() {
        let (problem, detail) = Problem::of_connection(&String::from_utf8_lossy(&output.stderr));
        let problem = if problem == Problem::Lost { Problem::Settings } else { problem };
        return Err(SshError::new(target, problem, detail));
    }
    Ok(read(&String::from_utf8_lossy(&output.stdout), target))
}

/// Parses lines with a key in lower case, a space, and the value.
fn read(text: &str, target: &Target) -> Resolved {
    let value = |key: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
        line.map(str::trim).filter(|value| !value.is_empty() && *value != "none").map(str::to_owned)
    };
    let lists = ["userknownhostsfile", "globalknownhostsfile"].into_iter().filter_map(value).collect::<Vec<_>>();
    Resolved {
        known_hosts_files: lists.iter().flat_map(|list| list.split(' ')).map(str::to_owned).collect(),
        host_key_alias: value("hostkeyalias"),
        host: value("hostname").unwrap_or_else(|| target.host.clone()),
        port: value("port").and_then(|port| port.parse().ok()).unwrap_or(22),
        user: value("user").unwrap_or_default(),
        jump: value("proxyjump"),
        has_proxy_command: value("proxycommand").is_some(),
        identity_files: text.lines().filter_map(|line| line.strip_prefix("identityfile ")).map(str::to_owned).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_ssh_prints_is_read() {
        let text = "user admin\nhostname 10.0.0.9\nport 2222\nproxyjump gate,inner\nproxyusefdpass no\n";
        let expected = Resolved {
            host: "10.0.0.9".to_owned(),
            port: 2222,
            user: "admin".to_owned(),
            jump: Some("gate,inner".to_owned()),
            has_proxy_command: false,
            identity_files: Vec::new(),
            known_hosts_files: Vec::new(),
            host_key_alias: None,
        };
        assert_eq!(read(text, &Target::new("x")), expected);
        assert!(read("hostname x\nproxyjump none\nproxycommand none\n", &Target::new("x")).is_direct());
    }
}
