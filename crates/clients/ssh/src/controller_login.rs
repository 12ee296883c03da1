//! Describes how an installed controller logs in to hosts.

use std::path::PathBuf;

/// How a controller logs in with its own key. The settings `config`, `key` and `jump` describe the computers of people.
#[derive(Debug, Clone)]
pub struct ControllerLogin {
    /// The settings of `ssh`, with the key and the accounts of the person who has sent the command.
    pub config: PathBuf,
    /// Replaces `config` if the cluster has a stored password for `sudo`, with the accounts to which that belongs.
    pub config_for_password: Option<PathBuf>,
    /// The folder in which refusals of the key and of passwords are noted.
    pub refusals: PathBuf,
    /// No person has sent the command.
    pub is_unattended: bool,
    /// The controller's address, as `muster context add` takes it.
    pub server: String,
    /// The public keys of the person who has sent the command.
    pub personal_keys: Vec<String>,
    /// The name of that person's [`witness`](crate::witness).
    pub witness: Option<String>,
    /// The hosts on which the key is not meant for that person's clusters, in lower case.
    pub reserved_hosts: Vec<String>,
}
