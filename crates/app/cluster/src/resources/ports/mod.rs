//! Plans and observes the ports of this machine that are forwarded to nodes. The engine passes them to the provider.

mod conditions;
mod revert;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_engine::{GROUP_TAG, Resource};
use muster_plan::{Plan, ResourceChange, ResourceVerb, Risk};
use muster_provider::Publication;
use muster_types::ResourceKind;

use super::resource::{AroundNodes, HealthInputs, PlanInputs, RemovalInputs, ResourcePlan};

pub(super) struct Ports;

#[async_trait]
impl<'a, 'p> Resource<AroundNodes<'a, 'p>> for Ports {
    type Seen = Vec<Publication>;

    async fn observe(&self, inputs: &'p PlanInputs<'a, 'p>) -> Result<Self::Seen, Failure> {
        // Each run opens the ports of the applied file again, which needs no entry.
        Ok(inputs.applied.map(Compiled::publications).unwrap_or_default())
    }

    fn plan(&self, inputs: &'p PlanInputs<'a, 'p>, old: Self::Seen) -> Result<ResourcePlan<'a>, Failure> {
        if !inputs.applies_edits() {
            return Ok(ResourcePlan::default());
        }
        let PlanInputs { cluster, context, nodes, .. } = *inputs;
        let plan = ResourcePlan::of(changes(&old, &cluster.compiled.publications(), nodes));
        Ok(plan.with_orders(revert::Revert { old, cluster, context }))
    }

    async fn plan_removal(&self, inputs: &'p RemovalInputs<'a, 'p>) -> ResourcePlan<'a> {
        let ports = inputs.applied.into_iter().flat_map(Compiled::publications).map(|port| port.port.to_string());
        ResourcePlan::removing(ResourceKind::Port, Ok(ports.collect()), "it is no longer forwarded")
    }

    async fn conditions(&self, inputs: HealthInputs<'p>) -> Result<(), Failure> {
        let Some(wanted) = inputs.applied.map(Compiled::publications) else { return Ok(()) };
        let open = conditions::open_ports(&inputs.opened.providers).await;
        inputs
            .status
            .conditions
            .extend(wanted.iter().map(|port| conditions::of_port(port, &open, &inputs.status.nodes)));

        for &port in open.iter().flatten().filter(|port| wanted.iter().all(|wanted| wanted.port != **port)) {
            inputs.status.conditions.push(conditions::of_unwanted_port(port));
        }
        Ok(())
    }
}

fn changes(old: &[Publication], new: &[Publication], plan: &Plan) -> Vec<ResourceChange> {
    let entry = |verb, port: &Publication| {
        let group = port.tags.get(GROUP_TAG).map_or("", String::as_str);
        let users = if port.anyone { ", for all users of this machine" } else { "" };
        let reason = format!("forwarded to port {} of group {group}{users}", port.target);
        let has_machines =
            plan.actions().iter().any(|action| action.node.group().as_str() == group && action.machine.is_some());
        ResourceChange::new(verb, ResourceKind::Port, port.port.to_string(), reason).intended_if(!has_machines)
    };
    let removed = old.iter().filter(|port| !new.contains(port));
    let removed =
        removed.map(|port| entry(ResourceVerb::Remove, port).with_risk(Risk::INTERRUPTS_WORK).intended_if(true));
    let added = new.iter().filter(|port| !old.contains(port));
    let added = added.map(|port| entry(ResourceVerb::Add, port).with_risk(Risk::OPENS_ACCESS.only_if(port.anyone)));
    removed.chain(added).collect()
}
