//! Decides for which starts and stops a command waits, for how long, and when a start has failed.

use std::collections::BTreeSet;

use super::Survey;
use crate::{Catalog, Instances, Service};

/// The default of `watch`.
pub(super) const WATCH_MS: u64 = 10_000;
/// A new service without a check must run for this long to count as healthy.
pub(super) const PROBATION_MS: u64 = 1000;
/// A service that has crashed and has no node has failed when nothing has changed for this long.
const CRASHED_TIMEOUT_MS: u64 = 1000;
/// The same for a service whose nodes may only be slow.
const UNASSIGNED_TIMEOUT_MS: u64 = 15_000;
/// Voters that have no leader after this long probably cannot reach each other.
const LEADERLESS_TIMEOUT_MS: u64 = 45_000;

/// Follows the start of some services through the answers of the nodes. Times count from the beginning of the wait.
#[derive(Debug)]
pub struct Starts {
    /// The services that are expected to run.
    pub names: Vec<String>,
    /// The longest time that the whole wait may take.
    pub limit_ms: u64,
    /// Those with a new program, whose first failure ends the wait.
    updated: Vec<String>,
    probation_ms: u64,
    ready_at_ms: Option<u64>,
    /// The version of the table and the number of pending services, as they were last seen.
    last: Option<((u64, u64), usize)>,
    changed_at_ms: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub enum StartProgress {
    /// These services do not run yet. There is at least one.
    Pending(Vec<String>),
    /// All run, and have to keep running for a while.
    Probation,
    Ready,
    /// This service will not start.
    Failed(String),
}

impl Starts {
    /// Expects those of the services that are not stopped. Those that are `new` must stay ready for a while.
    pub fn new(catalog: &Catalog, names: &BTreeSet<String>, new: &BTreeSet<String>) -> Self {
        let is_expected = |name: &&String| {
            catalog.stopped_by(name).is_none() && !catalog.is_in_maintenance(name) && !catalog.is_idle_copy(name)
        };
        let names: Vec<String> = names.iter().filter(is_expected).cloned().collect();

        let watched = names.iter().filter(|name| new.contains(*name));
        let probation_ms = watched.clone().map(|name| probation_ms(&catalog.services[name])).max().unwrap_or(0);
        let updated = watched.filter(|name| catalog.services[*name].previous.is_some()).cloned().collect();
        let starts_ms: u64 = names.iter().map(|name| catalog.services[name].definition.program.start_timeout_ms).sum();
        let limit_ms = starts_ms + probation_ms + catalog.stops_ms();
        Self { names, limit_ms, updated, probation_ms, ready_at_ms: None, last: None, changed_at_ms: 0 }
    }

    /// The time of probation, if it is long enough to tell the user.
    pub fn long_probation_ms(&self) -> Option<u64> {
        (self.probation_ms > PROBATION_MS).then_some(self.probation_ms)
    }

    /// Judges the latest answers.
    pub fn advance(&mut self, survey: Survey<'_>, now_ms: u64) -> StartProgress {
        let table = survey.table();
        let pending: Vec<String> = self.names.iter().filter(|name| survey.running(name).is_none()).cloned().collect();
        let seen = (table.version, pending.len());
        if self.last.replace(seen) != Some(seen) {
            self.changed_at_ms = now_ms;
        }
        if let Some(name) = self.updated.iter().find(|name| survey.failure(name).is_some()) {
            return StartProgress::Failed(name.clone());
        }
        if pending.is_empty() {
            let ready_for_ms = now_ms - *self.ready_at_ms.get_or_insert(now_ms);
            return if ready_for_ms >= self.probation_ms { StartProgress::Ready } else { StartProgress::Probation };
        }

        self.ready_at_ms = None;
        let unchanged_for_ms = now_ms - self.changed_at_ms;
        let has_crashed = pending.iter().any(|name| survey.failure(name).is_some());
        let timeout_ms = if has_crashed { CRASHED_TIMEOUT_MS } else { UNASSIGNED_TIMEOUT_MS };
        let is_stuck = table.serial >= survey.serial()
            && pending.iter().all(|name| table.unassigned.contains_key(name))
            && unchanged_for_ms >= timeout_ms;
        let is_leaderless = unchanged_for_ms >= LEADERLESS_TIMEOUT_MS && !survey.has_leader();
        if is_stuck || is_leaderless {
            return StartProgress::Failed(survey.to_blame(&pending).to_owned());
        }
        StartProgress::Pending(pending)
    }
}

impl<'a> Survey<'a> {
    /// The one of the pending services that an error names: one that has failed, or else the first.
    pub fn to_blame(self, pending: &[String]) -> &str {
        pending.iter().find(|name| self.failure(name).is_some()).unwrap_or(&pending[0])
    }

    /// The instances that have yet to stop, each with its node: those of stopped and removed services, and all on drained
    /// nodes. For a node that does not answer, the voters say when the stop is certain, unless the node is `going_down`.
    pub fn unwanted(self, catalog: &Catalog, going_down: Option<&BTreeSet<String>>) -> Vec<(&'a str, &'a str)> {
        let instances =
            self.answers.iter().flat_map(|(node, answer)| answer.instances.keys().map(move |name| (name, node)));
        let promised = self.answers.values().filter(|answer| !answer.is_isolated).flat_map(|answer| &answer.promised);
        let unseen = promised
            .filter(|(_, node)| !self.answers.contains_key(*node) && going_down.is_none_or(|all| !all.contains(*node)));
        let is_wanted = |name: &str, node: &str| {
            catalog.nodes.get(node).is_some_and(|entry| !entry.drained) && catalog.stopped_by(name).is_none()
        };
        let left: BTreeSet<_> = instances.chain(unseen).filter(|(name, node)| !is_wanted(name, node)).collect();
        left.into_iter().map(|(name, node)| (name.as_str(), node.as_str())).collect()
    }

    /// These services, each with those of its nodes that have yet to look for an instance without a lease, or to stop it.
    pub fn unconfirmed<'c>(self, catalog: &'c Catalog, names: &'c [String]) -> Vec<(&'c str, &'c str)> {
        let mut open = Vec::new();
        for name in names {
            for node in &catalog.services[name].allowed {
                if self.answers.get(node).is_some_and(|it| it.serial < self.serial() || it.unconfirmed.contains(name)) {
                    open.push((name.as_str(), node.as_str()));
                }
            }
        }
        open
    }
}

impl Catalog {
    /// Whether this is the copy for a node that is out of service on purpose.
    pub fn is_idle_copy(&self, name: &str) -> bool {
        let is_out = |node: &String| self.nodes.get(node).is_none_or(|entry| entry.drained || entry.off);
        let service = self.services.get(name);
        service.is_some_and(|it| it.definition.instances == Some(Instances::All) && it.allowed.iter().all(is_out))
    }

    /// The time in which all services stop one after the other, in an orderly way and then by force.
    pub fn stops_ms(&self) -> u64 {
        let definitions =
            self.services.values().flat_map(|service| service.previous.iter().chain([&service.definition]));
        definitions.map(|it| it.withdrawal_ms() + it.program.stop_timeout_ms + it.program.cleanup_ms()).sum::<u64>()
            + 2 * self.voters.promise_max_ms()
    }
}

fn probation_ms(service: &Service) -> u64 {
    match &service.previous {
        Some(_) => service.definition.watch_ms.unwrap_or(WATCH_MS),
        None if service.definition.program.has_check() => 0,
        None => PROBATION_MS,
    }
}
