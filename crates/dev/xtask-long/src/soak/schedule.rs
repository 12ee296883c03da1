//! Runs several soaks at once, since most of them spend much of their time waiting.

use std::cmp::Reverse;
use std::thread;

use parking_lot::Mutex;
use xtask::soaks::{Concurrency, Soak};

const SOAKS_AT_ONCE: usize = 3;

/// Each soak comes with the seconds of its last run, and the longest start first. Returns the names of those that have not passed.
pub(super) fn run(mut soaks: Vec<(&Soak, u64)>, passes: &(dyn Fn(&Soak) -> bool + Sync)) -> Vec<&'static str> {
    soaks.sort_by_key(|(_, seconds)| Reverse(*seconds));
    let waiting = Mutex::new(soaks);
    let next = |kind: Concurrency| {
        let mut waiting = waiting.lock();
        let position = waiting.iter().position(|(soak, _)| soak.concurrency() == kind)?;
        Some(waiting.remove(position).0)
    };

    let unsuccessful = Mutex::new(Vec::new());
    let run_each = |kind| {
        while let Some(soak) = next(kind) {
            if !passes(soak) {
                unsuccessful.lock().push(soak.name);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 1..SOAKS_AT_ONCE {
            scope.spawn(|| run_each(Concurrency::Any));
        }
        run_each(Concurrency::WithoutOtherVms);
        run_each(Concurrency::Any);
    });
    run_each(Concurrency::Alone);
    unsuccessful.into_inner()
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::time::Duration;

    use xtask::soaks::SOAKS;

    use super::*;

    #[test]
    fn each_soak_runs_once_and_only_with_those_that_it_allows() {
        let running = Mutex::new(Vec::<(&str, Concurrency)>::new());
        let started = Mutex::new(Vec::new());
        let first_ones = Barrier::new(SOAKS_AT_ONCE);
        let passes = |soak: &Soak| {
            let position = {
                let mut running = running.lock();
                running.push((soak.name, soak.concurrency()));
                let count = |kind| running.iter().filter(|(_, other)| *other == kind).count();
                assert!(running.len() <= SOAKS_AT_ONCE && count(Concurrency::WithoutOtherVms) <= 1, "{running:?}");
                assert!(count(Concurrency::Alone) == 0 || running.len() == 1, "{running:?}");
                started.lock().push(soak.name);
                started.lock().len()
            };
            if position <= SOAKS_AT_ONCE {
                first_ones.wait();
            }
            thread::sleep(Duration::from_millis(2));
            running.lock().retain(|(name, _)| *name != soak.name);
            soak.name != "kills"
        };

        let soaks = SOAKS.iter().map(|soak| (soak, u64::from(soak.name == "web"))).collect();
        assert_eq!(run(soaks, &passes), ["kills"]);
        let started = started.into_inner();
        assert!(started[..SOAKS_AT_ONCE].contains(&"web"), "{started:?}");
        assert!(started.len() == SOAKS.len() && SOAKS.iter().all(|soak| started.contains(&soak.name)));
    }
}
