//! Plans the changes of existing hosts apart from their nodes, and their restoration.

use std::sync::Arc;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_engine::Resource;
use muster_engine::compile::Compiled;
use muster_types::ResourceKind;

use super::resource::{AroundNodes, Execution, HealthInputs, Orders, PlanInputs, RemovalInputs, ResourcePlan, Stage};
use crate::hosts::recognition::HostObservation;
use crate::hosts::{Hosts, recognition};

pub(super) struct ExistingHosts;

#[async_trait]
impl<'a, 'p> Resource<AroundNodes<'a, 'p>> for ExistingHosts {
    type Seen = HostObservation;

    async fn observe(&self, inputs: &'p PlanInputs<'a, 'p>) -> Result<Self::Seen, Failure> {
        if inputs.hosts.is_none() || !inputs.applies_edits() {
            return Ok(HostObservation::default());
        }
        recognition::observe(inputs.cluster, inputs.nodes).await
    }

    fn plan(&self, inputs: &'p PlanInputs<'a, 'p>, seen: Self::Seen) -> Result<ResourcePlan<'a>, Failure> {
        let Some(hosts) = inputs.hosts.clone() else { return Ok(ResourcePlan::default()) };
        let changes = recognition::changes(seen, &inputs.cluster.compiled, inputs.nodes)?;
        Ok(ResourcePlan::of(changes).with_orders(Spares { hosts, compiled: &inputs.cluster.compiled }))
    }

    async fn plan_removal(&self, inputs: &'p RemovalInputs<'a, 'p>) -> ResourcePlan<'a> {
        let RemovalInputs { opened, context, keeps_files, is_unattended, .. } = *inputs;
        let Some(hosts) = opened.hosts(context) else { return ResourcePlan::default() };
        let reason = if keeps_files {
            "its agent is removed; the files, mounts and account settings of the cluster stay"
        } else {
            "its agent is removed, and it is restored unless it has `keep_files`; packages, accounts and data stay"
        };
        ResourcePlan::removing(ResourceKind::Host, hosts.recorded(), reason).with_orders(Restoration {
            hosts,
            keeps_files,
            is_unattended,
        })
    }

    async fn conditions(&self, _: HealthInputs<'p>) -> Result<(), Failure> {
        // The condition of a node includes the problems of its host.
        Ok(())
    }
}

struct Spares<'a> {
    hosts: Arc<Hosts<'a>>,
    compiled: &'a Compiled,
}

#[async_trait]
impl Orders for Spares<'_> {
    async fn apply(&self, stage: Stage, execution: &mut Execution<'_>) -> Result<(), Failure> {
        if stage == Stage::AfterNodes {
            execution.token.run_until_cancelled(self.hosts.finish(self.compiled)).await;
        }
        Ok(())
    }
}

/// The provider restores each host when it removes its node.
struct Restoration<'a> {
    hosts: Hosts<'a>,
    keeps_files: bool,
    is_unattended: bool,
}

#[async_trait]
impl Orders for Restoration<'_> {
    async fn apply(&self, stage: Stage, execution: &mut Execution<'_>) -> Result<(), Failure> {
        match stage {
            Stage::BeforeNodes => {
                self.hosts.read_data().await?;
                if self.keeps_files {
                    self.hosts.keep_files();
                }
            }
            Stage::AfterNodes if self.is_unattended => self.hosts.log_remains().await?,
            Stage::AfterNodes => execution.remains.extend(self.hosts.show_remains()),
        }
        Ok(())
    }
}
