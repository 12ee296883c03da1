//! Chooses the services that a rollout watches, and starts them again after a revert.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_engine::{Prepared, WatchedService};
use muster_failover::{CHECK_FAILURES, Definition, base_name};

use super::client::ServiceClient;
use super::rollout_updates::{ProgramUpdate, allows_updates};
use super::waiting::{PROBATION_MS, WATCH_MS};
use crate::context::Context;
use crate::file::secrets;
use crate::open::Opened;

/// A batch waits no longer for a check with a long interval, unless `watch` says so.
const DETECTION_MS_MAX: u64 = 120_000;

/// The services that run when a plan is made.
#[derive(Clone, Default)]
pub(crate) struct RunningServices {
    watched: BTreeMap<String, WatchedService>,
    /// Those that get a new program. The old one need not work with the new configuration of its node.
    pub(super) updates: BTreeMap<String, ProgramUpdate>,
    /// Whether the plan edits services in other ways too.
    has_other_edits: bool,
}

impl RunningServices {
    pub(super) fn new(client: &ServiceClient<'_>, edits: &BTreeMap<String, Option<Definition>>) -> Self {
        let mut running = Self { has_other_edits: !edits.is_empty(), ..Self::default() };
        let Some(catalog) = &client.catalog else { return running };
        let table = client.table();
        for (name, service) in &catalog.services {
            let is_ready = table.assigned.get(name).is_some_and(|found| found.ready) || client.running(name).is_some();
            let next = edits.get(name).map_or(Some(&service.definition), Option::as_ref);
            let Some(next) = next.filter(|_| is_ready && !catalog.is_in_maintenance(name)) else { continue };
            if next.program == service.definition.program {
                running.watched.insert(name.clone(), times(next, catalog.voters.promise_max_ms()));
            } else {
                let update = ProgramUpdate { former: service.definition.clone(), new: next.clone() };
                running.updates.insert(name.clone(), update);
            }
        }
        running.has_other_edits =
            edits.keys().any(|name| !running.updates.get(name).is_some_and(ProgramUpdate::is_independent));
        running
    }

    /// Keeps the updates only if they can be part of the plan's rollout. The plan must have all its entries.
    pub(crate) fn add_to(&mut self, prepared: &mut Prepared, compiled: &Compiled, context: &Context) {
        let updates = std::mem::take(&mut self.updates);
        if !prepared.reverts_on_failure() {
            return;
        }
        prepared.watch_services(self.watched.clone());

        // New values of secrets reach services only after the rollout.
        let keeps_secrets = || secrets::changed(compiled, context).is_ok_and(|changed| changed.is_empty());
        if !self.has_other_edits && (updates.is_empty() || allows_updates(prepared) && keeps_secrets()) {
            self.updates = updates;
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
        if self.watched.is_empty() {
            return Ok(());
        }
        let mut client = ServiceClient::change_all(opened, context).await?;
        let mut catalog = client.draft()?;
        let has_failed = |name: &&String| client.running(name).is_none() && client.failure(name).is_some();
        let failed: BTreeSet<String> = self.watched.keys().filter(has_failed).cloned().collect();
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

fn times(definition: &Definition, lease_ms: u64) -> WatchedService {
    let program = &definition.program;
    let watch_ms = if program.has_check() {
        let checks = u64::from(program.options.check_failures.unwrap_or(CHECK_FAILURES)) + 1;
        let detection_ms = (checks * program.check_interval_ms + PROBATION_MS).min(DETECTION_MS_MAX);
        definition.watch_ms.unwrap_or(WATCH_MS).max(detection_ms)
    } else {
        definition.watch_ms.unwrap_or(PROBATION_MS)
    };
    WatchedService {
        watch: Duration::from_millis(watch_ms),
        restart: Duration::from_millis(program.stop_timeout_ms + lease_ms + program.start_timeout_ms),
    }
}
