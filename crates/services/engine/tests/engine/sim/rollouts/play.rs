//! Carries out a script in the simulated world, and records its runs.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use muster_engine::{Exit, Outcome};
use muster_plan::Policy;
use muster_provider::{MachineState, Provider as _};
use muster_types::{ClusterName, NodeName};
use tokio::time::Instant;

use super::file::{CLUSTER, Edit, File};
use super::first_runs;
use super::laws::{self, Violation};
use super::owner::Owner;
use super::record::{Contact, Node, Run};
use super::script::{Event, Script};
use crate::sim::links::Losses;
use crate::sim::world::End;
use crate::sim::{SimWorld, simulate};
use crate::support::system::{Change, Defect, System};

/// Longer than a trial with its revert.
const PAUSE: Duration = Duration::from_mins(3);

pub(super) struct Played {
    /// The runs on existing hosts until the cluster is complete.
    pub(super) first_runs: Vec<Run>,
    pub(super) runs: Vec<Run>,
    /// Those of the last run: a story ends at a violation, since later ones may only follow from it.
    pub(super) violations: Vec<Violation>,
}

struct Player {
    world: SimWorld,
    owner: Owner,
    file: File,
    /// The files of the approved plans, oldest first.
    versions: Vec<File>,
    /// Those whose run has succeeded.
    succeeded: Vec<File>,
    revision: usize,
    /// The histories of the nodes at the end of the last run.
    histories: BTreeMap<NodeName, Vec<Change>>,
}

pub(super) fn play(script: &Script) -> Played {
    simulate(Box::pin(async {
        let mut player = Player::new(script);
        let mut first_runs = Vec::new();
        for events in script.first_runs.iter().flatten() {
            first_runs.push(Box::pin(player.first_run(events.clone())).await);
        }
        let mut runs = Vec::new();
        let mut violations: Vec<Violation> = first_runs.iter().flat_map(first_runs::check).collect();
        if !violations.is_empty() {
            return Played { first_runs, runs, violations };
        }

        let completion = Box::pin(player.complete()).await;
        first_runs.extend(script.first_runs.is_some().then_some(completion));
        for index in 0..=script.runs.len() {
            let Some(events) = script.runs.get(index).cloned().or_else(|| player.correction(runs.last()?)) else {
                break;
            };
            runs.push(Box::pin(player.run(events)).await);
            violations = laws::check(&runs);
            if !violations.is_empty() {
                break;
            }
        }
        assert_eq!(player.world.exchange.wrongs(), Vec::<String>::new());
        assert_eq!(player.world.exchange.cloud.made().len(), player.histories.len(), "no edit needs a new machine");
        Played { first_runs, runs, violations }
    }))
}

impl Player {
    fn new(script: &Script) -> Self {
        let world = SimWorld::new(script.seed, ClusterName::new(CLUSTER).unwrap());
        world.agents.set_apply_time(Duration::from_secs(1) + world.dice.milliseconds(4000));
        let file = File::new(script.layout, &script.access, script.first_runs.is_some());
        let versions = vec![file.clone()];
        Self {
            world,
            owner: Owner::default(),
            file,
            versions,
            succeeded: Vec::new(),
            revision: 0,
            histories: BTreeMap::new(),
        }
    }

    /// A run that may create machines. Its record has the nodes that exist afterwards.
    async fn first_run(&mut self, events: Vec<Event>) -> Run {
        self.revision += usize::from(!events.is_empty());
        for event in &events {
            self.prepare(*event);
        }
        let mut run = self.empty_record(events);
        Box::pin(self.up(&mut run)).await;
        *self.world.losses.lock() = Losses::default();
        if run.has_settled() && run.exit != Some(Exit::Done) {
            tokio::time::sleep(PAUSE).await;
        }

        let histories = self.world.agents.histories();
        for (name, history) in &histories {
            let (earlier, changes) = history.split_at(self.histories.get(name).map_or(0, Vec::len));
            let before = earlier.last().map_or_else(|| Arc::new(System::new(name.clone())), |it| Arc::clone(&it.after));
            let node = Node { before, changes: changes.to_vec(), contact: Contact::Good, was_asked: true };
            run.nodes.insert(name.clone(), node);
        }
        self.histories = histories;
        run
    }

    /// Brings up the whole cluster with a good file, which is the oldest version that the story knows.
    async fn complete(&mut self) -> Run {
        let edits = self.file.bad_groups().into_iter().map(|group| Event::Edit(Edit::Good(group)));
        let run = Box::pin(self.first_run(edits.collect())).await;
        assert_eq!(run.exit, Some(Exit::Done), "{run}");
        assert!(run.nodes.values().all(|node| self.file.is_in_effect_on(node.after())), "{run}");
        self.versions = vec![self.file.clone()];
        run
    }

    /// A story that has not ended with success gets one more run, with a good file and without faults.
    fn correction(&self, last: &Run) -> Option<Vec<Event>> {
        let edits = self.file.bad_groups().into_iter().map(|group| Event::Edit(Edit::Good(group)));
        (last.exit != Some(Exit::Done) || !last.has_settled()).then(|| edits.collect())
    }

    async fn run(&mut self, events: Vec<Event>) -> Run {
        self.revision += 1;
        let down: BTreeSet<NodeName> = events.iter().filter_map(|event| self.prepare(*event)).collect();
        let mut run = self.empty_record(events);
        for node in run.nodes.values_mut() {
            node.was_asked &= !down.contains(node.name());
        }

        Box::pin(self.up(&mut run)).await;
        self.end_faults(&mut run).await;
        if run.has_settled() {
            tokio::time::sleep(PAUSE).await;
        }
        if run.events.contains(&Event::Controller) {
            let process = self.world.process(None, Policy::default());
            self.owner.catch_up(&process, &self.world.exchange.cluster).await;
            self.world.exchange.disk.process_ended(process.life.pid);
        }

        let histories = self.world.agents.histories();
        for (name, node) in &mut run.nodes {
            node.changes = histories[name][self.histories[name].len()..].to_vec();
        }
        self.histories = histories;
        run
    }

    fn empty_record(&self, events: Vec<Event>) -> Run {
        let mut nodes = BTreeMap::new();
        for (name, history) in &self.histories {
            let Some(last) = history.last() else { continue };
            let before = Arc::clone(&last.after);
            let was_asked = !before.has(Defect::Firewall);
            nodes.insert(name.clone(), Node { before, changes: Vec::new(), contact: Contact::Good, was_asked });
        }
        let now = Instant::now();
        let file = self.versions.last().unwrap().clone();
        Run {
            events,
            began_at: now,
            file,
            plan: None,
            approved_at: now,
            exit: None,
            has_stopped: false,
            messages: Vec::new(),
            nodes,
        }
    }

    /// Does what comes before the run. Returns the node that this has switched off, if any.
    fn prepare(&mut self, event: Event) -> Option<NodeName> {
        let SimWorld { agents, exchange, losses, .. } = &self.world;
        match event {
            Event::Edit(edit) => self.file.edit(edit, self.revision),
            Event::Rollback(age) => self.file = self.versions[self.versions.len().saturating_sub(1 + age)].clone(),
            Event::Losses(calls) => losses.lock().once_in = Some(calls),
            Event::Off { group, number, after: 0 } => {
                agents.power_off(&group.node(number));
                return Some(group.node(number));
            }
            Event::Stopped(group, number) => {
                let machine = agents.machines().into_iter().find(|it| it.name == group.node(number)).unwrap();
                agents.power_off(&machine.name);
                exchange.cloud.crash(&machine.id, MachineState::Stopped, "somebody stopped it");
                // From here on, the provider decides whether it runs.
                agents.power_on(&machine.name);
                return Some(machine.name);
            }
            Event::Off { .. } | Event::AtCall(..) | Event::KilledAfter(_) | Event::NoPause | Event::Controller => {}
        }
        None
    }

    async fn up(&mut self, run: &mut Run) {
        let Self { world, owner, file, versions, succeeded, .. } = self;
        let world = &*world;
        let events = run.events.clone();
        let mishap = events.iter().find_map(|event| match event {
            Event::AtCall(call, fault) => Some((*call, *fault)),
            _ => None,
        });
        let process = world.process(mishap, Policy::default());
        let mut compiled = file.compile(&world.exchange.cloud);
        compiled.is_rollback = events.iter().any(|event| matches!(event, Event::Rollback(_)));
        compiled.has_worked = compiled.is_rollback && succeeded.contains(file);
        let compiled = Arc::new(compiled);

        let work = Box::pin(async {
            let prepared = owner.plan(&process, &compiled).await?;
            let expected = owner.begin(&process, &compiled, &prepared).await;
            run.plan = Some(prepared.plan().clone());
            run.approved_at = Instant::now();
            run.file = file.clone();
            for node in run.nodes.values_mut() {
                node.was_asked &= !world.losses.lock().nodes.contains(node.name());
            }
            versions.push(file.clone());
            versions.dedup();
            owner.execute(&process, &compiled, prepared, expected).await
        });
        let end = tokio::select! {
            biased;
            // Dropping the work is the crash.
            () = kill(world, &events) => End::Died,
            // It never ends.
            () = cut_power(world, &events) => unreachable!(),
            // Faults that have not happened by then do not happen.
            end = world.live(&process.life, work) => end,
        };
        world.exchange.disk.process_ended(process.life.pid);

        match end {
            End::Ended(Ok(outcome)) => {
                run.exit = (!process.life.token.is_cancelled()).then_some(outcome.exit);
                succeeded.extend((run.exit == Some(Exit::Done)).then(|| file.clone()));
                run.has_stopped = outcome.rollout.is_some();
                run.messages = messages(outcome);
            }
            End::Died => {}
            End::Locked | End::Ended(Err(_)) => panic!("{end:?} in {run}"),
        }
    }

    /// Also records which nodes were affected.
    async fn end_faults(&self, run: &mut Run) {
        let losses = std::mem::take(&mut *self.world.losses.lock());
        let provider = self.world.exchange.cloud.provider();
        for machine in self.world.agents.machines() {
            let is_stopped = machine.state != MachineState::Running;
            if is_stopped {
                provider.start(&machine.id).await.unwrap();
                provider.wait_running(&machine.id).await.unwrap();
            }

            let node = run.nodes.get_mut(&machine.name).unwrap();
            if is_stopped || self.world.agents.is_off(&machine.name) {
                self.world.agents.power_on(&machine.name);
                node.contact = Contact::Off;
            } else if losses.nodes.contains(&machine.name) {
                node.contact = Contact::LostMessages;
            }
        }
    }
}

/// Returns when the process has to die.
async fn kill(world: &SimWorld, events: &[Event]) {
    for event in events {
        if let Event::KilledAfter(documents) = event {
            return world.agents.wait_for_documents(*documents).await;
        }
    }
    pending::<()>().await;
}

async fn cut_power(world: &SimWorld, events: &[Event]) {
    for event in events {
        if let Event::Off { group, number, after: after @ 1.. } = *event {
            world.agents.wait_for_documents(after).await;
            world.agents.power_off(&group.node(number));
        }
    }
    pending::<()>().await;
}

fn messages(outcome: Outcome) -> Vec<String> {
    let with_reason = outcome.nodes.iter().filter(|node| !node.reason.is_empty());
    with_reason.map(|node| format!("{}: {}", node.name, node.reason)).chain(outcome.warnings).collect()
}
