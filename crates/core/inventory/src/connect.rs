//! Derives the connection settings of hosts from their variables.

use crate::model::Inventory;
use crate::template::fill;
use crate::variables::Ranking;

/// A host with its settings for `ssh`. Missing values come from the configuration of `ssh`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    pub name: String,
    pub address: String,
    pub user: Option<String>,
    pub port: Option<u16>,
    /// A file with the private key.
    pub key: Option<String>,
    /// Further arguments of `ssh`, as written.
    pub arguments: Option<String>,
    /// `ssh`, unless the inventory says otherwise: `local`, `winrm`…
    pub connection: String,
}

impl Host {
    /// The jump hosts in its arguments, in the format of `ProxyJump`.
    pub fn jump(&self) -> Option<String> {
        let words = crate::words::split(self.arguments.as_deref()?)?;
        let mut options = words.iter().enumerate().filter_map(|(number, word)| match word.as_str() {
            "-J" => words.get(number + 1).cloned(),
            "-o" => jump_of_option(words.get(number + 1)?),
            word if word.starts_with("-J") => Some(word[2..].to_owned()),
            word => jump_of_option(word.strip_prefix("-o")?),
        });
        options.next()
    }
}

fn jump_of_option(option: &str) -> Option<String> {
    let (key, value) = option.split_once(['=', ' '])?;
    match key.to_ascii_lowercase().as_str() {
        "proxyjump" => Some(value.trim().to_owned()),
        // The older equivalent of `ProxyJump`.
        "proxycommand" if value.contains("-W %h:%p") || value.contains("-W '[%h]:%p'") => jump_of_command(value),
        _ => None,
    }
}

/// Converts `ssh -W %h:%p -p 2222 -l ops gate` into `ops@gate:2222`.
fn jump_of_command(command: &str) -> Option<String> {
    let (mut host, mut user, mut port) = (None, String::new(), String::new());
    let mut words = crate::words::split(command)?.into_iter().skip(1);
    while let Some(word) = words.next() {
        let (flag, attached) = word.split_at_checked(2).unwrap_or_default();
        let mut value = || if attached.is_empty() { words.next() } else { Some(attached.to_owned()) };
        match flag {
            "-p" => port = format!(":{}", value()?),
            "-l" => user = format!("{}@", value()?),
            "-W" | "-i" | "-o" | "-F" => drop(value()),
            _ if word.starts_with('-') => {}
            _ => host = Some(word),
        }
    }
    Some(format!("{user}{}{port}", host?))
}

impl Inventory {
    /// The hosts that match a pattern: a group, a host, or an expression such as `web:&staging:!web-3`.
    pub fn hosts(&self, pattern: &str) -> Result<Vec<Host>, String> {
        let ranking = self.ranking();
        self.select(pattern)?.into_iter().map(|host| self.connection(host, &ranking)).collect()
    }

    fn connection(&self, host: usize, ranking: &Ranking) -> Result<Host, String> {
        let variables = self.variables(host, ranking);
        let name = self.hosts[host].name.clone();
        let look = |other: Option<&str>, name: &str| match other {
            Some(other) if name == "inventory_hostname" => Some(other.to_owned()),
            Some(other) => self.variables(self.find_host(other)?, ranking).remove(name).flatten(),
            None if name == "inventory_hostname" => Some(self.hosts[host].name.clone()),
            None => variables.get(name).cloned().flatten(),
        };
        // If both names are set, Ansible uses the older one.
        let value = |names: &[&str]| {
            let found = names.iter().rev().find_map(|name| variables.get(*name).cloned().flatten());
            let filled = found.map(|text| fill(&text, &look)).transpose();
            filled.map_err(|expression| {
                format!("`{name}` needs the template `{expression}`, which only Ansible can fill in")
            })
        };
        let port = value(&["ansible_port", "ansible_ssh_port"])?;
        let port = port.map(|port| port.parse().map_err(|_| format!("`{name}` has the port `{port}`")));
        Ok(Host {
            address: value(&["ansible_host", "ansible_ssh_host"])?.unwrap_or_else(|| name.clone()),
            user: value(&["ansible_user", "ansible_ssh_user"])?,
            port: port.transpose()?,
            key: value(&["ansible_private_key_file", "ansible_ssh_private_key_file"])?,
            arguments: value(&["ansible_ssh_common_args"])?,
            connection: value(&["ansible_connection"])?.unwrap_or_else(|| "ssh".to_owned()),
            name,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jump_hosts_are_found_in_arguments() {
        let jump = |arguments: &str| {
            let arguments = Some(arguments.to_owned());
            let (name, address, connection) = (String::new(), String::new(), String::new());
            Host { name, address, user: None, port: None, key: None, arguments, connection }.jump()
        };
        assert_eq!(jump("-o ProxyJump=a@b:22 -o X=no").as_deref(), Some("a@b:22"));
        assert_eq!(jump("-o ProxyCommand=\"ssh -W %h:%p -q a@b\"").as_deref(), Some("a@b"));
        assert_eq!(jump("-o 'ProxyCommand=ssh b -W %h:%p -p2222 -l a -i key'").as_deref(), Some("a@b:2222"));
        assert_eq!(jump("-Jgate").as_deref(), Some("gate"));
        assert_eq!(jump("-J gate").as_deref(), Some("gate"));
        assert_eq!(jump(""), None);
    }
}
