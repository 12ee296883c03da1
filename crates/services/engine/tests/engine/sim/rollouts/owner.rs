//! Calls the engine as `muster up` and the controller do, and holds what they store besides the engine's records.
//!
//! The originals are in crates above the engine: `run::goals::file` and `run::goals::skipped` of `muster-cluster`,
//! and `reconcilers::catch_up` of `muster-controller`.

use std::sync::Arc;

use muster_engine::compile::Compiled;
use muster_engine::missed::{Backlog, Expected};
use muster_engine::{DesiredState as _, EngineError, Exit, Extent, Outcome, Overrides, Prepared, RolloutFiles};
use muster_store::{NodeRecord, Store as _};
use muster_types::ClusterName;

use crate::sim::world::SimProcess;

#[derive(Default)]
pub(super) struct Owner {
    /// The file of the current version.
    current: Option<Arc<Compiled>>,
    backlog: Backlog,
}

impl Owner {
    pub(super) async fn plan(&self, process: &SimProcess, file: &Compiled) -> Result<Prepared, EngineError> {
        let engine = &process.engine;
        engine.lease(file.cluster()).await?;
        let overrides = Overrides { extent: Extent::Everything, ..Overrides::default() };
        let prepared = Box::pin(engine.plan_with(file, &overrides)).await?;
        let files = RolloutFiles { new: file, former: self.current.as_ref(), restores_access: true };
        Ok(Box::pin(engine.plan_rollouts(files, prepared)).await)
    }

    /// Stores what must outlast a crash of the run.
    pub(super) async fn begin(&mut self, process: &SimProcess, file: &Arc<Compiled>, prepared: &Prepared) -> Expected {
        self.read_records(process, file.cluster()).await;
        let expected = Expected::new(&process.engine, file, self.current.as_deref(), prepared, self.backlog.clone());
        self.backlog = expected.during_run();
        if !prepared.reverts_on_failure() {
            self.current = Some(Arc::clone(file));
        }
        expected
    }

    pub(super) async fn execute(
        &mut self,
        process: &SimProcess,
        file: &Arc<Compiled>,
        prepared: Prepared,
        expected: Expected,
    ) -> Result<Outcome, EngineError> {
        let token = &process.life.token;
        let outcome = Box::pin(process.engine.up(file.as_ref(), prepared, token.clone())).await?;
        let records = process.store.nodes(file.cluster()).await.unwrap();
        self.backlog = expected.after_run(&outcome, &records);
        if outcome.exit != Exit::Interrupted && outcome.rollout.is_none() {
            self.current = Some(Arc::clone(file));
        }
        token.run_until_cancelled(Box::pin(self.revoke(process, &records))).await.transpose()?;
        Ok(outcome)
    }

    /// The revocations of one pass of the controller.
    pub(super) async fn catch_up(&mut self, process: &SimProcess, cluster: &ClusterName) {
        let records = self.read_records(process, cluster).await;
        Box::pin(self.revoke(process, &records)).await.unwrap();
    }

    /// Also drops the entries of the backlog that the records have made obsolete.
    async fn read_records(&mut self, process: &SimProcess, cluster: &ClusterName) -> Vec<NodeRecord> {
        let records = process.store.nodes(cluster).await.unwrap();
        self.backlog
            .retain(|node, missed| records.iter().any(|record| record.name == *node && missed.is_about(record)));
        records
    }

    async fn revoke(&mut self, process: &SimProcess, records: &[NodeRecord]) -> Result<(), EngineError> {
        let engine = &process.engine;
        for record in records {
            let Some(missed) = self.backlog.get_mut(&record.name).filter(|it| it.losing.is_some()) else { continue };
            let Some(status) = engine.status_for(record, missed).await else { continue };
            missed.is_revoked = if missed.needs_revocation(&status) {
                let login = engine.owner_login(record, self.current.as_deref()).await;
                engine.revoke(record, missed, login).await?.is_empty()
            } else {
                missed.is_confirmed_by(&status)
            };
        }
        Ok(())
    }
}
