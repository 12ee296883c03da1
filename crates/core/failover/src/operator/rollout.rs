//! Chooses the services that a rollout of nodes watches, and those that it can update as its last step.

use std::collections::BTreeMap;

use super::waiting::{PROBATION_MS, WATCH_MS};
use super::{Edits, Survey};
use crate::{CHECK_FAILURES, Definition};

/// A batch waits no longer for a check with a long interval, unless `watch` says so.
const DETECTION_MS_MAX: u64 = 120_000;

/// The services that run when a plan is made.
#[derive(Debug, Clone, Default)]
pub struct ServicesInRollout {
    pub watched: BTreeMap<String, WatchTimes>,
    /// Those that get a new program. The old one need not work with the new configuration of its node.
    pub updates: BTreeMap<String, ProgramUpdate>,
    /// Whether the plan edits services in other ways too.
    pub has_other_edits: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchTimes {
    /// A failure shows within this time after a change of its node.
    pub watch_ms: u64,
    /// The longest time that its restart takes.
    pub restart_ms: u64,
}

/// The new program of one entry of the catalog.
#[derive(Debug, Clone)]
pub struct ProgramUpdate {
    pub former: Definition,
    pub new: Definition,
}

impl Survey<'_> {
    pub fn services_in_rollout(self, edits: &Edits) -> ServicesInRollout {
        let mut services = ServicesInRollout { has_other_edits: !edits.is_empty(), ..ServicesInRollout::default() };
        let Some(catalog) = self.catalog else { return services };
        let table = self.table();
        for (name, service) in &catalog.services {
            let is_ready = table.assigned.get(name).is_some_and(|found| found.ready) || self.running(name).is_some();
            let next = edits.get(name).map_or(Some(&service.definition), Option::as_ref);
            let Some(next) = next.filter(|_| is_ready && !catalog.is_in_maintenance(name)) else { continue };
            if next.program == service.definition.program {
                services.watched.insert(name.clone(), WatchTimes::of(next, catalog.voters.promise_max_ms()));
            } else {
                let update = ProgramUpdate { former: service.definition.clone(), new: next.clone() };
                services.updates.insert(name.clone(), update);
            }
        }
        services.has_other_edits =
            edits.keys().any(|name| !services.updates.get(name).is_some_and(ProgramUpdate::is_independent));
        services
    }
}

impl WatchTimes {
    fn of(definition: &Definition, lease_ms: u64) -> Self {
        let program = &definition.program;
        let watch_ms = if program.has_check() {
            let checks = u64::from(program.options.check_failures.unwrap_or(CHECK_FAILURES)) + 1;
            let detection_ms = (checks * program.check_interval_ms + PROBATION_MS).min(DETECTION_MS_MAX);
            definition.watch_ms.unwrap_or(WATCH_MS).max(detection_ms)
        } else {
            definition.watch_ms.unwrap_or(PROBATION_MS)
        };
        Self { watch_ms, restart_ms: program.stop_timeout_ms + lease_ms + program.start_timeout_ms }
    }
}

impl ProgramUpdate {
    /// Rules and addresses concern other services too, and change only after the nodes.
    fn is_independent(&self) -> bool {
        let Self { former, new } = self;
        let Definition { program, watch_ms, files, .. } = former.clone();
        let rest = Definition { program, watch_ms, files, ..new.clone() };
        rest == *former && new.program.address == former.program.address
    }
}
