//! Tells a rollout which services it watches, and starts them again after a revert.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_engine::{Prepared, WatchedService};
use muster_failover::base_name;
use muster_failover::operator::{Edits, ServicesInRollout, WatchTimes};

use super::client::ServiceClient;
use super::rollout_updates::allows_updates;
use crate::context::Context;
use crate::file::secrets;
use crate::open::Opened;

/// The services that run when a plan is made.
#[derive(Clone, Default)]
pub(crate) struct RunningServices {
    pub(super) services: ServicesInRollout,
}

impl RunningServices {
    pub(super) fn new(client: &ServiceClient<'_>, edits: &Edits) -> Self {
        Self { services: client.survey().services_in_rollout(edits) }
    }

    /// Keeps the updates only if they can be part of the plan's rollout. The plan must have all its entries.
    pub(crate) fn add_to(&mut self, prepared: &mut Prepared, compiled: &Compiled, context: &Context) {
        let updates = std::mem::take(&mut self.services.updates);
        if !prepared.reverts_on_failure() {
            return;
        }
        prepared.watch_services(
            self.services.watched.iter().map(|(name, times)| (name.clone(), watched(*times))).collect(),
        );

        // New values of secrets reach services only after the rollout.
        let keeps_secrets = || secrets::changed(compiled, context).is_ok_and(|changed| changed.is_empty());
        if !self.services.has_other_edits && (updates.is_empty() || allows_updates(prepared) && keeps_secrets()) {
            self.services.updates = updates;
            return;
        }

        prepared.ignore_dependents();
        let names: BTreeSet<&str> = updates.keys().map(|name| base_name(name)).collect();
        for name in names {
            context.reporter.problem(
                &format!("service {name} is updated after the rollout, so its failure would not revert the nodes"),
                "apply the edits of nodes and services in separate runs, or run `muster rollback` after a failure",
            );
        }
    }

    /// A node on which a service has failed would otherwise refuse it for a while, although the cause is gone.
    pub(crate) async fn start_again(&self, opened: &Opened, context: &Context) -> Result<(), Failure> {
        if self.services.watched.is_empty() {
            return Ok(());
        }
        let mut client = ServiceClient::change_all(opened, context).await?;
        let mut catalog = client.draft()?;
        let has_failed = |name: &&String| client.survey().running(name).is_none() && client.failure(name).is_some();
        let failed: BTreeSet<String> = self.services.watched.keys().filter(has_failed).cloned().collect();
        if failed.is_empty() {
            return Ok(());
        }

        for name in &failed {
            catalog.services.entry(name.clone()).and_modify(|service| service.revision = catalog.serial);
        }
        client.publish_checked(catalog).await?;
        client.wait_until_running(&failed, &BTreeSet::new()).await
    }
}

fn watched(WatchTimes { watch_ms, restart_ms }: WatchTimes) -> WatchedService {
    WatchedService { watch: Duration::from_millis(watch_ms), restart: Duration::from_millis(restart_ms) }
}
