//! Fills in the fields whose facts versions before 0.4 have stored only as a sentence.

use muster_api::Condition;
use muster_app::error::Failure;
use muster_store_sql::migrations::StoredCluster;
use muster_types::Phase;

use crate::context::Context;
use crate::state::health_record::{DOCUMENT, HealthRecord};

#[expect(clippy::unnecessary_wraps, reason = "all steps have one signature")]
pub(super) fn mark_failed_updates(cluster: &mut StoredCluster, _: &Context) -> Result<(), Failure> {
    for node in cluster.nodes.iter_mut().filter(|node| node.phase == Phase::Failed) {
        node.failed_in_update.get_or_insert(node.reason.contains("its update hook"));
    }
    Ok(())
}

pub(super) fn list_failing_checks(cluster: &mut StoredCluster, context: &Context) -> Result<(), Failure> {
    let documents = context.documents_of(&cluster.record.name);
    // The next observation replaces an unreadable record.
    let found = documents.get(DOCUMENT)?.and_then(|found| documents.parse::<HealthRecord>(&found).ok());
    let Some(mut health) = found else { return Ok(()) };
    health.conditions.iter_mut().for_each(add_failing_check);
    Ok(documents.put_json(DOCUMENT, &health)?)
}

fn add_failing_check(condition: &mut Condition) {
    if condition.failing_checks.is_empty() {
        condition.failing_checks.extend(condition.cause.strip_prefix("a health check fails: ").map(str::to_owned));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_failing_check_is_read_from_the_cause() {
        let checks = |cause: &str| {
            let stored = json!({ "kind": "node", "name": "db-1", "state": "failed", "cause": cause, "remedy": "" });
            let mut condition: Condition = serde_json::from_value(stored).unwrap();
            add_failing_check(&mut condition);
            add_failing_check(&mut condition);
            condition.failing_checks
        };
        assert_eq!(checks("a health check fails: port 80: refused"), ["port 80: refused"]);
        assert!(checks("its machine has failed").is_empty());
    }
}
