//! Builds, scales, replaces and removes a cluster on a provider while its API fails and processes die.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_engine::{EngineError, Exit, Outcome};
use muster_plan::Policy;
use muster_provider::Provider;

use crate::desired_state::{TestDesiredState, TestGroup, name};
use crate::dice::Dice;
use crate::life::{Life, ProcessFault};
use crate::owner::Owner;

/// A simulated cloud with its provider.
pub trait Cloud {
    /// Opens the provider as a new process does.
    fn open(&self) -> impl Future<Output = Arc<dyn Provider>>;

    fn set_faults(&self, on: bool);

    /// The node of each machine that exists, listed or not.
    fn machines(&self) -> Vec<String>;

    /// All resources that were created and still exist.
    fn leftovers(&self) -> Vec<String>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Command {
    Up { count: u32 },
    ReplaceFirst { count: u32 },
    Down,
}

struct Story<'a, C> {
    cloud: &'a C,
    seed: u64,
    dice: Dice,
    owner: Owner,
    processes: u32,
}

/// Panics if a node ever has two machines, or if something is missing or left over. Needs a runtime with paused time.
pub async fn run(seed: u64, cloud: &impl Cloud) {
    let dice = Dice::new(seed);
    let mut story = Story { cloud, seed, dice: dice.clone(), owner: Owner::new(dice.clone()), processes: 0 };
    for step in 0..=dice.roll(2) {
        let count = dice.pick(&[1, 2, 3]);
        let up = Command::Up { count };
        story.disturbed(if step > 0 && dice.once_in(3) { Command::ReplaceFirst { count } } else { up }).await;
        // Sometimes the user goes on without finishing the command.
        if !dice.once_in(3) {
            story.undisturbed(up).await;
            let wanted: BTreeSet<String> = (1..=count).map(|index| format!("web-{index}")).collect();
            assert_eq!(BTreeSet::from_iter(cloud.machines()), wanted, "seed {seed}");
        }
    }
    if !story.disturbed(Command::Down).await {
        story.undisturbed(Command::Down).await;
    }
    assert_eq!([cloud.machines(), cloud.leftovers()].concat(), Vec::<String>::new(), "seed {seed}: left over");
}

impl<C: Cloud> Story<'_, C> {
    /// The process dies at a write to its state, or at any time. Returns whether it has succeeded before.
    async fn disturbed(&mut self, command: Command) -> bool {
        self.cloud.set_faults(true);
        let mishap = self.dice.once_in(3).then(|| (1 + self.dice.roll(40), ProcessFault::Dies(self.dice.edge())));
        let lifetime = self.dice.milliseconds(self.dice.pick(&[1000, 5000, 30_000, 3_600_000]));
        matches!(self.process(command, mishap, lifetime).await, Some(Ok(outcome)) if outcome.exit == Exit::Done)
    }

    /// The first run may still report what has failed before.
    async fn undisturbed(&mut self, command: Command) {
        self.cloud.set_faults(false);
        let mut result = None;
        for _ in 0..2 {
            result = self.process(command, None, Duration::from_hours(2)).await;
            if matches!(&result, Some(Ok(outcome)) if outcome.exit == Exit::Done) {
                return;
            }
        }
        panic!("seed {}: {command:?} fails without faults: {result:?}", self.seed);
    }

    /// `None`: it has died.
    async fn process(
        &mut self,
        command: Command,
        mishap: Option<(usize, ProcessFault)>,
        lifetime: Duration,
    ) -> Option<Result<Outcome, EngineError>> {
        self.processes += 1;
        let life = Life::new(self.processes, mishap);
        self.owner.disk.process_started(life.pid);
        let replace = matches!(command, Command::ReplaceFirst { .. }).then(|| name("web-1"));
        let policy = Policy { replace: replace.into_iter().collect(), ..Policy::default() };
        let engine = self.owner.engine(&life, self.cloud.open().await, policy);
        #[expect(clippy::disallowed_methods, reason = "tests the engine, without the guards of commands")]
        let work = async {
            let mut file = TestDesiredState::new(Vec::new());
            engine.lease(&file.cluster).await?;
            let (Command::Up { count } | Command::ReplaceFirst { count }) = command else {
                let plan = engine.plan_removal(&file.cluster).await?;
                return engine.down(plan, life.token.clone()).await;
            };
            file.groups.push(TestGroup { checks: Vec::new(), timeout: None, ..TestGroup::new("web", count) });
            let plan = engine.plan(&file).await?;
            engine.up(&file, plan, life.token.clone()).await
        };
        let result = tokio::select! {
            biased;
            // Dropping the work is the crash.
            () = life.died() => None,
            result = tokio::time::timeout(lifetime, Box::pin(work)) => result.ok(),
        };
        self.owner.disk.process_ended(life.pid);
        let machines = self.cloud.machines();
        assert_eq!(BTreeSet::from_iter(&machines).len(), machines.len(), "seed {}: {machines:?}", self.seed);
        result
    }
}
