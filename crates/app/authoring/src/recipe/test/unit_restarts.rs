//! Runs the scenario `units`: others restart a recipe's services, as needrestart does after an update, and its work must go on.

use std::collections::BTreeSet;

use muster_store::NodeRecord;

use super::Trial;
use super::finding::{Code, Finding};

const LIST: [&str; 7] =
    ["systemctl", "list-units", "--plain", "--no-legend", "--full", "--type=service", "--state=active"];

/// The beginnings of the names of units that belong to the system, whoever mentions them.
const OF_SYSTEM: [&str; 7] = ["systemd-", "dbus", "getty", "user", "network", "NetworkManager", "muster-agent"];

impl Trial<'_> {
    pub(super) async fn restart_units(&self) -> Result<(), Finding> {
        self.eventually(&self.plan.work_start).await?;
        let mut restarted = Vec::new();
        for node in self.nodes().await? {
            for unit in self.services_of(&node).await? {
                self.muster(&[
                    "exec",
                    node.name.as_str(),
                    "--no-stdin",
                    "--timeout=10m",
                    "--",
                    "systemctl",
                    "restart",
                    &unit,
                ])
                .await?;
                restarted.push(unit);
            }
        }
        if restarted.is_empty() {
            return Err("the nodes run no service that their configuration names".to_owned().into());
        }

        self.eventually(&self.plan.work_verify).await.map_err(|output| Finding::new(Code::WorkInterrupted, output))?;
        self.verify().await.map_err(|output| Finding::new(Code::VerifyFailed, output))
    }

    /// The active services that the node's configuration names anywhere, since scripts start some of them.
    async fn services_of(&self, node: &NodeRecord) -> Result<Vec<String>, String> {
        let mut list = self.command(&["exec", node.name.as_str(), "--no-stdin", "--timeout=2m", "--"]);
        list.args(LIST);
        let listed = self.output(list, &format!("cannot list the units of {}", node.name)).await?;

        let document = node.document.as_ref().map_or("", |text| text.expose());
        let words: BTreeSet<&str> =
            document.split(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter)).collect();
        let is_named = |unit: &&str| unit.split(['.', '@']).next().is_some_and(|name| words.contains(name));
        let units = listed.lines().filter_map(|line| line.split_whitespace().next()).filter(is_named);
        Ok(units.filter(|unit| !OF_SYSTEM.iter().any(|start| unit.starts_with(start))).map(str::to_owned).collect())
    }
}
