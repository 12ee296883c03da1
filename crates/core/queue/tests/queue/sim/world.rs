//! The simulated world: its state, and the events between controller and workers.

use std::collections::{BTreeMap, BTreeSet};

use muster_queue::{Answer, Change, Now, Queue, Settings, UnknownWorker, Wait};
use muster_task::{
    Attach, Dependency, DependsOn, Exchange, Items, Limit, Outcome, Resources, RetryRule, RunId, TaskId, TaskSpec,
    WorkerId,
};
use muster_types::Timestamp;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::node::{CPUS, Node};
use crate::tables::{Row, Tables};

/// Faults happen until this time; afterwards all tasks must end.
const FAULTS_MS: u64 = 400_000;
const END_MS: u64 = 4_000_000;
const LIMIT_RUNNING: u32 = 3;

#[derive(Clone, Debug)]
enum Event {
    Submit,
    Cancel,
    Attach { node: usize, life: u32, sent_ms: u64 },
    Attached { node: usize, life: u32, sent_ms: u64, id: WorkerId },
    Exchange { node: usize, life: u32, sent_ms: u64, id: WorkerId, request: Exchange },
    Answer { node: usize, life: u32, sent_ms: u64, id: WorkerId, turn: u64, answer: Result<Answer, UnknownWorker> },
    NodeLooks { node: usize, life: u32 },
    RunEnds { node: usize, life: u32, run: RunId },
    LeaseOver { node: usize, life: u32 },
    NodeKilled { node: usize },
    Cut { node: usize, off: bool },
    ControllerLooks,
    ControllerKilled { power: bool },
    ControllerStarts { power: bool },
    CalendarJumps,
}

#[derive(Default)]
pub(super) struct Totals {
    pub(super) tasks: u64,
    pub(super) runs: u64,
    pub(super) repeated: u64,
    pub(super) late: u64,
}

pub(super) struct World {
    random: StdRng,
    now_ms: u64,
    calendar_ms: i64,
    events: BTreeMap<(u64, u64), Event>,
    events_made: u64,
    queue: Option<Queue>,
    settings: Settings,
    /// What is on disk if only the process dies, and if the power fails.
    written: Tables,
    flushed: Tables,
    nodes: Vec<Node>,
    /// Existing processes, by item.
    active: BTreeMap<(TaskId, u64), RunId>,
    begun: BTreeSet<(TaskId, u64)>,
    totals: Totals,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let settings = Settings { lease_ms: 10_000, lease_margin_ms: 500, patience_ms: 5_000, tasks_max: 1000 };
        let nodes = (0..random.random_range(1..5)).map(|_| Node::default()).collect();
        let mut world = Self {
            random,
            now_ms: 1,
            calendar_ms: 1_700_000_000_000,
            events: BTreeMap::new(),
            events_made: 0,
            queue: Some(Queue::new(settings.clone())),
            settings,
            written: Tables::default(),
            flushed: Tables::default(),
            nodes,
            active: BTreeMap::new(),
            begun: BTreeSet::new(),
            totals: Totals::default(),
        };
        for node in 0..world.nodes.len() {
            world.after(0, Event::NodeLooks { node, life: 0 });
        }
        world.after(0, Event::ControllerLooks);
        world.plan_faults();
        world
    }

    fn plan_faults(&mut self) {
        let nodes = self.nodes.len();
        for _ in 0..self.random.random_range(5..60) {
            self.some_time(Event::Submit);
        }
        for _ in 0..self.random.random_range(0..12) {
            let node = self.random.random_range(0..nodes);
            let event = match self.random.random_range(0..7) {
                0 => Event::NodeKilled { node },
                1 => Event::ControllerKilled { power: false },
                2 => Event::ControllerKilled { power: true },
                3 => Event::CalendarJumps,
                4 => Event::Cancel,
                _ => {
                    self.some_time(Event::Cut { node, off: false });
                    Event::Cut { node, off: true }
                }
            };
            self.some_time(event);
        }
        for node in 0..nodes {
            self.events.insert((FAULTS_MS, self.events_made), Event::Cut { node, off: false });
            self.events_made += 1;
        }
    }

    fn some_time(&mut self, event: Event) {
        let at_ms = self.random.random_range(0..FAULTS_MS);
        self.after(at_ms, event);
    }

    fn after(&mut self, ms: u64, event: Event) {
        self.events_made += 1;
        self.events.insert((self.now_ms + ms, self.events_made), event);
    }

    /// Sends over the network: delayed, and sometimes lost.
    fn send(&mut self, node: usize, event: Event) {
        let is_calm = self.now_ms > FAULTS_MS;
        if self.nodes[node].cut_off || !is_calm && self.random.random_bool(0.05) {
            return;
        }
        let slow = !is_calm && self.random.random_bool(0.02);
        let ms = if slow { self.random.random_range(0..20_000) } else { self.random.random_range(0..20) };
        self.after(ms, event);
    }

    fn now(&self) -> Now {
        Now { steady_ms: self.now_ms, wall_ms: self.calendar_ms + i64::try_from(self.now_ms).unwrap() }
    }

    pub(super) fn run(mut self) -> Totals {
        while let Some(((at_ms, _), event)) = self.events.pop_first() {
            self.now_ms = at_ms;
            self.happen(event);
            let is_over = self.now_ms > FAULTS_MS && self.written.tasks.values().all(|row| row.over.is_some());
            if is_over && self.active.is_empty() && self.queue.as_ref().is_some_and(Queue::is_empty) {
                break;
            }
            assert!(self.now_ms < END_MS, "{:?} do not end", self.stuck());
        }
        self.check_end();
        self.totals
    }

    fn stuck(&self) -> Vec<(TaskId, Option<Wait>)> {
        let open = self.written.tasks.iter().filter(|(_, row)| row.over.is_none());
        open.map(|(id, _)| (*id, self.queue.as_ref().and_then(|queue| queue.explain(self.now(), *id)))).collect()
    }

    fn check_end(&mut self) {
        for (id, row) in &self.written.tasks {
            let state = row.over.expect("all are over");
            let results = self.written.results(*id).count() as u64;
            let succeeded = self.written.results(*id).filter(|outcome| outcome.is_success()).count() as u64;
            let total = row.spec.count();
            match state {
                muster_task::TaskState::Succeeded => assert_eq!((results, succeeded), (total, total), "task {id}"),
                muster_task::TaskState::Failed => {
                    assert!((results == total || row.spec.max_failures.is_some()) && succeeded < total, "task {id}");
                }
                _ => assert!(results <= total, "task {id}"),
            }
            self.totals.tasks += 1;
        }
    }

    /// Stores the changes; only then may responses be sent. Returns false if the process died before.
    fn commit(&mut self) -> bool {
        let Some(queue) = &mut self.queue else { return false };
        let changes = queue.take_changes();
        if self.now_ms < FAULTS_MS && self.random.random_bool(0.002) {
            self.happen(Event::ControllerKilled { power: false });
            return false;
        }
        // Changes of leases alone are not flushed: `mark_workers_unconfirmed` handles this case.
        let flush = changes.iter().any(|change| !matches!(change, Change::Begun { .. }));
        for change in changes {
            self.written.apply(change);
        }
        if flush {
            self.flushed = self.written.clone();
        }
        true
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Submit => self.submit(),
            Event::Cancel => self.cancel(),
            Event::Attach { node, life, sent_ms } => self.attach(node, life, sent_ms),
            Event::Exchange { node, life, sent_ms, id, request } => self.exchange(node, life, sent_ms, id, request),
            Event::ControllerLooks => {
                let now = self.now();
                if let Some(queue) = &mut self.queue {
                    queue.tick(now);
                    self.commit();
                }
                self.after(500, Event::ControllerLooks);
            }
            Event::ControllerKilled { power } => {
                if self.queue.take().is_some() {
                    let ms = self.random.random_range(0..15_000);
                    self.after(ms, Event::ControllerStarts { power });
                }
            }
            Event::ControllerStarts { power } => {
                if power {
                    self.written = self.flushed.clone();
                }
                self.written.starts += 1;
                self.queue = Some(self.written.open(self.now(), self.settings.clone(), power));
                self.commit();
            }
            Event::CalendarJumps => self.calendar_ms += self.random.random_range(-100_000..100_000),
            event => self.happen_to_node(event),
        }
    }

    fn submit(&mut self) {
        let spec = self.spec();
        let now = self.now();
        let Some(queue) = &mut self.queue else { return };
        let Ok(accepted) = queue.submit(now, &spec, &mut |on| self.written.past(on)) else { return };
        if accepted.is_new {
            let row = Row { spec, accepted_ms: accepted.accepted_ms, ending: None, over: None };
            // It is stored in the same transaction as the changes that it caused.
            let before = (self.written.clone(), self.flushed.clone());
            self.written.tasks.insert(accepted.id, row);
            if self.commit() {
                self.flushed = self.written.clone();
            } else {
                (self.written, self.flushed) = before;
            }
        }
    }

    fn spec(&mut self) -> TaskSpec {
        let last = self.written.tasks.last_key_value().map_or(0, |(id, _)| id.0);
        let mut spec = TaskSpec { command: vec!["true".into()], ..TaskSpec::default() };
        if self.random.random_bool(0.3) {
            spec.items = Some(Items::range(1, self.random.random_range(1..20), 1));
        }
        if last > 0 && self.random.random_bool(0.2) {
            let on = DependsOn::Task(TaskId(self.random.random_range(1..=last)));
            spec.after.push(Dependency { on, even_failed: self.random.random() });
        }
        match self.random.random_range(0..10) {
            0 | 1 => spec.group = Some("g".into()),
            2 => spec.after.push(Dependency { on: DependsOn::Group("g".into()), even_failed: true }),
            3 => spec.unique = Some("u".into()),
            4 | 5 => {
                let running_max = Some(LIMIT_RUNNING);
                spec.limit = Some(Limit { name: "l".into(), running_max, starts_max: Some(2), per_ms: 100 });
            }
            6 => spec.needs.cpu_milli = 2000,
            7 => spec.max_failures = 2.try_into().ok(),
            _ => {}
        }
        if self.random.random_bool(0.3) {
            spec.retry.push(RetryRule::new(muster_task::Failure::Any, self.random.random_range(0..5)));
        }
        let date = Timestamp::from_millisecond(self.now().wall_ms + self.random.random_range(0..50_000)).ok();
        match self.random.random_range(0..10) {
            0 => spec.not_before = date,
            1 => spec.deadline = date,
            _ => {}
        }
        spec
    }

    fn cancel(&mut self) {
        let last = self.written.tasks.last_key_value().map_or(0, |(id, _)| id.0);
        if let (Some(queue), 1..) = (&mut self.queue, last) {
            queue.cancel(TaskId(self.random.random_range(1..=last)), "a user said so");
            self.commit();
        }
    }

    fn attach(&mut self, node: usize, life: u32, sent_ms: u64) {
        let now = self.now();
        let Some(queue) = &mut self.queue else { return };
        let total = Resources { cpu_milli: CPUS as u64 * 1000, ..Resources::default() };
        let attach = Attach { name: format!("n{node}"), total, ..Attach::default() };
        let id = queue.attach(now, attach.clone());
        self.written.workers.insert(id, attach);
        self.written.last_worker = id;
        self.flushed = self.written.clone();
        if self.commit() {
            self.send(node, Event::Attached { node, life, sent_ms, id });
        }
    }

    fn exchange(&mut self, node: usize, life: u32, sent_ms: u64, id: WorkerId, mut request: Exchange) {
        let now = self.now();
        let turn = request.turn;
        let Some(queue) = &mut self.queue else { return };
        let late = queue.late_results();
        let heard = queue.process_exchange(now, id, &mut request);
        let answer = heard.and_then(|()| queue.answer(now, id, &request.hold));
        self.totals.late += queue.late_results() - late;
        if self.commit() {
            self.send(node, Event::Answer { node, life, sent_ms, id, turn, answer });
        }
    }
}

/// The events of workers.
impl World {
    fn happen_to_node(&mut self, event: Event) {
        let settings = self.settings.clone();
        match event {
            Event::Attached { node, life, sent_ms, id } => {
                let is_expected = self.nodes[node].life == life && self.nodes[node].id.is_none();
                if is_expected && sent_ms + settings.lease_ms > self.now_ms {
                    self.nodes[node].attached(id, sent_ms);
                    self.after(sent_ms + settings.lease_ms - self.now_ms, Event::LeaseOver { node, life });
                }
            }
            Event::Answer { node, life, sent_ms, id, turn, answer }
                if self.nodes[node].life == life && self.nodes[node].id == Some(id) =>
            {
                self.take(node, sent_ms, turn, answer);
            }
            Event::NodeLooks { node, life } if self.nodes[node].life == life => self.look(node, life),
            Event::RunEnds { node, life, run } if self.nodes[node].life == life => {
                if let Some((_, outcome)) = self.nodes[node].running.remove(&run) {
                    self.process_ended(run);
                    self.nodes[node].report(run, outcome);
                    self.begin(node);
                }
            }
            Event::LeaseOver { node, life } if self.nodes[node].life == life => {
                let until_ms = self.nodes[node].heard_ms + settings.lease_ms;
                if self.nodes[node].id.is_none() {
                } else if until_ms <= self.now_ms {
                    self.end_all(node);
                } else {
                    self.after(until_ms - self.now_ms, Event::LeaseOver { node, life });
                }
            }
            Event::NodeKilled { node } => {
                self.end_all(node);
                self.nodes[node].life += 1;
                let life = self.nodes[node].life;
                let ms = self.random.random_range(0..30_000);
                self.after(ms, Event::NodeLooks { node, life });
            }
            Event::Cut { node, off } => self.nodes[node].cut_off = off,
            _ => {}
        }
    }

    fn look(&mut self, node: usize, life: u32) {
        let sent_ms = self.now_ms;
        let event = match self.nodes[node].id {
            None => Event::Attach { node, life, sent_ms },
            Some(id) => Event::Exchange { node, life, sent_ms, id, request: self.nodes[node].request() },
        };
        self.send(node, event);
        let ms = self.random.random_range(50..1500);
        self.after(ms, Event::NodeLooks { node, life });
    }

    fn take(&mut self, node: usize, sent_ms: u64, turn: u64, answer: Result<Answer, UnknownWorker>) {
        let Ok(answer) = answer else { return self.end_all(node) };
        let random = &mut self.random;
        let fate = || {
            let long = random.random_bool(0.1);
            let duration_ms = random.random_range(0..if long { 30_000 } else { 1000 });
            let outcome = match random.random_range(0..10) {
                0 => Outcome::Exited { code: 1 },
                1 => Outcome::OutOfMemory,
                2 => Outcome::NotStarted { message: "there is no such program".to_owned() },
                _ => Outcome::Exited { code: 0 },
            };
            (duration_ms, outcome)
        };
        let stopped = self.nodes[node].take(turn, sent_ms, &answer, fate);
        for run in stopped {
            self.process_ended(run);
        }
        self.begin(node);
    }

    fn begin(&mut self, node: usize) {
        let life = self.nodes[node].life;
        for (run, until_ms) in self.nodes[node].begin(self.now_ms) {
            let other = self.active.insert((run.task, run.item), run);
            assert_eq!(other, None, "{run} begins while this one runs");
            self.totals.runs += 1;
            self.totals.repeated += u64::from(!self.begun.insert((run.task, run.item)));
            let limited = self.active.keys().filter(|(task, _)| self.written.tasks[task].spec.limit.is_some());
            assert!(limited.count() <= LIMIT_RUNNING as usize, "the limit is broken");
            self.after(until_ms - self.now_ms, Event::RunEnds { node, life, run });
        }
    }

    fn end_all(&mut self, node: usize) {
        let runs = self.nodes[node].end_all();
        for run in runs {
            self.process_ended(run);
        }
    }

    fn process_ended(&mut self, run: RunId) {
        assert_eq!(self.active.remove(&(run.task, run.item)), Some(run));
    }
}
