//! Runs the checks of all nodes that have changed together, before any of them reverts.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use muster_store::NodeRecord;
use muster_types::NodeName;
use tokio::time::timeout;

use crate::agents::script::NodeScript;
use crate::run::RunContext;
use crate::run::trial_agent::ANSWER_LIMIT;

/// The script limits its own time; this limit is for a connection that has become silent.
const SCRIPT_LIMIT: Duration = Duration::from_mins(10);

/// The nodes that must keep the edit, each with the reason.
pub(super) async fn find(context: RunContext<'_>, records: &[NodeRecord]) -> BTreeMap<NodeName, String> {
    let mut all = BTreeMap::new();
    for set in &context.rollout.plan.checked_sets {
        let changed: Vec<&NodeRecord> =
            records.iter().filter(|record| set.contains(&record.name) && record.trial.is_some()).collect();
        let work: Vec<_> = changed.iter().map(|record| objection(context, record)).collect();
        let objections: Vec<_> = stream::iter(work).buffered(context.config.limits.agents_max).collect().await;
        if let Some(reason) = objections.into_iter().flatten().next() {
            all.extend(changed.iter().map(|record| (record.name.clone(), reason.clone())));
        }
    }
    all
}

/// A node that is cut off has none: it runs its check and reverts by itself.
async fn objection(context: RunContext<'_>, record: &NodeRecord) -> Option<String> {
    let script = context.rollout.plan.edits.get(&record.name)?.check.as_ref()?;
    let link = context.config.links.node(&record.name, *record.addresses.first()?);
    let running = timeout(ANSWER_LIMIT, NodeScript::secret(script, SCRIPT_LIMIT).start(&*link)).await.ok()?.ok()?;
    let cause = match running.output().await {
        Ok(output) if output.code == 0 => return None,
        Ok(output) => output.last_line,
        Err(error) => error.to_string(),
    };
    Some(format!("the check of a recipe on {} stops the revert of all that change together: {cause}", record.name))
}
