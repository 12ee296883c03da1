//! Reads the settings `ssh:` in a cluster file, of the cluster, of a group and of a host.

use std::path::{Path, PathBuf};

use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Tree, codes};
use muster_provider::SettingKind::{Flag, Number, Text, Texts};
use muster_provider::{Setting, SettingKeys};
use muster_ssh::Target;
use muster_types::NetworkSelector;

pub(crate) const KEYS: SettingKeys = SettingKeys {
    documented: &[
        Setting::new("user", Text, r#""ops""#, "The account that logs in"),
        Setting::new("port", Number, "2222", "The port of sshd"),
        Setting::new("key", Text, r#""~/.ssh/lab""#, "The private key"),
        Setting::new("jump", Text, r#""ops@gate.example.org""#, "Jump hosts, as in `ssh -J`"),
        Setting::new("config", Text, r#""~/.ssh/lab.config""#, "Replaces `~/.ssh/config`"),
        Setting::new("sudo_password", Text, r#""sudo""#, "The name of the secret with the password for `sudo`"),
        Setting::new(
            "password",
            Text,
            r#""login""#,
            "The name of the secret with the password for hosts that accept no key yet",
        ),
        Setting::new(
            "network",
            Texts,
            r#""10.1.0.0/16""#,
            "The network or interface in which the nodes reach each other",
        ),
        Setting::new("open_firewall", Flag, "true", "Whether Muster lets the nodes through firewalld or ufw"),
        Setting::new(
            "open_all_ports",
            Flag,
            "true",
            "Whether `open_firewall` lets the nodes reach all ports of each other",
        ),
        Setting::new("keep_files", Flag, "true", "Whether a host that leaves keeps the files that Muster has written"),
        Setting::new("reboot", Flag, "true", "Whether healing may reboot hosts whose agent does not answer"),
    ],
    hidden: &["host"],
};

/// How to log in to hosts. Missing values come from the settings of `ssh`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The host's name or address, in the settings of a host.
    pub(crate) host: Option<String>,
    pub(crate) user: Option<String>,
    pub(crate) port: Option<u16>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) jump: Option<String>,
    /// Replaces `~/.ssh/config`.
    pub(crate) config: Option<PathBuf>,
    /// The name of the secret with the password for `sudo`.
    pub(crate) sudo_password: Option<String>,
    /// The name of the secret with the password for hosts that accept no key yet.
    pub(crate) password: Option<String>,
    /// Chooses the node's address; the first alternative that the host has counts.
    pub(crate) network: Vec<NetworkSelector>,
    /// Whether to keep files that the node's configuration has overwritten when the node is removed.
    pub(crate) keep_files: bool,
    /// Whether healing may reboot hosts whose agent does not answer.
    pub(crate) reboot: bool,
    /// Whether the ports of the cluster are opened for its nodes in firewalld or ufw.
    pub(crate) open_firewall: Option<bool>,
    pub(crate) open_all_ports: Option<bool>,
}

impl Settings {
    /// The host, with defaults from the cluster's settings.
    pub(crate) fn target(&self, cluster: &Self) -> Option<Target> {
        Some(Target {
            host: self.host.clone()?,
            user: self.user.clone().or_else(|| cluster.user.clone()),
            port: self.port.or(cluster.port),
            key: self.key.as_deref().or(cluster.key.as_deref()).map(absolute),
            jump: self.jump.clone().or_else(|| cluster.jump.clone()),
        })
    }
}

/// A relative key is looked for in the current folder, as `ssh` and Ansible do. Later commands may run in another one.
fn absolute(key: &Path) -> PathBuf {
    std::path::absolute(key).ok().filter(|whole| whole.exists()).unwrap_or_else(|| key.to_owned())
}

/// Whether a path means the same in every folder. `ssh` expands `~`.
pub(crate) fn is_anchored(path: &Path) -> bool {
    path.is_absolute() || path.starts_with("~")
}

/// Reads the settings, and reports all errors.
pub(crate) fn read(block: Option<&Tree>) -> (Settings, Vec<Diagnostic>) {
    let mut out = Findings::default();
    let settings = block.filter(|block| !block.is_null()).and_then(|block| read_block(block, &mut out));
    (settings.unwrap_or_default(), out.diagnostics)
}

fn read_block(block: &Tree, out: &mut Findings) -> Option<Settings> {
    let mut map = MapReader::new(block, "the provider `ssh`", out)?;
    let host = map.get("host").and_then(|host| read_host(host, out)).unwrap_or_default();
    let network = map.field("network").map(|field| field.items(true, out)).unwrap_or_default();
    let settings = Settings {
        host: host.host,
        user: host.user.or(map.optional("user", out)),
        port: host.port.or(map.optional("port", out)),
        key: host.key.or(map.optional::<String>("key", out).map(PathBuf::from)),
        jump: host.jump.or(map.optional("jump", out)),
        config: map.optional::<String>("config", out).map(PathBuf::from),
        sudo_password: map.optional("sudo_password", out),
        password: map.optional("password", out),
        network: network.iter().filter_map(|item| item.parsed(codes::HOST, NetworkSelector::HINT, out)).collect(),
        keep_files: map.optional("keep_files", out).unwrap_or(false),
        reboot: map.optional("reboot", out).unwrap_or(false),
        open_firewall: map.optional("open_firewall", out),
        open_all_ports: map.optional("open_all_ports", out),
    };
    if let Some(tree) = map.get("config").filter(|_| settings.config.as_deref().is_some_and(|path| !is_anchored(path)))
    {
        let hint = "start it with `/` or `~/`: `down` and the controller read it from other folders";
        out.push(Diagnostic::error(codes::HOST, "`config` is a relative path", hint).at(tree.span, "relative"));
    }
    map.finish(out);
    Some(settings)
}

/// Reads the settings of one host; `hosts` of the group was checked before.
fn read_host(host: &Tree, out: &mut Findings) -> Option<Settings> {
    let mut map = MapReader::new(host, "a host", out)?;
    for of_others in ["mac", "bmc", "capabilities"] {
        map.get(of_others);
    }
    let settings = Settings {
        host: map.required("address", "write an address or a name", out),
        user: map.optional("user", out),
        port: map.optional("port", out),
        key: map.optional::<String>("key", out).map(PathBuf::from),
        jump: map.optional("jump", out),
        ..Settings::default()
    };
    map.finish(out);
    Some(settings)
}

#[cfg(test)]
mod tests {
    use muster_doc::SourceMap;

    use super::*;

    fn settings(text: &str) -> (Settings, Vec<Diagnostic>) {
        let (tree, found) = muster_doc::parse(&mut SourceMap::default(), "test", text);
        assert!(found.is_empty(), "{found:?}");
        read(tree.as_ref())
    }

    #[test]
    fn hosts_win_over_groups_and_groups_over_clusters() {
        let (group, found) = settings("{ user: group, host: { address: a, port: 7, capabilities: [gpu] } }");
        assert!(found.is_empty(), "{found:?}");
        let (cluster, _) = settings("{ user: all, port: 22, jump: gate, sudo_password: sudo }");
        let expected =
            Target { user: Some("group".into()), port: Some(7), jump: Some("gate".into()), ..Target::new("a") };
        assert_eq!(group.target(&cluster), Some(expected));
        assert_eq!(cluster.target(&cluster), None);
    }

    #[test]
    fn all_mistakes_are_found() {
        let (_, found) = settings("{ users: x, port: many, keep_files: perhaps, config: ssh_config }");
        assert_eq!(found.len(), 4, "{found:?}");
    }
}
