//! Crashes at every call: whatever an engine was about to do or had just done, the next one ends in the same state, with
//! no machine made twice and none left over.

use std::collections::BTreeSet;

use muster_api::EventBody;
use muster_engine::Exit;
use muster_provider::Status;
use muster_provider::fake::{Edge, FakeCloud, Fault, Operation};
use muster_store::Store as _;
use muster_testkit::{count, figure};
use muster_types::ClientToken;
use tokio_util::sync::CancellationToken;

use crate::support::{Mortality, Process, TestDesiredState, TestGroup, Trouble, Wants, World};

/// More calls than any run here makes: an end for the loops.
const CALLS_MAX: usize = 2000;
const EVENTS_MAX: usize = 10_000;

/// Where the nodes are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum On {
    OneProvider,
    TwoProviders,
}

fn before(on: On) -> TestDesiredState {
    let db = TestGroup { motd: "old", follows: vec!["web", "old"], ..TestGroup::new("db", 1) };
    let web =
        TestGroup { needs: vec!["db"], wants: Wants::Everybody, drained_by: Some("db"), ..TestGroup::new("web", 2) };
    let old = TestGroup { image: Some("debian-12"), drained_by: Some("db"), ..TestGroup::new("old", 1) };
    TestDesiredState::new(vec![db, web, old]).with(|groups| {
        if on == On::TwoProviders {
            (groups[1].provider, groups[2].provider) = ("other", "other");
        }
    })
}

/// A change of a file, a replacement, a new node, a removal. Of two providers, the second one loses all its nodes.
fn after(on: On) -> TestDesiredState {
    before(on).with(|groups| {
        groups[0].motd = "new";
        groups[1].machine = "large";
        groups[1].count = 3;
        groups.truncate(2);
        if on == On::TwoProviders {
            groups[1].provider = "fake";
        }
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Build,
    Change,
    Remove,
}

impl Work {
    async fn run(self, on: On, process: &Process) -> Exit {
        let outcome = match self {
            Self::Build => process.up(&before(on)).await,
            Self::Change => process.up(&after(on)).await,
            Self::Remove => process.down(&before(on).cluster, CancellationToken::new()).await,
        };
        outcome.unwrap().exit
    }

    async fn assert_done(self, on: On, world: &World) {
        match self {
            Self::Build => world.assert_true_to(&before(on)).await,
            Self::Change => world.assert_true_to(&after(on)).await,
            Self::Remove => world.assert_gone(&before(on)).await,
        }
    }
}

fn world(on: On) -> World {
    let world = if on == On::TwoProviders { World::on_two_providers() } else { World::new() };
    world.clouds().for_each(FakeCloud::enable_image_builder);
    world
}

async fn start_of(work: Work, on: On) -> World {
    let world = world(on);
    if work != Work::Build {
        assert_eq!(world.up(&before(on)).await.exit, Exit::Done);
    }
    world
}

/// Runs until the engine dies or comes to an end, which is returned.
async fn end_of(world: &World, work: Work, life: &Mortality) -> Option<Exit> {
    let on = if world.other.is_some() { On::TwoProviders } else { On::OneProvider };
    let process = world.process_with(life, |_| {});
    tokio::select! {
        () = life.died() => None,
        exit = work.run(on, &process) => Some(exit),
    }
}

/// One crash at the chosen call, then a run that ends it. False when the run has no such call.
async fn crash_once(work: Work, on: On, call: usize, edge: Edge) -> bool {
    let world = start_of(work, on).await;
    let made = world.made().len();
    let life = Mortality::at(call, edge);
    if let Some(exit) = end_of(&world, work, &life).await {
        assert_eq!(exit, Exit::Done);
        return false;
    }
    let what = life.calls().last().copied().unwrap_or_default();
    let events = world.store.events(&before(on).cluster, EVENTS_MAX).await.unwrap();
    let is_told = |token: &ClientToken| {
        let tells =
            |body: &EventBody| matches!(body, EventBody::Intent { token: reported, .. } if reported == token.as_str());
        events.iter().any(|event| tells(&event.body))
    };
    for made in world.made() {
        assert!(is_told(&made.token), "{work:?}, crash {edge:?} call {call} ({what}): a create is not on record");
    }
    let exit = work.run(on, &world.process()).await;
    assert_eq!(exit, Exit::Done, "{work:?}, crash {edge:?} call {call} ({what})");
    work.assert_done(on, &world).await;
    let expected = match work {
        Work::Build => 4,
        Work::Change => 3,
        Work::Remove => 0,
    };
    assert_eq!(world.made().len() - made, expected, "{work:?}, crash {edge:?} call {call} ({what})");
    let tokens: BTreeSet<_> = world.made().into_iter().map(|made| made.token).collect();
    assert_eq!(tokens.len(), world.made().len(), "a token makes one machine");
    true
}

async fn crash_everywhere(work: Work, on: On) {
    let mut crashes = 0;
    for edge in [Edge::Before, Edge::After] {
        for call in 1..CALLS_MAX {
            if !crash_once(work, on, call, edge).await {
                break;
            }
            crashes += 1;
        }
    }
    assert!(crashes > 20, "{work:?} has only {crashes} places to crash at");
    let providers = if on == On::TwoProviders { "_on_two_providers" } else { "" };
    figure(&format!("crashes_{work:?}{providers}").to_lowercase(), crashes);
}

#[tokio::test]
async fn building_survives_a_crash_at_every_call() {
    crash_everywhere(Work::Build, On::OneProvider).await;
}

#[tokio::test]
#[ignore = "soak long"]
async fn changing_survives_a_crash_at_every_call() {
    crash_everywhere(Work::Change, On::OneProvider).await;
}

#[tokio::test]
#[ignore = "soak long"]
async fn removing_survives_a_crash_at_every_call() {
    crash_everywhere(Work::Remove, On::OneProvider).await;
}

#[tokio::test]
#[ignore = "soak long"]
async fn building_on_two_providers_survives_a_crash_at_every_call() {
    crash_everywhere(Work::Build, On::TwoProviders).await;
}

#[tokio::test]
#[ignore = "soak long"]
async fn moving_to_another_provider_survives_a_crash_at_every_call() {
    crash_everywhere(Work::Change, On::TwoProviders).await;
}

#[tokio::test]
#[ignore = "soak long"]
async fn removing_from_two_providers_survives_a_crash_at_every_call() {
    crash_everywhere(Work::Remove, On::TwoProviders).await;
}

/// A small generator of numbers: the same seed gives the same story.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: usize) -> usize {
        // splitmix64.
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % sides as u64).unwrap()
    }

    fn edge(&mut self) -> Edge {
        if self.roll(2) == 0 { Edge::Before } else { Edge::After }
    }

    fn trouble(&mut self, world: &World) {
        for _ in 0..self.roll(4) {
            let cloud = match &world.other {
                Some(other) if self.roll(2) == 0 => other,
                _ => &world.cloud,
            };
            match self.roll(8) {
                0 => cloud.inject(Operation::Create, Fault::LoseReply, 1 + self.roll(3)),
                1 => cloud.inject(Operation::Create, Fault::Refuse(Status::Temporary), 1 + self.roll(3)),
                2 => cloud.inject(Operation::Create, Fault::Invisible { lists: 1 + self.roll(2) }, 1),
                3 => cloud.inject(Operation::Destroy, Fault::Pretend, 1 + self.roll(2)),
                4 => cloud.inject(Operation::Destroy, Fault::LoseReply, 1 + self.roll(2)),
                5 => cloud.inject(Operation::Destroy, Fault::Linger { lists: 1 + self.roll(2) }, 1),
                6 => world.agents.trouble("web-1", Trouble::BreakApply, 1),
                _ => world.agents.trouble("db-1", Trouble::LoseEnrolReply, 1),
            }
        }
    }
}

/// A few engines die one after the other at random calls, in a cloud that misbehaves; the last one is let finish.
async fn story(seed: u64, on: On) {
    let mut dice = Dice(seed);
    let world = world(on);
    for work in [Work::Build, Work::Change, Work::Remove] {
        dice.trouble(&world);
        for _ in 0..dice.roll(4) {
            let life = Mortality::at(1 + dice.roll(60), dice.edge());
            // In such a cloud it may end with nodes that are not ready, as below.
            if end_of(&world, work, &life).await.is_some() {
                break;
            }
        }
        // The provider's list may lag behind; the next run corrects the result.
        let mut exit = work.run(on, &world.process()).await;
        for _ in 0..3 {
            if exit == Exit::Done {
                break;
            }
            exit = work.run(on, &world.process()).await;
        }
        assert_eq!(exit, Exit::Done, "seed {seed}, {work:?}");
        world.clouds().for_each(FakeCloud::clear_faults);
        if work != Work::Remove {
            // A list that lagged behind at the end of the run has caught up by now.
            assert_eq!(work.run(on, &world.process()).await, Exit::Done, "seed {seed}, {work:?}");
        }
        work.assert_done(on, &world).await;
    }
}

#[expect(clippy::print_stdout, reason = "a test that fails shows the seed that replays it")]
fn emit(seed: u64) {
    println!("MUSTER_SEED={seed} cargo test -p muster-engine --test engine engines_that_die");
}

#[tokio::test]
async fn killed_engines_and_unreliable_providers_leave_a_correct_cluster() {
    let first = std::env::var("MUSTER_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    let stories = if first.is_some() { 1 } else { count(10, 300) };
    for seed in first.unwrap_or(0)..first.unwrap_or(0) + stories {
        emit(seed);
        story(seed, On::OneProvider).await;
        story(seed, On::TwoProviders).await;
    }
    figure("engine_stories", stories);
}
