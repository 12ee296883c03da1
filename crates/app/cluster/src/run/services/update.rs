//! Adds, updates, removes and moves services, and waits until the nodes have done so. An update that fails is rolled back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_engine::compile::Compiled;
use muster_failover::{Catalog, Definition, Service, State, check_together};
use muster_stdx::Backoff;
use muster_types::fold_names;

use super::ServiceClient;

/// A new or updated service without a check must run for this long to count as healthy.
const PROBATION: Duration = Duration::from_secs(1);
/// A service without a node has failed when nothing has changed for this long: if it has crashed, and if nodes may only be slow.
const STANDSTILL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));

/// Voters that have no leader after this long probably cannot reach each other.
const LEADERLESS: Duration = Duration::from_secs(45);

impl ServiceClient<'_> {
    /// Carries out the planned edits, and no others. Updates happen one after the other, and end at the first failure.
    pub(super) async fn apply(
        &mut self,
        compiled: &Compiled,
        edits: BTreeMap<String, Option<Definition>>,
    ) -> Result<(), Failure> {
        self.refresh(compiled, &BTreeSet::new()).await?;
        let (mut catalog, nodes) = (self.draft()?, self.nodes(compiled));
        catalog.services.retain(|name, _| edits.get(name) != Some(&None));
        let (mut added, mut updates) = (BTreeSet::new(), Vec::new());
        for (name, definition) in edits {
            let Some(definition) = definition else { continue };
            let service = catalog.services.entry(name.clone()).or_insert_with(|| {
                added.insert(name.clone());
                Service::new(definition.clone(), catalog.serial)
            });
            service.from_file = true;
            if service.definition.program == definition.program && service.previous.is_none() {
                service.definition = definition;
            } else {
                // The rules of all services change together, since they refer to each other.
                service.definition = Definition { program: service.definition.program.clone(), ..definition.clone() };
                updates.push((name, definition));
            }
            nodes.place(service);
        }
        self.publish_checked(catalog).await?;
        for (name, definition) in updates {
            self.update(&name, definition).await?;
        }
        let all = self.draft()?.services.into_iter().filter(|(_, service)| service.from_file);
        self.wait_until_running(&all.map(|(name, _)| name).collect(), &added).await?;
        self.wait_until_stopped().await
    }

    /// Adds a service that is not in the file.
    pub async fn add(&mut self, compiled: &Compiled, name: &str, definition: Definition) -> Result<(), Failure> {
        let nodes = self.nodes(compiled);
        nodes.check(name, &definition)?;
        self.refresh(compiled, &BTreeSet::new()).await?;
        let mut catalog = self.draft()?;
        let service =
            catalog.services.entry(name.to_owned()).or_insert(Service::new(definition.clone(), catalog.serial));
        if service.definition != definition {
            let hint = format!("choose another name, or remove it first: `muster service rm {name}`");
            return Err(Failure::usage(format!("there is already another service `{name}`"), hint));
        }
        nodes.place(service);
        self.publish_checked(catalog).await?;
        let names = BTreeSet::from([name.to_owned()]);
        self.wait_until_running(&names, &names).await
    }

    /// A copy of the catalog with the next serial, to be changed and published.
    pub fn draft(&self) -> Result<Catalog, Failure> {
        self.require_majority()?;
        let none =
            || Failure::usage("the cluster has no services", "add one to its file, or with `muster service add`");
        Ok(Catalog { serial: self.next_serial(), ..self.catalog.clone().ok_or_else(none)? })
    }

    /// Publishes a draft, if it differs and its services do not contradict each other.
    pub async fn publish_checked(&mut self, catalog: Catalog) -> Result<(), Failure> {
        let all = catalog.services.iter().map(|(name, service)| (name.as_str(), &service.definition)).collect();
        if let Some((name, message)) = check_together(&all).pop() {
            return Err(Failure::usage(message, format!("change or remove the service {name} first")));
        }
        self.check_addresses(&catalog)?;
        let unchanged = Catalog { serial: self.serial(), ..catalog.clone() };
        self.publish(if self.catalog.as_ref() == Some(&unchanged) { unchanged } else { catalog }).await
    }

    async fn update(&mut self, name: &str, definition: Definition) -> Result<(), Failure> {
        let names = BTreeSet::from([name.to_owned()]);
        self.edit(name, |service, serial| {
            let old = std::mem::replace(&mut service.definition, definition);
            // After an interrupted update, the last healthy definition is the one before that.
            service.previous.get_or_insert(old);
            service.revision = serial;
        })
        .await?;
        let Err(failure) = self.wait_until_running(&names, &names).await else {
            return self.edit(name, |service, _| service.previous = None).await;
        };
        self.context.printer.note(&format!("{}; rolling back", failure.words()));
        self.edit(name, |service, serial| {
            if let Some(previous) = service.previous.take() {
                (service.definition.program, service.revision) = (previous.program, serial);
            }
        })
        .await?;
        self.wait_until_running(&names, &BTreeSet::new()).await?;
        let hint = format!("`muster service logs {name}` shows its output; correct the file and run `muster up` again");
        Err(Failure::new(format!("the update of {name} failed and was rolled back"), hint, ExitStatus::FAILED))
    }

    /// Changes one service and publishes that. `change` gets the serial of the new catalog.
    pub async fn edit(&mut self, name: &str, change: impl FnOnce(&mut Service, u64) + Send) -> Result<(), Failure> {
        self.service(name)?;
        let mut catalog = self.draft()?;
        if let Some(service) = catalog.services.get_mut(name) {
            change(service, catalog.serial);
        }
        self.publish_checked(catalog).await
    }

    pub fn service(&self, name: &str) -> Result<&Service, Failure> {
        self.catalog.as_ref().and_then(|catalog| catalog.services.get(name)).ok_or_else(|| {
            let names: Vec<&str> =
                self.catalog.iter().flat_map(|catalog| catalog.services.keys()).map(String::as_str).collect();
            let hint = if names.is_empty() {
                "the cluster has none".to_owned()
            } else {
                format!("services: {}", names.join(", "))
            };
            Failure::usage(format!("there is no service `{name}`"), hint)
        })
    }

    /// Marks nodes as drained, and waits until their services have left. Unless the nodes `stay_away`, that is only done if
    /// all services have another node: otherwise it is better to let them fail over as the nodes restart one by one.
    pub(super) async fn evacuate(&mut self, nodes: &BTreeSet<String>, stay_away: bool) -> Result<(), Failure> {
        let mut catalog = self.draft()?;
        if !stay_away && catalog.services.values().any(|service| service.allowed.is_subset(nodes)) {
            return Ok(());
        }
        catalog.nodes.iter_mut().for_each(|(name, entry)| entry.drained |= nodes.contains(name));
        let assigned = self.table().assigned.into_iter();
        let moving = assigned.filter(|(_, assignment)| nodes.contains(&assignment.node)).map(|(name, _)| name);
        let has_node = |name: &String| {
            let mut allowed = catalog.services.get(name).into_iter().flat_map(|service| &service.allowed);
            allowed.any(|node| catalog.nodes.get(node).is_some_and(|entry| !entry.drained))
        };
        let (moving, stopping): (BTreeSet<String>, BTreeSet<String>) = moving.partition(has_node);
        for name in &stopping {
            self.context.printer.note(&format!("service {name} stops: all of its nodes are drained"));
        }
        self.publish_checked(catalog).await?;
        self.wait_until_stopped().await?;
        // The nodes are drained even if a service does not start elsewhere.
        super::warn(self.wait_until_running(&moving, &BTreeSet::new()).await, self.context);
        Ok(())
    }

    /// The node on which the current revision of a service is running.
    pub fn running(&self, name: &str) -> Option<&str> {
        let revision = self.catalog.as_ref()?.services.get(name)?.revision;
        let (node, answer) = self.answers.iter().find(|(node, answer)| {
            let is_assigned = |table: &muster_failover::Table| {
                table.assigned.get(name).is_some_and(|it| it.node == **node && it.ready)
            };
            answer.table.serial >= self.serial() && is_assigned(&answer.table)
        })?;
        let instance = answer.instances.get(name)?;
        (instance.state == State::Running && instance.revision == revision).then_some(node.as_str())
    }

    /// Waits until the services that are not stopped are ready. Those that are `new` may not fail once.
    pub async fn wait_until_running(
        &mut self,
        names: &BTreeSet<String>,
        new: &BTreeSet<String>,
    ) -> Result<(), Failure> {
        let catalog = self.draft()?;
        let is_stopped = |name: &str| catalog.services.get(name).is_none_or(|service| service.stopped);
        let names: Vec<&String> =
            names.iter().filter(|name| !is_stopped(name) && !is_stopped(catalog.root_of(name))).collect();
        let programs = || names.iter().map(|name| (*name, &catalog.services[*name].definition.program));
        let limit_ms: u64 = programs().map(|(_, program)| program.start_timeout_ms + program.stop_timeout_ms).sum();
        let mut waiting = Waiting::new(limit_ms + 2 * catalog.voters.promise_max_ms());
        let probation = if programs().any(|(name, program)| new.contains(name) && program.check.is_none()) {
            PROBATION
        } else {
            Duration::ZERO
        };
        let (mut last, mut changed_at) = (None, Instant::now());
        loop {
            let table = self.table();
            let pending: Vec<&str> =
                names.iter().map(|name| name.as_str()).filter(|name| self.running(name).is_none()).collect();
            if last.replace((table.version, pending.len())) != Some((table.version, pending.len())) {
                changed_at = Instant::now();
            }
            let is_updated = |name: &str| new.contains(name) && catalog.services[name].previous.is_some();
            if let Some(name) = names.iter().find(|name| is_updated(name) && self.failure(name).is_some()) {
                return Err(self.not_running(name));
            }
            let Some(first) = pending.first() else {
                if changed_at.elapsed() >= probation {
                    break;
                }
                waiting.pause(self, "").await;
                continue;
            };
            let has_crashed = pending.iter().any(|name| self.failure(name).is_some());
            let is_stuck = table.serial >= self.serial()
                && pending.iter().all(|name| table.unassigned.contains_key(*name))
                && changed_at.elapsed() >= if has_crashed { STANDSTILL.0 } else { STANDSTILL.1 };
            let is_leaderless =
                changed_at.elapsed() >= LEADERLESS && !self.answers.values().any(|answer| answer.is_leader);
            if is_stuck
                || is_leaderless
                || !waiting.pause(self, &format!("Waiting for {} to become ready.", pending.join(", "))).await
            {
                return Err(self.not_running(pending.iter().find(|name| self.failure(name).is_some()).unwrap_or(first)));
            }
        }
        self.tell_nodes(&names);
        Ok(())
    }

    fn tell_nodes(&self, names: &[&String]) {
        for (name, node) in names.iter().filter_map(|name| Some((name, self.running(name)?))) {
            self.context.printer.note(&format!("service {name} runs on {node}"));
        }
    }

    /// Waits until no node has an instance of a service that is stopped or removed, and no drained node has any.
    pub async fn wait_until_stopped(&mut self) -> Result<(), Failure> {
        let catalog = self.draft()?;
        let longest = catalog.services.values().map(|service| service.definition.program.stop_timeout_ms).max();
        let mut waiting = Waiting::new(longest.unwrap_or(0).max(60_000) + catalog.voters.promise_max_ms());
        loop {
            let is_wanted = |node: &str, name: &str| {
                catalog.nodes.get(node).is_some_and(|entry| !entry.drained)
                    && catalog.services.get(name).is_some_and(|service| !service.stopped)
            };
            let instances =
                self.answers.iter().flat_map(|(node, answer)| answer.instances.keys().map(move |name| (node, name)));
            let left: Vec<String> = instances
                .filter(|(node, name)| !is_wanted(node, name))
                .map(|(node, name)| format!("{name} on {node}"))
                .collect();
            if left.is_empty() {
                return Ok(());
            }
            if !waiting.pause(self, &format!("Waiting for {} to stop.", left.join(", "))).await {
                let message = format!("{} did not stop", left.join(", "));
                return Err(Failure::new(message, "`muster service logs` shows why", ExitStatus::FAILED));
            }
        }
    }

    /// The last failure of the current revision on one of the nodes.
    pub fn failure(&self, name: &str) -> Option<String> {
        let current = || self.answers.iter().filter(|(_, answer)| answer.serial >= self.serial());
        let reason = current().find_map(|(_, answer)| answer.failures.get(name))?;
        let nodes = current().filter(|(_, answer)| answer.failures.get(name) == Some(reason));
        Some(format!("on {}, {reason}", fold_names(nodes.map(|(node, _)| node.as_str()))))
    }

    fn not_running(&self, name: &str) -> Failure {
        let problem =
            || self.answers.iter().find_map(|(node, answer)| Some(format!("{node} {}", answer.problem.as_ref()?)));
        let leaderless = || {
            let port = self.catalog.as_ref().map_or(0, |catalog| catalog.port);
            let has_leader = self.answers.values().any(|answer| answer.is_leader);
            (!has_leader).then(|| format!("the voters have no leader; nodes must reach each other on TCP port {port}"))
        };
        let reason =
            self.failure(name).or_else(problem).or_else(leaderless).or_else(|| self.table().unassigned.remove(name));
        let message =
            format!("service {name} is not running: {}", reason.as_deref().unwrap_or("it was not ready in time"));
        Failure::new(
            message,
            format!("see `muster service explain {name}` and `muster service logs {name}`"),
            ExitStatus::FAILED,
        )
    }
}

/// The pauses between rounds of questions to the nodes.
struct Waiting {
    begun: Instant,
    limit: Duration,
    pauses: Backoff,
    has_told: bool,
}

impl Waiting {
    fn new(limit_ms: u64) -> Self {
        let pauses = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));
        Self { begun: Instant::now(), limit: Duration::from_millis(limit_ms), pauses, has_told: false }
    }

    /// Asks the nodes again. Returns false if the time is over.
    async fn pause(&mut self, client: &mut ServiceClient<'_>, reason: &str) -> bool {
        if self.begun.elapsed() >= Duration::from_secs(1)
            && !reason.is_empty()
            && !std::mem::replace(&mut self.has_told, true)
        {
            client.context.printer.note(reason);
        }
        tokio::time::sleep(self.pauses.pause()).await;
        client.ask_again().await;
        self.begun.elapsed() < self.limit
    }
}
