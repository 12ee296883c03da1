//! Reads the setting `open`: the ports that a group opens to named networks.

use std::collections::BTreeSet;

use muster_doc::Tree;
use muster_doc::read::{Field, Findings, MapReader};
use muster_provider::{FirewallRule, Machine, Setting, SettingKind};
use muster_types::parse_network;
use sha2::{Digest as _, Sha256};

/// On machines with open ports: [`OpenPorts::name`]. An empty value is the same as none.
pub const OPEN_TAG: &str = "muster.open";
/// Clouds allow about 60 rules in a security group.
const RULES_MAX: usize = 50;

/// Providers know no groups, so all machines with the same rules share one security group, which is named after the rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenPorts(pub BTreeSet<FirewallRule>);

impl OpenPorts {
    pub const SETTING: Setting = Setting::new(
        "open",
        SettingKind::Mapping,
        r#"{"443": ["0.0.0.0/0"], "53/udp": "192.0.2.0/24"}"#,
        "Ports, each with the networks that may reach it",
    );
    /// What all names begin with.
    pub const PREFIX: &str = "open-";

    pub fn read(tree: &Tree, out: &mut Findings) -> Self {
        let mut rules = BTreeSet::new();
        for (key, networks) in MapReader::new(tree, "`open`", out).map(|map| map.entries()).unwrap_or_default() {
            let Some((port, is_udp)) = port(&key.text) else {
                let shown = Tree::text(key.text.as_str(), key.span);
                Field::new("open", &shown).wrong("a port", "write one such as 443, 443/tcp or 53/udp", out);
                continue;
            };
            for item in Field::new(&key.text, networks).items(true, out) {
                match item.tree.as_str().and_then(parse_network).filter(|network| network.addr().is_ipv4()) {
                    Some(network) => {
                        rules.insert(FirewallRule { is_udp, ..FirewallRule::tcp(&network.trunc().to_string(), port) });
                    }
                    None => item.wrong("an IPv4 address or network", "write one such as 192.0.2.0/24", out),
                }
            }
        }
        if rules.len() > RULES_MAX {
            let expected = format!("at most {RULES_MAX} pairs of port and network");
            Field::new("open", tree).wrong(&expected, "use a security group of your own in `security_groups`", out);
        }
        Self(rules)
    }

    /// What a machine admits in a rollout from these ports to `new`; `None` if they are the same.
    pub fn in_rollout(self, new: Self, is_reverted: bool) -> Option<Self> {
        if self == new {
            return None;
        }
        if is_reverted {
            return Some(self);
        }
        let both = &self.0 | &new.0;
        Some(if both.len() > RULES_MAX { new } else { Self(both) })
    }

    /// Such as `open-1f3c09ab52de`; `None` without rules.
    pub fn name(&self) -> Option<String> {
        let digest = Sha256::digest(self.describe());
        (!self.0.is_empty()).then(|| format!("{}{}", Self::PREFIX, hex::encode(&digest[..6])))
    }

    /// The text for a plan, if a machine has other ports open.
    pub fn change_for(&self, machine: &Machine) -> Option<String> {
        let name = self.name();
        if machine.tags.get(OPEN_TAG).filter(|own| !own.is_empty()) == name.as_ref() {
            return None;
        }
        Some(name.map_or_else(|| "close its open ports".to_owned(), |_| format!("open only {}", self.describe())))
    }

    /// Names are derived from this text, so it must not change.
    fn describe(&self) -> String {
        let describe = |rule: &FirewallRule| {
            let (port, from) = (rule.port.unwrap_or_default(), rule.from.as_deref().unwrap_or_default());
            format!("{} {port} to {from}", rule.protocol().to_uppercase())
        };
        self.0.iter().map(describe).collect::<Vec<_>>().join(", ")
    }
}

/// The number, and whether the port is one of UDP.
fn port(text: &str) -> Option<(u16, bool)> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let is_udp = protocol.eq_ignore_ascii_case("udp");
    let number = number.parse::<u16>().ok().filter(|number| *number > 0)?;
    (is_udp || protocol.eq_ignore_ascii_case("tcp")).then_some((number, is_udp))
}
