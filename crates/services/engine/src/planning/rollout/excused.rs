//! Finds the health checks that cannot pass while a server is off, so that its clients can still be edited.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use muster_api::CheckKind;
use muster_types::{GroupName, NodeName};

use crate::desired_state::DesiredState;
use crate::inspect::facts::{Reports, agents, ask_agents, members};
use crate::inspect::health_checks::{CheckInputs, failing_checks};
use crate::inspect::observe::observe_available;
use crate::planning::recorded_nodes;
use crate::{Engine, EngineError};

impl Engine {
    /// The checks of the `applied` file that fail now, on the nodes that need an excluded node which does not answer.
    pub async fn excused_checks(
        &self,
        applied: &dyn DesiredState,
    ) -> Result<BTreeMap<NodeName, Vec<CheckKind>>, EngineError> {
        let config = &self.config;
        let observation = observe_available(config, applied.cluster()).await?.partial()?;
        let agents = agents(config, &observation);
        let replies = ask_agents(config, &agents).await;
        let is_off = |node: &NodeName| config.policy.excludes(node) && !matches!(replies.get(node), Some(Ok(_)));
        let incomplete: BTreeSet<&GroupName> =
            observation.records.values().filter(|record| is_off(&record.name)).map(|record| &record.group).collect();

        let desired = recorded_nodes(applied, &observation);
        let reports = Reports { observation: &observation, replies: &replies };
        let members = members(&desired, reports, &BTreeSet::new());
        let inputs = &CheckInputs { desired_state: applied, members: &members, reports, agents: &agents };
        let mut asking = Vec::new();
        for node in &desired {
            if self.selects(&node.name) && node.needs.iter().any(|group| incomplete.contains(group)) {
                asking.push(async move { (node.name.clone(), failing_checks(config, inputs, &node.name).await) });
            }
        }
        Ok(join_all(asking).await.into_iter().filter(|(_, checks)| !checks.is_empty()).collect())
    }
}
