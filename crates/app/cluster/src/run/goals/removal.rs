//! Removes a whole cluster: stops its services, removes its machines, and deletes its state.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_engine::{Engine, Exit, NewerOwner, Ownership, PreparedRemoval};
use muster_plan::{Plan, ResourceChange, ResourceVerb, Risk};
use muster_types::{NodeName, ResourceKind};

use super::{Finished, Initiator};
use crate::adoption::unrecorded_hosts;
use crate::context::Context;
use crate::open::Opened;
use crate::remove::forget;
use crate::run::guards::Findings;
use crate::run::runner::Runner;
use crate::run::{schedules, services};
use crate::state::rollback;

/// The goal of `down` and of an expiry.
pub struct RemovalGoal<'a> {
    pub opened: &'a Opened,
    /// Existing hosts keep the changes of the cluster.
    pub keeps_files: bool,
    /// Automation may remove only a cluster that has expired.
    pub initiator: Initiator,
}

pub(in crate::run) struct RemovalPlan<'a> {
    goal: RemovalGoal<'a>,
    prepared: PreparedRemoval,
    plan: Plan,
    newer_owner: Option<NewerOwner>,
    unknown_hosts: Vec<NodeName>,
    has_expired: bool,
    is_expiry_unconfirmed: bool,
}

impl<'a> RemovalGoal<'a> {
    /// The goal of a plain `down`.
    pub fn by_user(opened: &'a Opened) -> Self {
        Self { opened, keeps_files: false, initiator: Initiator::User }
    }

    pub(in crate::run) async fn plan(self, engine: &Engine, context: &Context) -> Result<RemovalPlan<'a>, Failure> {
        let opened = self.opened;
        let record = opened.store.cluster(&opened.name).await?;

        let mut has_expired = false;
        let mut is_expiry_unconfirmed = false;
        if let Some(record) = record.as_ref().filter(|_| self.initiator == Initiator::Automation) {
            has_expired = record.removing || engine.over(&opened.name).await?.is_some();
            is_expiry_unconfirmed = rollback::is_expiry_unconfirmed(record, context)?;
        }

        let mut unknown_hosts = unrecorded_hosts(opened).await?;
        let Ownership { newer_owner, unrecorded } = engine.ownership(&opened.name).await?;
        // Nodes that an interrupted removal has already removed may still count as members.
        if record.is_some_and(|record| !record.removing) {
            unknown_hosts.extend(unrecorded);
        }

        let prepared = engine.plan_removal(&opened.name).await?;
        let plan = prepared.plan().clone().with_changes(other_resources(opened, context));
        Ok(RemovalPlan { goal: self, prepared, plan, newer_owner, unknown_hosts, has_expired, is_expiry_unconfirmed })
    }
}

impl RemovalPlan<'_> {
    pub(in crate::run) fn findings(&self) -> Findings<'_> {
        Findings {
            plan: Some(&self.plan),
            newer_owner: self.newer_owner,
            unknown_hosts: &self.unknown_hosts,
            has_expired: self.has_expired,
            is_expiry_unconfirmed: self.is_expiry_unconfirmed,
            ..Findings::default()
        }
    }

    pub(in crate::run) async fn execute(self, runner: &mut Runner<'_>) -> Result<Finished, Failure> {
        let RemovalGoal { opened, keeps_files, initiator } = self.goal;
        let context = runner.context;
        let hosts = opened.hosts(context);
        if let Some(hosts) = &hosts {
            hosts.read_data().await?;
        }
        if keeps_files {
            opened.providers.existing_hosts().inspect(|hosts| hosts.keep_files());
        }

        runner.token.run_until_cancelled(services::before_down(opened, context)).await;
        context.registry.formats.iter().try_for_each(|format| format.removing(&context.paths, &opened.name))?;
        let result = runner.down(self.prepared).await;
        let is_removed = result.as_ref().is_ok_and(|outcome| outcome.exit == Exit::Done);
        let forgotten = if is_removed { forget(context, &opened.name) } else { Ok(()) };

        // Some hosts may have left although the removal has failed.
        let mut remains = Vec::new();
        match (&hosts, initiator) {
            (Some(hosts), Initiator::User) => remains = hosts.show_remains(),
            (Some(hosts), Initiator::Automation) => hosts.log_remains().await?,
            (None, _) => {}
        }
        remains.extend(opened.providers.network_boot().into_iter().flat_map(|(_, boot)| boot.remains()));
        forgotten?;
        Ok(Finished { remains, ..Finished::of(result?) })
    }
}

fn other_resources(opened: &Opened, context: &Context) -> Vec<ResourceChange> {
    let services = services::stored(&opened.name, context)
        .map(|catalog| catalog.into_iter().flat_map(|catalog| catalog.services.into_keys()).collect());
    let schedules = schedules::applied(&opened.name, context).map(|schedules| schedules.into_keys().collect());
    let certificates =
        opened.certificates.all().map_err(Failure::from).map(|nodes| {
            nodes.into_values().flat_map(|node| node.definitions).map(|definition| definition.name).collect()
        });

    let mut changes = entries(ResourceKind::Service, services, "it is stopped before any machine is removed");
    changes.extend(entries(ResourceKind::Schedule, schedules, "it submits no further tasks"));
    changes.extend(entries(ResourceKind::Certificate, certificates, "it is revoked"));
    changes
}

/// A damaged document must not keep a cluster from being removed, so it becomes an entry too.
fn entries(kind: ResourceKind, names: Result<BTreeSet<String>, Failure>, reason: &str) -> Vec<ResourceChange> {
    let entry = |name: &str, reason: &str| {
        ResourceChange::new(ResourceVerb::Remove, kind, name, reason).with_risk(Risk::INTERRUPTS_WORK)
    };
    match names {
        Ok(names) => names.iter().map(|name| entry(name, reason)).collect(),
        Err(failure) => vec![entry("*", &format!("they cannot be listed: {}", failure.message()))],
    }
}
