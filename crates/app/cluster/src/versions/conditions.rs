//! Shows in the status which nodes are on another version, and a version that was not applied.

use muster_api::{Condition, HealthState};
use muster_app::outcome::VersionResult;
use muster_store::NodeRecord;
use muster_types::{ResourceKind, fold};

use super::index::Index;

pub(crate) fn condition(index: &Index, records: &[NodeRecord]) -> Option<Condition> {
    let latest = index.latest()?;
    let current = index.current;
    let is_unfinished = latest.result == VersionResult::Unfinished;

    let mut causes = Vec::new();
    if index.keeps_former() || is_unfinished {
        let state = if is_unfinished { "is being applied, or its run was interrupted" } else { "was not applied" };
        causes.push(format!("version {} {state}", latest.number));
    }
    for (number, nodes) in index.nodes_by_version(records).iter().filter(|(number, _)| **number != current) {
        causes.push(format!("{} {} on version {number}", fold(nodes), if nodes.len() == 1 { "is" } else { "are" }));
    }
    if causes.is_empty() {
        return None;
    }

    let state = if is_unfinished { HealthState::Changing } else { HealthState::Warning };
    let cause = format!("{}; the current version is {current}", causes.join("; "));
    let remedy = "`muster up` applies the file, and `muster rollback` an earlier version";
    Some(Condition::new(ResourceKind::File, "version", state, cause).with_remedy(remedy))
}
