//! Carries out the orders for backups: prepares repositories, backs up before a change, and records the restores.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use muster_backup::{Fault, Order};
use muster_types::{NodeName, Phase};

use crate::EngineError;
use crate::compile::DesiredNode;
use crate::execute::orders::{Execution, Round, Stage};
use crate::planning::orders::{BackupOrders, Preparations, Restores};
use crate::resources::backups::record::{BackupRecord, key_of};
use crate::resources::backups::repositories::repositories_of;
use crate::run::backups::{Occasion, in_run, prepare};

const OVERRIDE: &str = "to go on without a backup, add `--no-backup`";

impl Preparations {
    /// One node after the other, since several may share a new repository. A failure does not take back the run's changes.
    pub(super) async fn apply(&self, stage: Stage, execution: &Execution<'_>) -> Result<(), EngineError> {
        if stage != Stage::AfterNodes || !matches!(execution.orders.round, Round::Only | Round::Last(_)) {
            return Ok(());
        }
        let (run, cluster) = (execution.run, execution.run.desired_state.cluster());
        let (target, policy) = (run.desired_state.backup_target(), &run.config.policy);
        let nodes = self.0.iter().filter_map(|name| execution.desired.iter().find(|node| node.name == *name));
        let nodes: Vec<&DesiredNode> = nodes.collect();
        run.hold.check()?;
        BackupRecord::update(run.config, cluster, |record| {
            record.failures.retain(|node, _| !policy.asks_for(node));
            for node in nodes.iter().filter(|_| policy.backups.forgets_repositories) {
                for repository in target.iter().flat_map(|target| repositories_of(target, node)) {
                    record.repositories.remove(&key_of(&repository, &node.name));
                }
            }
        })?;

        let Some(target) = target else { return Ok(()) };
        let records = run.config.store.nodes(cluster).await.map_err(EngineError::store("read the cluster's nodes"))?;
        for node in nodes {
            if !records.iter().any(|record| record.name == node.name && record.phase == Phase::Ready) {
                continue;
            }
            if let Err(fault) = prepare(run, &target, node, Occasion::Setup).await? {
                let fault = Fault { cause: run.emitter.redactor.cleaned(&fault.cause), ..fault };
                run.emitter.warn(Some(&node.name), format!("its backups are not set up: {fault}")).await;
                BackupRecord::update(run.config, cluster, |record| {
                    record.failures.insert(node.name.clone(), fault.clone());
                })?;
            }
        }
        Ok(())
    }
}

impl BackupOrders {
    pub(super) async fn apply(&self, stage: Stage, execution: &Execution<'_>) -> Result<(), EngineError> {
        if stage != Stage::BeforeNodes || !matches!(execution.orders.round, Round::Only | Round::Without(_)) {
            return Ok(());
        }
        if let Some((node, key)) = &self.obstacle {
            return Err(EngineError::DataAtRisk {
                message: format!(
                    "the plan has a step that cannot be reverted, and {node} cannot back up {key} before it"
                ),
                hint: format!("make sure that it answers, and set up its backups in a run of their own; {OVERRIDE}"),
            });
        }
        execution.run.hold.check()?;
        let back_up = |(node, keys): (&NodeName, &BTreeSet<String>)| {
            let (node, order) = (node.clone(), Order::Run { keys: keys.clone(), accepts: false });
            async move { in_run(execution.run, &node, Phase::Ready, &order).await.1.map_err(|fault| (node, fault)) }
        };
        // An interrupted run changes no node.
        let Some(results) = execution.token.run_until_cancelled(join_all(self.keys.iter().map(back_up))).await else {
            return Ok(());
        };
        results.into_iter().collect::<Result<(), _>>().map_err(|(node, fault)| EngineError::NodesRefuse {
            message: format!("no node got the changes, since the backup on {node} has failed: {fault}"),
            hint: format!("{}; {OVERRIDE}", fault.remedy),
        })
    }
}

impl Restores {
    /// Before any machine is created, so that no later run starts one of these nodes without its data.
    pub(super) async fn apply(&self, stage: Stage, execution: &Execution<'_>) -> Result<(), EngineError> {
        if stage != Stage::Begin || !matches!(execution.orders.round, Round::Only | Round::Without(_)) {
            return Ok(());
        }
        let run = execution.run;
        for node in &self.ending {
            run.hold.check()?;
            if let Err(fault) = in_run(run, node, Phase::Planned, &Order::EndRestore).await.1 {
                run.emitter.warn(Some(node), format!("its restore cannot be given up: {fault}")).await;
            }
        }
        run.hold.check()?;
        BackupRecord::update(run.config, run.desired_state.cluster(), |record| {
            record.restores.retain(|node, _| !self.pending.contains_key(node));
            record.restores.extend(self.pending.iter().filter_map(|(node, it)| Some((node.clone(), it.clone()?))));
        })
    }
}
