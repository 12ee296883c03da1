//! Lets a run change the clients of a server that is off.

use std::collections::BTreeMap;

use muster_api::check_text;
use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_plan::Policy;
use muster_types::{NodeName, fold};

use crate::context::Context;
use crate::open::{EngineOptions, Opened, cluster_file};

/// Leaves out the checks that fail already on nodes whose server is excluded and off, and warns of that.
pub async fn excuse_checks(
    policy: &Policy,
    compiled: &mut Compiled,
    opened: &Opened,
    context: &Context,
) -> Result<(), Failure> {
    if opened.away.is_empty() && policy.all_excluded().is_empty() {
        return Ok(());
    }
    let engine = opened.engine("plan", EngineOptions { policy: policy.clone(), ..EngineOptions::default() })?.engine;
    let mut excluded = opened.nodes().await?;
    excluded.retain(|record| engine.policy().excludes(&record.name));
    let desired = compiled.desired(&BTreeMap::new(), &BTreeMap::new());
    if !desired.iter().any(|node| excluded.iter().any(|server| node.needs.contains(&server.group))) {
        return Ok(());
    }
    let Some(record) = opened.store.cluster(&opened.name).await? else { return Ok(()) };
    let Some(applied) = Box::pin(cluster_file::look_at_saved(&record, context)).await else { return Ok(()) };
    compiled.excused = Box::pin(engine.excused_checks(&applied)).await?;

    let mut by_check: BTreeMap<String, Vec<NodeName>> = BTreeMap::new();
    for (node, checks) in &compiled.excused {
        for check in checks {
            by_check.entry(opened.redactor().cleaned(&check_text::describe(check))).or_default().push(node.clone());
        }
    }
    for (check, nodes) in by_check {
        let nodes = fold(&nodes);
        context.reporter.warning(&format!("{nodes}: the check `{check}` fails while a server is off, and is left out"));
    }
    Ok(())
}
