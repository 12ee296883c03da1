//! Returns published ports and firewalls to the current version after a rollout has stopped.

mod cloud;
mod firewall;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use muster_store::NodeRecord;
use muster_types::{GroupName, NodeName, fold};

use crate::compile::{Compiled, DesiredNode};
use crate::execute::publication;
use crate::planning::rollout::ways_in::{edited_ways_in, provider_settings};
use crate::{Engine, EngineError};

impl Engine {
    /// Changes only the firewalls of the nodes in `records`. Returns what still differs from `current`, as warnings.
    pub async fn revert_ports(
        &self,
        current: &Compiled,
        reverted: &Compiled,
        records: &[NodeRecord],
    ) -> Result<Vec<String>, EngineError> {
        let config = &self.config;
        self.hold(&current.spec.name.value).await?.check()?;
        let former_nodes = nodes_of(current, records);
        let reverted_nodes = nodes_of(reverted, records);

        let mut warnings = edited_ways_in(current, reverted);
        if let Err(error) = publication::publish(config, &current.publications(), &former_nodes).await {
            let cause = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
            warnings.push(format!("the published ports are not restored: {cause}"));

            // Another program may have taken a former port. The new ones have to close anyway.
            let mut common = current.publications();
            common.retain(|port| reverted.publications().iter().any(|open| open.port == port.port));
            let closed = publication::publish(config, &common, &former_nodes).await;
            warnings.extend(closed.err().map(|_| "the ports that the edit has published stay open".to_owned()));
        }

        let mut work = Vec::new();
        for record in records.iter().filter(|record| self.selects(&record.name)) {
            let is_own = |node: &&DesiredNode| node.name == record.name;
            let Some(former) = former_nodes.iter().find(is_own) else { continue };
            let Some(edited) = reverted_nodes.iter().find(is_own) else { continue };
            let Some(machine) = &record.machine else { continue };
            let settings = provider_settings(current, former);
            work.push(async move {
                let on_host = firewall::close_added_ports(config, former, edited).await;
                let in_cloud = cloud::restore_ports(config, machine, settings.as_ref(), edited).await;
                on_host.and(in_cloud).err().map(|cause| (cause, record.name.clone()))
            });
        }

        let problems: Vec<_> = stream::iter(work).buffered(config.concurrency_max).collect().await;
        let mut by_cause: BTreeMap<String, Vec<NodeName>> = BTreeMap::new();
        for (cause, node) in problems.into_iter().flatten() {
            by_cause.entry(cause).or_default().push(node);
        }
        for (cause, nodes) in by_cause {
            warnings.push(format!("the firewall of {} is not restored: {cause}", fold(&nodes)));
        }
        Ok(warnings)
    }
}

fn nodes_of(file: &Compiled, records: &[NodeRecord]) -> Vec<DesiredNode> {
    let mut existing: BTreeMap<GroupName, BTreeSet<NodeName>> = BTreeMap::new();
    for record in records {
        existing.entry(record.group.clone()).or_default().insert(record.name.clone());
    }
    file.desired(&existing, &BTreeMap::new())
}
