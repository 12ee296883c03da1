//! Adds and removes the planned rules on hosts.

use futures_util::future::join_all;
use muster_provider::ExistingHosts;

use crate::EngineError;
use crate::execute::orders::{Execution, Stage};
use crate::planning::orders::FirewallOrder;
use crate::resources::firewall::observe::LATE;
use crate::run::RunContext;

/// Changes all hosts at once. One that fails is reported, and the next plan has its rules again.
pub(super) async fn apply(
    orders: &[FirewallOrder],
    stage: Stage,
    execution: &Execution<'_>,
) -> Result<(), EngineError> {
    let context = execution.context;
    let Some(hosts) = context.config.providers.existing_hosts() else { return Ok(()) };
    for removes in [false, true] {
        if execution.is_due(stage, removes) {
            context.hold.check()?;
            let due = orders.iter().filter(|order| order.removes == removes);
            join_all(due.map(|order| change(context, hosts, order))).await;
        }
    }
    Ok(())
}

async fn change(context: RunContext<'_>, hosts: &dyn ExistingHosts, order: &FirewallOrder) {
    let FirewallOrder { node, host, rules, removes } = order;
    let call = if *removes { hosts.remove_firewall_rules(host, rules) } else { hosts.add_firewall_rules(host, rules) };
    let reason = match tokio::time::timeout(context.config.limits.provider_call, call).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => LATE.to_owned(),
    };
    context.emitter.warn(Some(node), format!("its firewall is not up to date: {reason}; run `muster up` again")).await;
}
