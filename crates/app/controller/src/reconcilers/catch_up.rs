//! Gives nodes what they have missed: first all revocations, then the configurations that were approved.

use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_api::{ConfigPhase, OwnerLogin, StatusReply};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::file::saved_files;
use muster_cluster::open::{EngineOptions, Opened};
use muster_cluster::run::{Consent, DirectProposal, Goal, RepairGoal};
use muster_cluster::state::{backlog, rollback};
use muster_engine::missed::Backlog;
use muster_engine::{Engine, EngineError, Overrides};
use muster_plan::Policy;
use muster_server::Next;
use muster_store::{Documents, NodeRecord};
use muster_types::Timestamp;

use super::ClusterReconciler;
use super::cluster_pass::{COMMAND, ClusterPass};

const INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct CatchUp;

/// One pass over a cluster that has a backlog.
struct Pass<'a> {
    cluster: &'a ClusterPass<'a>,
    opened: Opened,
    pki: Documents,
    records: Vec<NodeRecord>,
    backlog: Backlog,
}

#[async_trait]
impl ClusterReconciler for CatchUp {
    fn name(&self) -> &'static str {
        "catch-up"
    }

    fn interval(&self) -> Duration {
        INTERVAL
    }

    /// It takes its turn only when a node has answered, so that silent ones delay no repair.
    fn changes_clusters(&self) -> bool {
        false
    }

    async fn pass(&self, cluster: &ClusterPass<'_>) -> Result<Next, Failure> {
        let context = &cluster.clusters.context;
        let name = &cluster.record.name;
        let pki = context.pki(name);
        if cluster.clusters.dry_run || !backlog::exists(&pki)? || context.is_maintained_elsewhere(name)? {
            return Ok(Next::Again);
        }

        let opened = context.open(Some(name.as_str())).await?;
        rollback::check(&*opened.store, context).await?;
        let records = opened.nodes().await?;
        let backlog = backlog::read(&pki, &records)?;
        Box::pin(Pass { cluster, opened, pki, records, backlog }.run()).await?;
        Ok(Next::Again)
    }
}

impl Pass<'_> {
    async fn run(mut self) -> Result<(), Failure> {
        let token = &self.cluster.token;
        let engine = self.opened.engine(COMMAND, EngineOptions::default())?.engine;
        let mut due = self.records.clone();
        due.retain(|record| self.backlog.get(&record.name).is_some_and(|missed| missed.is_due(Timestamp::now())));
        let asking: Vec<_> = due.iter().map(|record| engine.status_for(record, &self.backlog[&record.name])).collect();
        let statuses = token.run_until_cancelled(join_all(asking)).await.unwrap_or_default();

        let mut to_revoke = Vec::new();
        let mut to_configure = Vec::new();
        for (record, status) in due.iter().zip(statuses) {
            // The reconciler `upgrade` comes first.
            let Some(status) = status.filter(StatusReply::speaks_protocol) else { continue };
            if status.config.as_ref().is_none_or(|config| config.phase != ConfigPhase::Applying) {
                to_revoke.extend(self.backlog[&record.name].needs_revocation(&status).then_some(record));
                to_configure.extend(self.may_configure(record).then_some(record));
            }
        }
        if to_revoke.is_empty() && to_configure.is_empty() {
            return Ok(());
        }

        let turn = self.cluster.clusters.turn(&self.opened.name);
        let Some(_turn) = token.run_until_cancelled(turn.lock()).await else { return Ok(()) };
        // A node that was off does not know of a takeover, and would obey this state.
        if let Some(owner) = Box::pin(engine.ownership(&self.opened.name)).await?.newer_owner {
            return Err(owner.error(&self.opened.name).into());
        }
        for record in to_revoke {
            Box::pin(self.revoke(&engine, record)).await?;
        }
        for record in to_configure {
            Box::pin(self.configure(record)).await?;
        }
        Ok(())
    }

    fn may_configure(&self, record: &NodeRecord) -> bool {
        let Some(approval) = self.backlog.get(&record.name).and_then(|missed| missed.approval.as_ref()) else {
            return false;
        };
        let is_needed =
            |other: &NodeRecord| approval.needs.contains(&other.group) && self.backlog.contains_key(&other.name);
        self.cluster.spec().is_some_and(|spec| !spec.healing.off)
            && !self.opened.away.contains(&record.name)
            && !self.records.iter().any(is_needed)
    }

    /// Returns false if a command is at work, or has changed the cluster since this pass began.
    async fn lease(&self, engine: &Engine) -> Result<bool, Failure> {
        if self.cluster.token.is_cancelled() {
            return Ok(false);
        }
        match engine.lease(&self.opened.name).await {
            Err(EngineError::Locked { .. }) => return Ok(false),
            result => result?,
        }
        let record = self.opened.store.cluster(&self.opened.name).await?;
        let is_current = record.as_ref() == Some(&self.cluster.record)
            && backlog::read(&self.pki, &self.opened.nodes().await?)? == self.backlog;
        if !is_current {
            engine.release().await?;
        }
        Ok(is_current)
    }

    async fn revoke(&mut self, engine: &Engine, record: &NodeRecord) -> Result<(), Failure> {
        if !self.lease(engine).await? {
            return Ok(());
        }
        let file = saved_files::compile(&self.cluster.record, &self.cluster.clusters.context).ok();
        let login = engine.owner_login(record, file.as_ref()).await;

        let permit = DirectProposal::revocation(&self.opened.name).approve(&Consent::default())?;
        let mut missed = self.backlog[&record.name].clone();
        let work = async {
            let problems = permit.revoke(engine, record, &missed, login).await?;
            if problems.is_empty() {
                return Ok(ExitStatus::DONE);
            }
            Err(Failure::new(problems.join("; "), "run `muster up`", ExitStatus::PARTLY))
        };
        let result = self.cluster.audited(format!("end the removed access on {}", record.name), Box::pin(work)).await;

        missed.has_ended = true;
        missed.is_revoked = result.is_ok();
        match result {
            Ok(_) => missed.obstacle = None,
            Err(failure) => missed.postpone(failure.message(), Timestamp::now()),
        }
        self.backlog.insert(record.name.clone(), missed);
        self.store_and_release(engine).await
    }

    async fn configure(&mut self, record: &NodeRecord) -> Result<(), Failure> {
        let node = &record.name;
        let Some(approval) = self.backlog.get(node).and_then(|missed| missed.approval.clone()) else { return Ok(()) };
        let mut applied = self.cluster.open_applied().await?;
        approval.apply_to(&mut applied.compiled)?;
        let policy = Policy { only: Some([node.clone()].into()), spare: true, ..Policy::default() };
        let mut ready = applied.opened.engine(COMMAND, EngineOptions { policy, ..EngineOptions::default() })?;
        if !self.lease(&ready.engine).await? {
            return Ok(());
        }

        let is_unchecked = approval.may_lock_out
            && ready.engine.owner_login(record, Some(&applied.compiled)).await == OwnerLogin::Unknown;
        let result = if is_unchecked {
            let message = "the controller cannot log in to its host, to check that Muster keeps its own access";
            Err(Failure::new(message, "run `muster up`", ExitStatus::FAILED))
        } else {
            let goal = RepairGoal { approval: Some(&approval), ..RepairGoal::new(&applied, Overrides::default()) };
            let work = self.cluster.pursue(&mut ready, vec![Goal::Repair(goal)]);
            self.cluster.audited(format!("configure {node}"), Box::pin(work)).await
        };
        self.note(&ready.engine, record, result).await?;
        self.store_and_release(&ready.engine).await
    }

    /// Updates the backlog with the result of a node's configuration.
    async fn note(
        &mut self,
        engine: &Engine,
        record: &NodeRecord,
        result: Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let Some(mut missed) = self.backlog.remove(&record.name) else { return Ok(()) };
        match result {
            Ok(true) => {
                let now = self.opened.nodes().await?.into_iter().find(|now| now.name == record.name);
                let Some(rest) = now.and_then(|now| missed.after_catching_up(&now)) else { return Ok(()) };
                missed = rest;
            }
            Ok(false) if self.cluster.token.is_cancelled() || engine.agent_status(record).await.is_none() => {
                missed.postpone("its configuration was interrupted".to_owned(), Timestamp::now());
            }
            Ok(false) => {
                // The file has now failed on a node that answers, so no further node gets it.
                for other in self.backlog.values_mut().chain([&mut missed]) {
                    other.approval = None;
                    other.obstacle = Some(format!("it has failed on {}", record.name));
                }
                missed.was_silent = false;
                missed.losing.get_or_insert_default();
            }
            Err(failure) => {
                let lines: Vec<String> = failure.message().lines().map(|line| line.trim().to_owned()).collect();
                missed.postpone(lines.join(" "), Timestamp::now());
            }
        }
        self.backlog.insert(record.name.clone(), missed);
        Ok(())
    }

    async fn store_and_release(&self, engine: &Engine) -> Result<(), Failure> {
        // The lease may have been lost to a command, which has written a newer backlog.
        engine.lease(&self.opened.name).await?;
        backlog::write(&self.pki, &self.backlog)?;
        Ok(engine.release().await?)
    }
}
