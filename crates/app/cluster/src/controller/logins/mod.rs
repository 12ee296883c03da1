//! Stores how an installed controller logs in to each host: the route, the host's keys, and the accounts that accept its key.
//!
//! It learns all this from administrators, who log in with their own keys and add the controller's.

mod learning;
mod settings;
mod withdrawal;

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_types::Timestamp;
use serde::{Deserialize, Serialize};

use super::installation;
use crate::context::Context;
pub use learning::{Checked, HostView, Introduction, UnknownHost, add, check};
pub use withdrawal::{REMOVE_LINES, set_backup_target, withdraw_all, withdraw_unused};

const NAME: &str = "logins.json";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Logins {
    hosts: Vec<Login>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Login {
    /// The name and the port in the cluster file.
    host: String,
    listed_port: Option<u16>,
    route: Route,
    host_keys: BTreeSet<String>,
    /// The oldest first.
    accounts: Vec<Account>,
    /// The digests of the views that need no further check.
    checked: BTreeSet<String>,
    added_at: Timestamp,
    /// Whether a cluster has held the host.
    was_used: bool,
    is_backup_target: bool,
    /// While a cluster holds the host.
    holding: Option<Holding>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Holding {
    /// The operator who has sent the cluster's stored password for `sudo`.
    password_owner: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Route {
    host_name: String,
    port: u16,
    /// The `place` of another entry.
    jump: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Account {
    name: String,
    /// The commands of this operator use it, so that `sudo` asks for that person's password.
    operator: String,
    /// A cluster file or a URL names it, so it need not be the operator's own.
    is_named: bool,
    has_key: bool,
}

/// Names a host with its port, as `ssh -J` takes it.
pub fn place(host: &str, listed_port: Option<u16>) -> String {
    muster_ssh::Target { port: listed_port, ..muster_ssh::Target::new(host) }.to_string()
}

/// Each host gets a line of its own, so that it can be removed from a home that several hosts share.
pub fn key_line(public_key: &str, place: &str) -> String {
    format!("{public_key} for {place}")
}

/// The accounts that have the key of the controller, which may be the former one of a restored state.
pub fn accounts(context: &Context) -> Result<BTreeSet<String>, Failure> {
    let all = Logins::read(context)?.hosts.into_iter().flat_map(|login| login.accounts);
    Ok(all.filter(|account| account.has_key).map(|account| account.name).collect())
}

/// The accounts of these operators on the hosts that only serve backups or jumps, as `ACCOUNT@HOST`.
pub fn reserved_accounts(operators: &BTreeSet<String>, context: &Context) -> Result<BTreeSet<String>, Failure> {
    let (logins, mut found) = (Logins::read(context)?, BTreeSet::new());
    for login in logins.reserved() {
        let own = login.accounts.iter().filter(|account| operators.contains(&account.operator));
        found.extend(own.map(|account| format!("{}@{}", account.name, login.place())));
    }
    Ok(found)
}

impl Logins {
    fn reserved(&self) -> impl Iterator<Item = &Login> {
        let is_jump = |login: &Login| self.hosts.iter().any(|other| other.route.jump == Some(login.place()));
        self.hosts.iter().filter(move |login| login.holding.is_none() && (login.is_backup_target || is_jump(login)))
    }

    fn read(context: &Context) -> Result<Self, Failure> {
        Ok(installation::documents(context).json(NAME)?.unwrap_or_default())
    }

    fn change(context: &Context, change: impl FnMut(&mut Self)) -> Result<(), Failure> {
        installation::documents(context).update_json(NAME, change)?;
        settings::write(context)
    }

    fn find(&self, place: &str) -> Option<&Login> {
        self.hosts.iter().find(|login| login.place() == place)
    }

    fn put(&mut self, login: Login) {
        self.hosts.retain(|other| other.place() != login.place());
        self.hosts.push(login);
    }
}

impl Login {
    fn place(&self) -> String {
        place(&self.host, self.listed_port)
    }
}
