//! Saves and restores the tables of nftables, whose rules stay in force when their files are undone. All functions block.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use muster_cloudinit::{Step, StepKind};
use serde::{Deserialize, Serialize};

use crate::apply::steps::{Machine, StepError};
use crate::apply::subprocess;

const FAMILIES: [&str; 6] = ["ip", "ip6", "inet", "arp", "bridge", "netdev"];
/// `nft` cannot load all rules that iptables has put into these tables.
const OF_IPTABLES: [&str; 5] = ["filter", "nat", "mangle", "raw", "security"];
const SCRIPT_FILE: &str = "tables.nft";

/// The definition of each table, by its family and name, such as `inet filter`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Tables(BTreeMap<String, String>);

impl Tables {
    pub(super) fn read(machine: &Machine) -> Result<Self, StepError> {
        let Some(nft) = machine.find("nft") else { return Ok(Self::default()) };
        Ok(Self::parse(&subprocess::output_of(subprocess::command(&nft, &["--stateless", "list", "ruleset"]))?))
    }

    /// Leaves out the tables that iptables may have made, and Muster's own, which leave with their steps.
    fn parse(ruleset: &str) -> Self {
        let mut tables = BTreeMap::new();
        let mut lines = ruleset.lines();
        while let Some(first) = lines.next() {
            let ["table", family, name, ..] = first.split(' ').collect::<Vec<_>>()[..] else { continue };
            let body: Vec<&str> = lines.by_ref().take_while(|line| *line != "}").collect();
            let is_of_iptables = OF_IPTABLES.contains(&name) && !matches!(family, "inet" | "netdev");
            if !is_of_iptables && !name.starts_with("muster") {
                tables.insert(format!("{family} {name}"), format!("{first}\n{}\n}}\n", body.join("\n")));
            }
        }
        Self(tables)
    }

    /// Returns the tables that these steps name to their saved state. Others may have changed any other table meanwhile.
    pub(super) fn restore_named(&self, machine: &Machine, scratch: &Path, steps: &[Step]) -> Result<(), StepError> {
        let named = named_tables(steps);
        if named.is_empty() {
            return Ok(());
        }
        let mut script = String::new();
        for (table, definition) in Self::read(machine)?.0 {
            let saved = self.0.get(&table).map_or("", String::as_str);
            if named.contains(&table) && definition != saved {
                script.extend(["delete table ", &table, "\n", saved]);
            }
        }
        load(machine, scratch, &script)
    }

    /// Most files of rules begin by deleting all tables, and the unit of nftables does the same when it stops.
    pub(super) fn restore_missing(&self, machine: &Machine, scratch: &Path) -> Result<(), StepError> {
        if self.0.is_empty() {
            return Ok(());
        }
        let now = Self::read(machine)?;
        let missing = self.0.iter().filter(|(table, _)| !now.0.contains_key(*table));
        load(machine, scratch, &missing.map(|(_, definition)| definition.as_str()).collect::<String>())
    }
}

fn named_tables(steps: &[Step]) -> BTreeSet<String> {
    let mut named = BTreeSet::new();
    for step in steps {
        let text = if let StepKind::File(file) = &step.kind {
            String::from_utf8_lossy(&file.content)
        } else if let StepKind::Reload(reload) = &step.kind {
            reload.text.as_str().into()
        } else {
            continue;
        };
        let mut words = text.split(|c: char| c.is_whitespace() || "{;'\"".contains(c)).filter(|word| !word.is_empty());
        while words.any(|word| word == "table") {
            named.extend(match words.next() {
                Some(family) if FAMILIES.contains(&family) => words.next().map(|name| format!("{family} {name}")),
                name => name.map(|name| format!("ip {name}")),
            });
        }
    }
    named
}

/// The kernel applies all of a script, or nothing.
fn load(machine: &Machine, scratch: &Path, script: &str) -> Result<(), StepError> {
    let Some(nft) = machine.find("nft").filter(|_| !script.is_empty()) else { return Ok(()) };
    let path = scratch.join(SCRIPT_FILE);
    muster_stdx::write_atomic(&path, script.as_bytes(), 0o600).map_err(StepError::write(&path))?;
    subprocess::output_of(subprocess::command(&nft, &["--file", &path.to_string_lossy()])).map(drop)
}

#[cfg(test)]
mod tests {
    use muster_cloudinit::parse_document;

    use super::*;

    #[test]
    fn the_tables_of_iptables_and_of_muster_are_left_out() {
        let own = "table inet filter {\n\tchain input {\n\t}\n}\n";
        let ruleset = format!("# Warning\ntable ip filter {{\n}}\n{own}table inet muster_ports {{\n}}\n");
        assert_eq!(Tables::parse(&ruleset).0, [("inet filter".to_owned(), own.to_owned())].into());
    }

    #[test]
    fn files_and_reloads_name_tables() {
        let document = "write_files: [{path: /a, content: 'table inet f{ }; table plain {'}]\n\
                        muster: {reload: [{name: b, files: [/a], command: nft add table ip6 six}]}";
        let named = named_tables(&parse_document(document).unwrap().steps);
        assert_eq!(Vec::from_iter(named), ["inet f", "ip plain", "ip6 six"]);
    }
}
