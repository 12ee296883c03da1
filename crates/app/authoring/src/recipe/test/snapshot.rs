//! Reads the units, ports and files that the nodes really have, and compares two such readings.

use std::collections::{BTreeMap, BTreeSet};

use muster_engine::stored;
use muster_store::NodeRecord;
use muster_types::{ClientToken, NodeName};

use super::Trial;
use super::finding::{Code, Finding};

const SCRIPT: &str = include_str!("snapshot.sh");

/// The system starts and stops units with these prefixes on demand.
const ON_DEMAND: [&str; 4] = ["systemd-", "dbus.", "user@", "user-runtime-dir@"];

#[derive(Default)]
pub(super) struct Snapshot(BTreeMap<NodeName, NodeState>);

struct NodeState {
    /// The token changes with the machine.
    token: ClientToken,
    /// The paths of the files that the node's configuration writes.
    configured: BTreeSet<String>,
    /// Hash, mode and owner of the files that exist, keyed by path.
    files: BTreeMap<String, String>,
    active: BTreeSet<String>,
    /// The active services whose command has ended.
    exited: BTreeSet<String>,
    enabled: BTreeSet<String>,
    ports: BTreeSet<String>,
}

impl Trial<'_> {
    pub(super) async fn snapshot(&self) -> Result<Snapshot, String> {
        self.snapshot_after(&Snapshot::default()).await
    }

    /// Also reads the files that only the earlier configuration had.
    pub(super) async fn snapshot_after(&self, earlier: &Snapshot) -> Result<Snapshot, String> {
        let mut nodes = BTreeMap::new();
        for record in self.nodes().await? {
            let configured = configured_files(&record)?;
            let former =
                earlier.0.get(&record.name).into_iter().flat_map(|state| state.configured.difference(&configured));

            let mut exec = self.command(&["exec", record.name.as_str(), "--no-stdin", "--timeout=2m", "--"]);
            exec.args(["sh", "-c", SCRIPT, "snapshot"]).args(&configured).args(former);
            let output = self.output(exec, &format!("cannot read the state of {}", record.name)).await?;

            nodes.insert(record.name, NodeState::parse(record.token, configured, &output));
        }
        Ok(Snapshot(nodes))
    }
}

impl Snapshot {
    /// The TCP ports on which a node listens, apart from those that the kernel chooses.
    pub(super) fn tcp_ports(&self, node: &NodeName) -> BTreeSet<u16> {
        let ports = self.0.get(node).into_iter().flat_map(|state| &state.ports);
        ports.filter_map(|port| port.strip_prefix("tcp/")?.parse().ok()).collect()
    }
}

/// Leaves out the files that Muster generates to run the steps of recipes.
fn configured_files(record: &NodeRecord) -> Result<BTreeSet<String>, String> {
    let document = record.document.as_ref().and_then(stored::read);
    let document = document.ok_or_else(|| format!("the configuration of {} is not known", record.name))?;
    let paths = document.files().map(|file| file.path.clone());
    Ok(paths.filter(|path| !path.starts_with("/etc/muster/")).collect())
}

impl NodeState {
    fn parse(token: ClientToken, configured: BTreeSet<String>, output: &str) -> Self {
        let lines = |kind: &'static str| output.lines().filter_map(move |line| line.strip_prefix(kind));
        let units = |kind| {
            let names = lines(kind).filter_map(|line| line.split_whitespace().next());
            names.filter(|name| !ON_DEMAND.iter().any(|prefix| name.starts_with(prefix))).map(str::to_owned).collect()
        };
        let files = lines("file ").filter_map(|line| line.split_once(' '));
        let exited = lines("active ").filter(|line| line.split_whitespace().nth(3) == Some("exited"));

        Self {
            token,
            configured,
            files: files.map(|(state, path)| (path.to_owned(), state.to_owned())).collect(),
            active: units("active "),
            exited: exited.filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect(),
            enabled: units("enabled "),
            ports: lines("port ").map(str::to_owned).collect(),
        }
    }

    /// The units that are active or enabled here, but not in the other state.
    fn units_beyond<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a String> {
        self.active.difference(&other.active).chain(self.enabled.difference(&other.enabled)).collect()
    }

    fn permissions(&self, path: &str) -> &str {
        self.files.get(path).and_then(|state| state.split_once(':')).map_or("missing", |(_, permissions)| permissions)
    }

    fn describe_unit(&self, unit: &str) -> String {
        let activity = if self.active.contains(unit) { "active" } else { "inactive" };
        let at_boot = if self.enabled.contains(unit) { "enabled" } else { "not enabled" };
        format!("{activity} and {at_boot}")
    }
}

impl Snapshot {
    pub(super) fn replaced_machines(&self, before: &Self) -> Vec<Finding> {
        let replaced = self.pairs(before).filter(|(_, now, before)| now.token != before.token);
        replaced.map(|(node, ..)| Finding::new(Code::MachineReplaced, "its machine was replaced").on(node)).collect()
    }

    /// The files that have left the configuration, and are neither deleted nor restored.
    pub(super) fn left_files(&self, before: &Self) -> Vec<Finding> {
        let mut found = Vec::new();
        for (node, now, before) in self.pairs(before) {
            for path in before.configured.difference(&now.configured) {
                if now.files.contains_key(path) && now.files.get(path) == before.files.get(path) {
                    let message = "the file has left the configuration, but is still there";
                    found.push(Finding::new(Code::FileLeft, message).on(node).about(path));
                }
            }
        }
        found
    }

    /// `expected` must be of the same cluster, since files contain its secrets and addresses.
    pub(super) fn changed_files(&self, expected: &Self) -> Vec<Finding> {
        let mut found = Vec::new();
        for (node, now, expected) in self.pairs(expected) {
            for path in expected.configured.iter().filter(|path| now.files.get(*path) != expected.files.get(*path)) {
                let message = "its content, mode or owner is not as before the edit";
                found.push(Finding::new(Code::FileChanged, message).on(node).about(path));
            }
        }
        found
    }

    /// Compares what the files of two clusters have in common: their existence, mode and owner.
    pub(super) fn other_permissions(&self, expected: &Self) -> Vec<Finding> {
        let mut found = Vec::new();
        for (node, now, expected) in self.pairs(expected) {
            let paths = expected.configured.intersection(&now.configured);
            for path in paths.filter(|path| now.permissions(path) != expected.permissions(path)) {
                let message =
                    format!("it is {}, but {} on a new node", now.permissions(path), expected.permissions(path));
                found.push(Finding::new(Code::FileChanged, message).on(node).about(path));
            }
        }
        found
    }

    pub(super) fn other_units_and_ports(&self, expected: &Self) -> Vec<Finding> {
        let mut found = Vec::new();
        for (node, now, expected) in self.pairs(expected) {
            let of_unit = |code, unit: &String| {
                let message =
                    format!("it is {}, but should be {}", now.describe_unit(unit), expected.describe_unit(unit));
                Finding::new(code, message).on(node).about(unit)
            };
            found.extend(now.units_beyond(expected).into_iter().map(|unit| of_unit(Code::UnitLeft, unit)));
            found.extend(expected.units_beyond(now).into_iter().map(|unit| of_unit(Code::UnitMissing, unit)));

            for port in now.ports.difference(&expected.ports) {
                found.push(Finding::new(Code::PortLeft, "the port is still open").on(node).about(port));
            }
            for port in expected.ports.difference(&now.ports) {
                found.push(Finding::new(Code::PortMissing, "nothing listens on the port").on(node).about(port));
            }
        }
        found
    }

    /// Whether the finding is about a port that stays open, or a unit that still runs or waits for its trigger.
    pub(super) fn is_left_running(&self, finding: &Finding) -> bool {
        let state = finding.node.as_ref().and_then(|node| self.0.get(node));
        let (Some(state), Some(subject)) = (state, &finding.subject) else { return false };
        let is_running = state.active.contains(subject) && !state.exited.contains(subject);
        finding.code == Code::PortLeft || (finding.code == Code::UnitLeft && is_running)
    }

    fn pairs<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (&'a NodeName, &'a NodeState, &'a NodeState)> {
        self.0.iter().filter_map(|(node, state)| Some((node, state, other.0.get(node)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(output: &str) -> Snapshot {
        let state = NodeState::parse(ClientToken::new("t".to_owned()), BTreeSet::new(), output);
        Snapshot([("n-1".parse().unwrap(), state)].into())
    }

    #[test]
    fn files_of_two_clusters_may_differ_only_in_content() {
        let with = |file: &str| {
            let state = NodeState::parse(ClientToken::new("t".to_owned()), ["/etc/key".to_owned()].into(), file);
            Snapshot([("n-1".parse().unwrap(), state)].into())
        };
        let expected = with("file aa:600:root:root /etc/key");
        assert_eq!(with("file bb:600:root:root /etc/key").other_permissions(&expected), []);
        for other in ["file aa:666:root:root /etc/key", "file aa:600:app:root /etc/key", ""] {
            assert_eq!(with(other).other_permissions(&expected).len(), 1, "{other}");
        }
    }

    #[test]
    fn units_that_have_exited_or_are_only_enabled_do_not_count_as_running() {
        let now = snapshot(
            "active db.service loaded active running Database\nactive db.timer loaded active waiting Backup\n\
             active setup.service loaded active exited Setup\nenabled boot.service enabled\nport tcp/80\n",
        );
        let found = now.other_units_and_ports(&snapshot("port tcp/81\n"));

        let running = found.iter().filter(|finding| now.is_left_running(finding));
        let running: Vec<_> = running.filter_map(|finding| finding.subject.as_deref()).collect();
        assert_eq!(running, ["db.service", "db.timer", "tcp/80"]);
    }

    #[test]
    fn units_are_compared_by_whether_they_run_and_start_at_boot() {
        let expected = snapshot("active db.service loaded active\nenabled db.service enabled\n");
        let now = snapshot("active db.service loaded\nactive dbus.service loaded\nenabled old.timer enabled\n");

        let found = now.other_units_and_ports(&expected);
        let found: Vec<_> = found.iter().map(|finding| (finding.code, finding.subject.as_deref().unwrap())).collect();
        assert_eq!(found, [(Code::UnitLeft, "old.timer"), (Code::UnitMissing, "db.service")]);
    }
}
