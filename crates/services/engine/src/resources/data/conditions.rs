//! Reports whether declared data is present, and protected data that the file no longer declares. Pure.

use std::collections::BTreeMap;

use muster_api::data::DataState;
use muster_api::{Condition, HealthState};
use muster_types::ResourceKind;

use crate::compile::Compiled;
use crate::inspect::held_data::{intact_replica, members_of, with_offer};
use crate::inspect::observe::Observation;
use crate::inspect::protection::{is_protected, left_data};
use crate::resources::resource::HealthInputs;

/// One condition for each entry of `data` that an agent observes.
pub(super) fn of_places(inputs: HealthInputs<'_>) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for (node, reply) in inputs.replies {
        let Some(report) = reply.as_ref().ok().and_then(muster_api::StatusReply::data) else { continue };
        for data in report.declared.iter().filter(|data| !data.paths.is_empty()) {
            let name = format!("{}@{node}", data.key);
            let Some(problem) = report.problems.iter().find(|problem| problem.key == data.key) else {
                conditions.push(Condition::new(ResourceKind::Data, name, HealthState::Healthy, "it is present"));
                continue;
            };
            let state = match inputs.state_of(node) {
                Some(HealthState::Changing) => HealthState::Changing,
                _ if problem.state == DataState::Unknown => HealthState::Unknown,
                _ => HealthState::Failed,
            };
            let replica = (inputs.observation.records.get(node))
                .and_then(|it| intact_replica(it, &data.key, members_of(it, inputs.observation), inputs.replies));
            let remedy = with_offer(&problem.remedy, node, data.has_backup && replica.is_none());
            conditions.push(Condition::new(ResourceKind::Data, name, state, &problem.cause).with_remedy(remedy));
        }
    }
    conditions
}

/// A warning for each machine that is protected although the file does not say so.
pub(super) fn of_kept_data(file: &Compiled, observation: &Observation) -> Vec<Condition> {
    let one_each = file.spec.groups.iter().map(|group| (group.name.clone(), 1)).collect();
    let desired = file.desired(&BTreeMap::new(), &one_each);

    let mut conditions = Vec::new();
    for record in observation.records.values().filter(|record| observation.machine(&record.name).is_some()) {
        let Some(of_group) = desired.iter().find(|node| node.group == record.group) else { continue };
        if of_group.keep || !is_protected(record, of_group) {
            continue;
        }

        let left = left_data(record, of_group);
        let data = if left.is_empty() { "may hold data".to_owned() } else { format!("holds {}", left.join(", ")) };
        let cause = format!("its machine stays protected: it {data}, which the file no longer declares");
        let remedy = format!(
            "give group {} `keep: true`, or `keep: false` if the data may be lost, and run `muster up`",
            record.group
        );
        let condition = Condition::new(ResourceKind::Data, record.name.as_str(), HealthState::Warning, cause);
        conditions.push(condition.with_remedy(remedy));
    }
    conditions
}
