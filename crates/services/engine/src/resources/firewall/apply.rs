//! Adds and removes the planned rules on hosts.

use std::collections::BTreeSet;

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_doc::Tree;
use muster_provider::{ExistingHosts, HostRule};
use muster_types::NodeName;

use super::observe::LATE;
use crate::EngineError;
use crate::resources::orders::{Closings, Execution, Orders, Stage};
use crate::run::RunContext;

/// Rules to add to the firewall of a host, or to remove from it.
pub(super) struct FirewallOrder {
    pub(super) node: NodeName,
    pub(super) host: Tree,
    pub(super) rules: BTreeSet<HostRule>,
    pub(super) removes: bool,
}

#[async_trait]
impl Orders for Vec<FirewallOrder> {
    fn move_closings(&mut self, closings: &mut Closings) {
        closings.of_hosts.extend(self.extract_if(.., |order| order.removes).map(|order| (order.host, order.rules)));
    }

    /// Changes all hosts at once. One that fails is reported, and the next plan has its rules again.
    async fn apply(&self, stage: Stage, execution: &Execution<'_>) -> Result<(), EngineError> {
        let context = execution.context;
        let Some(hosts) = context.config.providers.existing_hosts() else { return Ok(()) };
        for removes in [false, true] {
            if execution.is_due(stage, removes) {
                context.hold.check()?;
                let due = self.iter().filter(|order| order.removes == removes);
                join_all(due.map(|order| change(context, hosts, order))).await;
            }
        }
        Ok(())
    }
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
