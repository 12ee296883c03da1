//! Simulates, in virtual time, processes that are killed, frozen or concurrent, with providers that give wrong answers.

mod links;
mod ordering;
mod rollouts;
mod story;
mod wire;
mod world;

use muster_testkit::{count, figure};

use story::{Step, Story, Tally};
pub(crate) use world::SimWorld;

/// Steps of one story, before the cluster goes.
const STEPS_MAX: usize = 5;

/// Runs something in a runtime of its own, whose time advances while all tasks wait.
pub(crate) fn simulate<T>(story: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(story)
}

async fn crashes(seed: u64) -> Tally {
    let mut story = Story::new(seed);
    for _ in 0..=story.world.dice.roll(STEPS_MAX) {
        story.carry_out(story.step()).await;
    }
    story.carry_out(Step::Down).await;
    story.tally.take()
}

async fn damages(seed: u64) -> Tally {
    let mut story = Story::new(seed);
    for _ in 0..=story.world.dice.roll(STEPS_MAX) {
        story.carry_out_after_damage(story.step()).await;
    }
    story.carry_out_after_damage(Step::Down).await;
    story.tally.take()
}

async fn illnesses(seed: u64) -> Tally {
    let mut story = Story::new(seed);
    story.file.groups.iter_mut().for_each(|group| group.service = true);
    story.carry_out_after_damage(Step::Again).await;
    for _ in 0..=story.world.dice.roll(STEPS_MAX) {
        story.carry_out_after_illness().await;
    }
    story.tally.take()
}

#[expect(clippy::print_stdout, reason = "a test that fails shows the seed that replays it")]
fn emit(seed: u64, test: &str) {
    println!("{}", replay_command(seed, test));
}

fn replay_command(seed: u64, test: &str) -> String {
    format!("MUSTER_SEED={seed} cargo test -p muster-engine --test engine {test}")
}

/// The one seed that is asked for, or the first `many`, with those that have failed before.
fn seeds(many: u64, failed_once: &[u64]) -> Vec<u64> {
    match std::env::var("MUSTER_SEED") {
        Ok(seed) => vec![seed.parse().unwrap()],
        Err(_) => failed_once.iter().copied().chain(0..many).collect(),
    }
}

/// Seeds of stories that did not end well once.
const CRASHES_FAILED_ONCE: [u64; 2] = [2122, 3080];

#[test]
fn crashes_and_wrong_answers_leave_a_correct_cluster() {
    let seeds = seeds(count(60, 4000), &CRASHES_FAILED_ONCE);
    let mut tally = Tally::default();
    for seed in &seeds {
        emit(*seed, "crashes_and_wrong_answers");
        tally.add(simulate(crashes(*seed)));
    }
    figure("crashes-seeds", seeds.len());
    tally.emit("crashes");
}

/// Regression seeds: their damage was once not repaired.
const DAMAGES_FAILED_ONCE: [u64; 1] = [725];

#[test]
#[ignore = "soak long"]
fn damage_from_outside_is_repaired_by_each_up() {
    let seeds = seeds(count(40, 5000), &DAMAGES_FAILED_ONCE);
    let mut tally = Tally::default();
    for seed in &seeds {
        emit(*seed, "damage_from_outside");
        tally.add(simulate(damages(*seed)));
    }
    figure("damages-seeds", seeds.len());
    tally.emit("damages");
}

#[test]
#[ignore = "soak long"]
fn health_that_fails_is_repaired_by_each_up_on_the_same_machine() {
    let seeds = seeds(count(30, 3000), &[]);
    let mut tally = Tally::default();
    for seed in &seeds {
        emit(*seed, "health_that_fails");
        tally.add(simulate(illnesses(*seed)));
    }
    figure("illnesses-seeds", seeds.len());
    tally.emit("illnesses");
}
