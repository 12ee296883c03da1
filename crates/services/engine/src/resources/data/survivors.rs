//! Looks for the recorded disks of data on existing hosts that are set up anew. Changes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use muster_cloudinit::host::{DATA_FUNCTIONS, data_place};
use muster_plan::{ResourceChange, ResourceVerb, Verb};
use muster_store::NodeRecord;
use muster_types::{PlaceIdentity, ResourceKind};

use crate::agents::script::{Access, NodeScript};
use crate::compile::DesiredNode;
use crate::error::way_around;
use crate::inspect::foreign_data::host_of;
use crate::inspect::held_data::is_lost;
use crate::planning::prepared::Prepared;
use crate::{EngineConfig, EngineError};

const TIMEOUT: Duration = Duration::from_mins(1);

/// One entry of the plan for each data that a host still has.
pub(super) async fn find(config: &EngineConfig, prepared: &Prepared) -> Result<Vec<ResourceChange>, EngineError> {
    let new = prepared.plan.actions().iter().filter(|it| !it.extra && matches!(it.verb, Verb::Create | Verb::Replace));
    let mut searches = Vec::new();
    for record in new.filter_map(|action| prepared.observation.records.get(&action.node)) {
        let is_same_host = |node: &&DesiredNode| node.name == record.name && node.machine_hash == record.machine_hash;
        let Some(node) = prepared.desired.iter().find(is_same_host) else { continue };
        let must_know = is_lost(record, &prepared.observation) && !config.policy.allow_destroy.contains(&node.name);
        searches.push(async move {
            match on_host(config, record, node).await {
                Err(reason) if must_know => Err(EngineError::DataAtRisk {
                    message: format!("cannot find out whether the data of {} has survived: {reason}", node.name),
                    hint: format!(
                        "run the command again when the host and its disks answer{}",
                        way_around(&prepared.plan, std::slice::from_ref(&node.name))
                    ),
                }),
                found => Ok(found.unwrap_or_default()),
            }
        });
    }
    let found: Result<Vec<_>, _> = join_all(searches).await.into_iter().collect();
    Ok(found?.concat())
}

async fn on_host(
    config: &EngineConfig,
    record: &NodeRecord,
    node: &DesiredNode,
) -> Result<Vec<ResourceChange>, String> {
    let Some((hosts, host)) = config.providers.existing_hosts().zip(host_of(node)) else { return Ok(Vec::new()) };
    let mut entries = Vec::new();
    for (key, places) in &record.data.identity.places {
        let used: BTreeMap<&str, &PlaceIdentity> =
            places.iter().filter(|(_, it)| !it.is_unused()).map(|(path, it)| (path.as_str(), it)).collect();
        // Only a UUID proves that it is the same data.
        if used.is_empty() || used.values().any(|it| it.uuid.is_empty()) {
            continue;
        }
        let tests: Vec<_> =
            used.iter().map(|(path, it)| format!("has_survived {}", data_place(path, Some(it), true))).collect();
        let script = format!("set +eu\n{DATA_FUNCTIONS}if {}; then echo survived; fi", tests.join(" && "));
        let answer = NodeScript::new(&script, TIMEOUT).stdout(Access::Login(hosts, host)).await;
        if answer.map_err(|error| error.to_string())?.trim() == "survived" {
            let paths = used.into_keys().collect::<Vec<_>>().join(", ");
            let reason = format!("its disk has survived, so the node continues with the data in {paths}");
            entries.push(ResourceChange::new(ResourceVerb::Add, ResourceKind::Data, key, reason).on(&node.name));
        }
    }
    Ok(entries)
}
