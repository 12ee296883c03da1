//! Simulates first runs, and rollouts of good and bad edits, under crashes, lost messages and nodes that are off.

mod file;
mod first_runs;
mod laws;
mod owner;
mod play;
mod record;
mod script;
mod situations;
mod stories;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZero;
use std::panic::catch_unwind;
use std::thread;

use muster_testkit::{count, figure};
use parking_lot::Mutex;

use super::{replay_command, seeds};
use laws::Rule;
use play::{Played, play};
use script::Script;
use situations::situations;

const TEST: &str = "rollouts_keep_the_laws";

#[derive(Default)]
struct Results {
    situations: BTreeMap<&'static str, usize>,
    /// The seeds with violations.
    failed: BTreeMap<Rule, BTreeSet<u64>>,
}

impl Results {
    fn add(&mut self, seed: u64, played: &Played) {
        for (name, has_occurred) in
            played.runs.iter().flat_map(situations).chain(first_runs::situations(&played.first_runs))
        {
            *self.situations.entry(name).or_default() += usize::from(has_occurred);
        }
        for violation in &played.violations {
            self.failed.entry(violation.rule).or_default().insert(seed);
        }
    }
}

#[test]
fn rollouts_keep_the_laws() {
    // In the first two, a node is off during the revert of a killed rollout, and must still get its revocations.
    // In the third, a node loses its power after a change, which is rare.
    // Then follow: a rollback to a bad version, a trial that begins during a revert, a login in a document that no
    // record shows, two revocations of logins that are interrupted, two interrupted runs that end logins, and two
    // logins that a revert has left as replacements.
    let seeds = seeds(count(35, 5000), &[1301, 4084, 50, 163, 4224, 385, 121, 373, 139, 211, 2629, 4620]);
    let results = play_all(&seeds);

    figure("rollouts-seeds", seeds.len());
    for (name, runs) in &results.situations {
        figure(&format!("rollouts-{name}"), runs);
    }

    let reports: Vec<String> = results.failed.iter().map(|(rule, seeds)| report(*rule, seeds)).collect();
    assert!(reports.is_empty(), "{}", reports.join("\n"));
    let is_replay = seeds.len() == 1;
    for (name, runs) in results.situations {
        assert!(is_replay || runs > seeds.len() / 200, "only {runs} runs had {name}");
    }
}

#[test]
fn fixed_stories_keep_the_laws() {
    for (name, story) in stories::STORIES {
        let played = play(&story());
        assert!(played.violations.is_empty(), "{name}:\n{}", transcript(&played));
    }
}

#[test]
fn a_seed_gives_the_same_story_again() {
    for script in (0..2).map(Script::random) {
        assert_eq!(transcript(&play(&script)), transcript(&play(&script)));
    }
}

fn play_all(seeds: &[u64]) -> Results {
    let results = Mutex::new(Results::default());
    // In an ordinary run, other tests use the other processors.
    let threads = count(1, thread::available_parallelism().map_or(1, NonZero::get));
    thread::scope(|scope| {
        for share in seeds.chunks(seeds.len().div_ceil(threads)) {
            let results = &results;
            scope.spawn(move || {
                for &seed in share {
                    let played = catch_unwind(|| play(&Script::random(seed)));
                    let played = played.unwrap_or_else(|_| panic!("{}", replay_command(seed, TEST)));
                    results.lock().add(seed, &played);
                }
            });
        }
    });
    results.into_inner()
}

/// Shows the story of the first seed, without the events that the violation does not need.
fn report(rule: Rule, seeds: &BTreeSet<u64>) -> String {
    let still_fails = |script: &Script| {
        let played = play(script);
        played.violations.iter().any(|violation| violation.rule == rule)
    };
    let mut script = Script::random(*seeds.first().unwrap());
    while let Some(simpler) = script.simpler().into_iter().find(still_fails) {
        script = simpler;
    }

    let first: Vec<&u64> = seeds.iter().take(20).collect();
    let command = replay_command(script.seed, TEST);
    let story = transcript(&play(&script));
    format!("{rule:?} is violated by {} seeds, first by {first:?}\n{command}\n{script:?}\n{story}", seeds.len())
}

fn transcript(played: &Played) -> String {
    let runs: String = played.first_runs.iter().chain(&played.runs).map(ToString::to_string).collect();
    let violations: Vec<String> = played.violations.iter().map(|it| format!("{:?} on {}", it.rule, it.node)).collect();
    format!("{runs}violations: {}\n", violations.join(", "))
}
