//! Simulates nodes with their clocks, disks, watchdogs and network, and checks that no service runs twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_failover::{
    Action, Catalog, Definition, Event, Identity, Kind, LEASE_MS, Member, NodeEntry, PORT, Random, Service, Stored,
    TICK_MS, VoterId, Voters,
};

/// A watchdog needs up to this long to kill a service.
const KILL_MS: u64 = 40;

pub(crate) struct World {
    pub(crate) random: Random,
    pub(crate) now: u64,
    pub(crate) nodes: Vec<Node>,
    /// The operator's newest catalog.
    pub(crate) catalog: Catalog,
    /// Pairs of nodes; messages from the first to the second are lost.
    pub(crate) cut: BTreeSet<(usize, usize)>,
    /// Of messages, how many in a hundred are lost, and how many are delayed by seconds and repeated.
    pub(crate) loss_percent: u64,
    pub(crate) disk_ms: std::ops::Range<u64>,
    /// Services that fail right after their start on a node.
    pub(crate) broken: BTreeSet<(usize, String)>,
    /// Whether a second instance is allowed, as in a pair whose nodes lose messages.
    pub(crate) may_run_twice: bool,
    /// The time, service and node of each start.
    pub(crate) starts: Vec<(u64, String, usize)>,
    /// The service of each orderly stop.
    pub(crate) stops: Vec<String>,
    fences: BTreeMap<String, u64>,
    queue: BTreeMap<(u64, u64), (usize, Pending)>,
    queued: u64,
}

pub(crate) struct Node {
    pub(crate) member: Option<Member>,
    pub(crate) disk: u64,
    pub(crate) catalog: Option<Arc<Catalog>>,
    stored: Option<Stored>,
    /// Counts the starts of the agent.
    life: u64,
    written_at: u64,
    /// Until then nothing can be written.
    pub(crate) disk_full_until: u64,
    pub(crate) processes: BTreeMap<String, Process>,
    probed: BTreeSet<String>,
    /// Thousandths of the real speed.
    pub(crate) clock_rate: u64,
    /// The reading in microseconds, and the real time at which it was taken.
    clock: (u64, u64),
    /// Until then the agent does nothing.
    pub(crate) stalled_until: u64,
    /// Until then nothing on the node runs.
    pub(crate) frozen_until: u64,
    /// Until then its clock stands still.
    pub(crate) clock_stopped_until: u64,
    /// After a pause that its clock did not notice, only the fencing token protects until then.
    pub(crate) unaware_until: u64,
}

pub(crate) struct Process {
    fence: u64,
    /// By the node's clock.
    until: u64,
    /// The start of the agent that started it.
    life: u64,
    /// How long it takes to stop it by force.
    cleanup_ms: u64,
    is_ready: bool,
}

impl Process {
    fn is_over(&self, clock: u64) -> bool {
        clock >= self.until + KILL_MS + self.cleanup_ms
    }
}

enum Pending {
    Tick,
    Event(Event),
    /// Events that only the same start of the agent receives.
    Written {
        life: u64,
        stored: Stored,
    },
    Ready {
        service: String,
        fence: u64,
    },
    Exit {
        service: String,
        fence: u64,
    },
}

pub(crate) fn name(node: usize) -> String {
    format!("n{node}")
}

fn number(name: &str) -> usize {
    name[1..].parse().expect("the names of nodes end with their numbers")
}

impl Node {
    fn read_clock(&mut self, now: u64) -> u64 {
        let running_since = self.clock.1.max(self.clock_stopped_until.min(now));
        self.clock = (self.clock.0 + (now - running_since) * self.clock_rate, now);
        self.clock.0 / 1000
    }
}

impl World {
    /// Nodes that have a catalog without services.
    pub(crate) fn new(seed: u64, nodes: usize, voters: usize) -> Self {
        let mut random = Random(seed);
        let node = |_| Node {
            member: None,
            disk: random.below(u64::MAX),
            catalog: None,
            stored: None,
            life: 0,
            written_at: 0,
            disk_full_until: 0,
            processes: BTreeMap::new(),
            probed: BTreeSet::new(),
            clock_rate: 1000,
            clock: (1000 + random.below(1 << 40), 0),
            stalled_until: 0,
            frozen_until: 0,
            clock_stopped_until: 0,
            unaware_until: 0,
        };
        let nodes: Vec<Node> = (0..nodes).map(node).collect();
        let entry = NodeEntry { address: [10, 0, 0, 1].into(), drained: false, off: false, revoked: BTreeSet::new() };
        let catalog = Catalog {
            serial: 0,
            port: PORT,
            voters: Voters::first(Vec::new(), LEASE_MS),
            nodes: (0..nodes.len()).map(|node| (name(node), entry.clone())).collect(),
            services: BTreeMap::new(),
        };
        let mut world = Self {
            random,
            now: 0,
            nodes,
            catalog,
            cut: BTreeSet::new(),
            loss_percent: 0,
            disk_ms: 1..6,
            broken: BTreeSet::new(),
            may_run_twice: false,
            starts: Vec::new(),
            stops: Vec::new(),
            fences: BTreeMap::new(),
            queue: BTreeMap::new(),
            queued: 0,
        };
        world.catalog.voters.members = (0..voters).map(|node| world.voter(node)).collect();
        world.publish();
        for node in 0..world.nodes.len() {
            world.later(TICK_MS, node, Pending::Tick);
        }
        world
    }

    pub(crate) fn voter(&self, node: usize) -> VoterId {
        VoterId { name: name(node), disk: self.nodes[node].disk, machine: String::new() }
    }

    /// Adds a service that may run anywhere to the catalog, without publishing it.
    pub(crate) fn define(&mut self, service: &str) -> &mut Service {
        let definition = Definition::new(Kind::Command { words: Vec::new() });
        let allowed = self.catalog.nodes.keys().cloned().collect();
        self.catalog.services.entry(service.to_owned()).or_insert(Service { allowed, ..Service::new(definition, 1) })
    }

    /// Adds a resource whose stop takes up to this long.
    pub(crate) fn define_slow(&mut self, service: &str, stop_ms: u64) -> &mut Service {
        let found = self.define(service);
        found.definition.program.kind = Kind::Ocf { agent: String::new(), params: BTreeMap::new() };
        found.definition.program.stop_timeout_ms = stop_ms;
        found
    }

    pub(crate) fn require(&mut self, service: &str, required: &str) {
        let rules = &mut self.define(service).definition.rules;
        (rules.with, rules.after) = (Some(required.to_owned()), vec![required.to_owned()]);
    }

    pub(crate) fn publish(&mut self) {
        self.catalog.serial += 1;
        for node in 0..self.nodes.len() {
            self.give_catalog(node);
        }
    }

    /// A node without a catalog starts with the first one.
    pub(crate) fn give_catalog(&mut self, node: usize) {
        let catalog = Arc::new(self.catalog.clone());
        if self.nodes[node].catalog.is_none() {
            self.nodes[node].catalog = Some(catalog);
            self.start_member(node, false);
        } else {
            self.later(0, node, Pending::Event(Event::Catalog(catalog)));
        }
    }

    pub(crate) fn boot(&mut self, node: usize) {
        if self.nodes[node].member.is_none() {
            self.start_member(node, true);
        }
    }

    fn start_member(&mut self, node: usize, is_restart: bool) {
        let (incarnation, found) = (self.random.below(u64::MAX), &mut self.nodes[node]);
        let Some(catalog) = found.catalog.clone() else { return };
        let now = found.read_clock(self.now);
        let identity =
            Identity { name: name(node), disk: found.disk, incarnation, restarted_at: is_restart.then_some(now) };
        found.member = Some(Member::new(identity, catalog, found.stored.clone(), now));
    }

    /// Its services run until their leases end, which is the worst that a watchdog may do.
    pub(crate) fn kill_agent(&mut self, node: usize) {
        self.nodes[node].member = None;
        self.nodes[node].life += 1;
        self.nodes[node].probed.clear();
    }

    pub(crate) fn power_off(&mut self, node: usize) {
        self.kill_agent(node);
        self.nodes[node].processes.clear();
    }

    pub(crate) fn lose_disk(&mut self, node: usize) {
        self.power_off(node);
        let found = &mut self.nodes[node];
        (found.disk, found.catalog, found.stored) = (self.random.below(u64::MAX), None, None);
    }

    pub(crate) fn crash(&mut self, node: usize, service: &str) {
        if let Some(Process { fence, .. }) = self.nodes[node].processes.get(service) {
            self.later(0, node, Pending::Exit { service: service.to_owned(), fence: *fence });
        }
    }

    /// Reads the node's clock first, so that changes apply from now on.
    pub(crate) fn node(&mut self, node: usize) -> &mut Node {
        self.nodes[node].read_clock(self.now);
        &mut self.nodes[node]
    }

    pub(crate) fn running(&self, service: &str) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].processes.contains_key(service)).collect()
    }

    pub(crate) fn run(&mut self, ms: u64) {
        let end = self.now + ms;
        while let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= end) {
            self.now = entry.key().0;
            let (node, pending) = entry.remove();
            self.step(node, pending);
        }
        self.now = end;
    }

    fn later(&mut self, ms: u64, node: usize, pending: Pending) {
        self.queued += 1;
        self.queue.insert((self.now + ms, self.queued), (node, pending));
    }

    fn step(&mut self, node: usize, pending: Pending) {
        let found = &mut self.nodes[node];
        let wait = found.frozen_until.max(found.stalled_until).saturating_sub(self.now);
        if wait > 0 {
            return self.later(wait, node, pending);
        }
        let event = match pending {
            Pending::Tick => {
                self.later(TICK_MS, node, Pending::Tick);
                self.run_watchdogs(node);
                self.probe(node);
                Event::Tick
            }
            Pending::Event(Event::Catalog(catalog)) => {
                if found.member.is_none() || found.catalog.as_ref().is_none_or(|old| old.serial >= catalog.serial) {
                    return;
                }
                if self.now >= found.disk_full_until {
                    found.catalog = Some(Arc::clone(&catalog));
                } else if found.catalog.as_ref().is_some_and(|stored| stored.voters != catalog.voters) {
                    return;
                }
                Event::Catalog(catalog)
            }
            Pending::Event(event) => event,
            Pending::Written { life, stored } if life == found.life => {
                found.stored = Some(stored);
                Event::Saved
            }
            Pending::Ready { service, fence } if found.processes.get(&service).is_some_and(|it| it.fence == fence) => {
                found.processes.entry(service.clone()).and_modify(|process| process.is_ready = true);
                Event::Ready { service }
            }
            Pending::Exit { service, fence } if found.processes.get(&service).is_some_and(|it| it.fence == fence) => {
                return self.end(node, service);
            }
            Pending::Written { .. } | Pending::Ready { .. } | Pending::Exit { .. } => return,
        };
        self.handle(node, event);
    }

    fn end(&mut self, node: usize, service: String) {
        let found = &mut self.nodes[node];
        if found.processes.remove(&service).is_some_and(|process| process.life == found.life) {
            self.handle(node, Event::Ended { service, reason: "it has ended".to_owned() });
        }
    }

    fn run_watchdogs(&mut self, node: usize) {
        let clock = self.nodes[node].read_clock(self.now);
        let expired = self.nodes[node].processes.iter().filter(|(_, process)| process.is_over(clock));
        for service in expired.map(|(service, _)| service.clone()).collect::<Vec<_>>() {
            self.end(node, service);
        }
    }

    /// Tells the agent of which services its predecessor has left nothing.
    fn probe(&mut self, node: usize) {
        let found = &mut self.nodes[node];
        let services = found.member.iter().flat_map(|member| member.catalog().services.keys());
        let clean = services.filter(|service| found.processes.get(*service).is_none_or(|it| it.life == found.life));
        let new: Vec<String> = clean.filter(|service| found.probed.insert((*service).clone())).cloned().collect();
        for service in new {
            self.handle(node, Event::Probed { service, is_clean: true });
        }
    }

    /// The catalog by which the agent of a node acts.
    fn catalog_of(&self, node: usize) -> Arc<Catalog> {
        Arc::clone(self.nodes[node].member.as_ref().expect("only agents act").catalog())
    }

    pub(crate) fn handle(&mut self, node: usize, event: Event) {
        let now = self.nodes[node].read_clock(self.now);
        let Some(member) = &mut self.nodes[node].member else { return };
        for action in member.handle(event, now) {
            self.act(node, action);
        }
    }

    fn act(&mut self, node: usize, action: Action) {
        match action {
            Action::Send { to, message } => {
                if self.random.below(100) < self.loss_percent {
                    let (delay, message) = (self.random.below(5000), message.clone());
                    self.send(node, &to, delay, Event::Message { from: name(node), message });
                }
                self.send(node, &to, 1, Event::Message { from: name(node), message });
            }
            Action::SendCatalog { to } => {
                let catalog = self.catalog_of(node);
                self.send(node, &to, 1, Event::Catalog(catalog));
            }
            Action::Save(stored) => {
                let found = &mut self.nodes[node];
                let took = self.disk_ms.start + self.random.below(self.disk_ms.end - self.disk_ms.start);
                found.written_at = found.written_at.max(self.now).max(found.disk_full_until) + took;
                let (delay, life) = (found.written_at - self.now, found.life);
                self.later(delay, node, Pending::Written { life, stored });
            }
            Action::Start { service, fence, until } => self.start(node, service, fence, until),
            Action::Extend { service, until } => {
                let found = &mut self.nodes[node];
                let own = found.processes.get_mut(&service).filter(|process| process.life == found.life);
                own.expect("only leases of processes are extended").until = until;
            }
            Action::Stop { service } => {
                let (catalog, found) = (self.catalog_of(node), &self.nodes[node]);
                for (other, _) in found.processes.iter().filter(|(_, process)| process.life == found.life) {
                    assert!(catalog.required_by(other).all(|it| it != service), "{service} stops under {other}");
                }
                self.stops.push(service.clone());
                let limit = found.processes[&service].cleanup_ms + if self.loss_percent > 0 { 4000 } else { 20 };
                let (delay, fence) = (self.random.below(limit), self.nodes[node].processes[&service].fence);
                self.later(delay, node, Pending::Exit { service, fence });
            }
            Action::Rejected { .. } => {}
            Action::Kill { service } => {
                let Process { fence, cleanup_ms, .. } = self.nodes[node].processes[&service];
                self.later(cleanup_ms, node, Pending::Exit { service, fence });
            }
        }
    }

    fn send(&mut self, from: usize, to: &str, delay: u64, event: Event) {
        if !self.cut.contains(&(from, number(to))) && self.random.below(100) >= self.loss_percent {
            let delay = delay + self.random.below(3);
            self.later(delay, number(to), Pending::Event(event));
        }
    }

    /// Checks the guarantees: no other instance on a running node, a higher token than all before, and the order.
    fn start(&mut self, node: usize, service: String, fence: u64, until: u64) {
        let (now, starter_is_unaware) = (self.now, self.may_run_twice || self.now < self.nodes[node].unaware_until);
        for (other, found) in self.nodes.iter_mut().enumerate() {
            let clock = found.read_clock(now);
            // A frozen instance counts if its watchdog will not kill it when the node resumes.
            let is_alive = found.processes.get(&service).is_some_and(|process| !process.is_over(clock));
            let is_excused = starter_is_unaware || now < found.unaware_until;
            assert!(!is_alive || is_excused, "at {now} ms, {service} starts on n{node} and still runs on n{other}");
        }
        let highest = self.fences.entry(service.clone()).or_default();
        assert!(fence > *highest || starter_is_unaware, "at {now} ms, {service} gets {fence} after {highest}");
        *highest = fence.max(*highest);
        let (life, catalog) = (self.nodes[node].life, self.catalog_of(node));
        for required in catalog.required_by(&service) {
            let is_ready = self.nodes[node].processes.get(required).is_some_and(|process| process.is_ready);
            assert!(is_ready, "at {now} ms, {service} starts before {required}");
        }
        let cleanup_ms = catalog.cleanup_ms(&service);
        self.nodes[node].processes.insert(service.clone(), Process { fence, until, life, cleanup_ms, is_ready: false });
        self.starts.push((now, service.clone(), node));
        let is_broken = self.broken.contains(&(node, service.clone()));
        self.later(
            10,
            node,
            if is_broken { Pending::Exit { service, fence } } else { Pending::Ready { service, fence } },
        );
    }

    pub(crate) fn set_free_memory(&mut self, node: usize, bytes: u64) {
        self.handle(node, Event::FreeMemory { bytes });
    }
}
