//! Finds the public keys by which a host proves its identity. Each is returned as its type and its Base64 text.

use std::collections::BTreeSet;

use tokio::process::Command;

use crate::install::first_contact::{expand_home, output};
use crate::{Resolved, Session, SshError};

const DEFAULT_PORT: u16 = 22;

/// The name under which `known_hosts` lists a host.
pub fn known_hosts_name(host: &str, port: u16) -> String {
    let host = host.to_lowercase();
    if port == DEFAULT_PORT { host } else { format!("[{host}]:{port}") }
}

impl Resolved {
    /// The keys that this user's files list for the host. Keys of CAs and revoked keys are left out.
    pub async fn known_host_keys(&self) -> BTreeSet<String> {
        let name = self.host_key_alias.clone().unwrap_or_else(|| known_hosts_name(&self.host, self.port));
        let mut keys = BTreeSet::new();
        for file in self.known_hosts_files.iter().map(|name| expand_home(name)).filter(|file| file.is_file()) {
            let found = output(Command::new("ssh-keygen").args(["-F", &name, "-f"]).arg(file)).await;
            let entries = found.lines().filter(|line| !line.starts_with(['#', '@']));
            keys.extend(entries.filter_map(|line| key(line.split_once([' ', '\t'])?.1)));
        }
        keys
    }
}

impl Session {
    /// The keys that the host has in the usual place, and those that this user knows for it.
    pub async fn host_keys(&self) -> Result<BTreeSet<String>, SshError> {
        let text = self.run("cat /etc/ssh/ssh_host_*_key.pub 2>/dev/null; exit 0").await?.text()?;
        let mut keys = self.resolved().known_host_keys().await;
        keys.extend(text.lines().filter_map(key));
        Ok(keys)
    }
}

/// Drops the comment.
fn key(line: &str) -> Option<String> {
    let mut words = line.split_whitespace();
    Some(format!("{} {}", words.next()?, words.next()?))
}
