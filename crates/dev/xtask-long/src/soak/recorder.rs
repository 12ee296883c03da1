//! Writes the record of a soak and the page of results while the soak runs, so that both are true whenever it is killed.

use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use muster_stdx::{FileLock, LockMode, write_atomic};
use xtask::out::say;
use xtask::soaks::page;
use xtask::soaks::record::{FOLDER, Outcome, Record, Run};
use xtask::workspace;

use super::Part;
use crate::stamp;

/// How often the duration of a running part is stored.
const UPDATE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Recorder {
    pub(super) soak: &'static str,
    pub(super) commit: String,
}

impl Recorder {
    pub(super) fn prepare(&self, work: impl FnOnce() -> Result<Vec<Part>> + Send) -> Result<Vec<Part>> {
        let mut parts = Vec::new();
        let prepare = |_: &mut Vec<String>| {
            parts = work()?;
            Ok(Outcome::Passed)
        };

        let run = observe(&self.commit, prepare, |run| self.update(|record| record.preparation = Some(run)))?;
        ensure!(run.outcome == Outcome::Passed, "`{}` could not be prepared, and is recorded as failed", self.soak);
        Ok(parts)
    }

    pub(super) fn run(&self, part: &Part) -> Result<()> {
        say(&format!("{}: started", part.name));
        self.update(|record| record.keep_failure(&part.name))?;
        let store = |run| self.update(|record| drop(record.parts.insert(part.name.clone(), Some(run))));
        let run = observe(&self.commit, &part.run, store)?;
        say(&format!("{}: {}, {} s", part.name, run.outcome.words(), run.seconds));
        Ok(())
    }

    /// Changes the record under a lock, since other parts and other soaks may run at the same time.
    pub(super) fn update(&self, change: impl FnOnce(&mut Record)) -> Result<()> {
        let folder = workspace::root().join(FOLDER);
        fs_err::create_dir_all(&folder)?;
        let _lock = FileLock::acquire(fs_err::File::open(folder)?, LockMode::Exclusive)?;

        let mut record = Record::read(self.soak)?;
        change(&mut record);

        let text = serde_json::to_string_pretty(&record)? + "\n";
        write_atomic(&Record::path(self.soak), text.as_bytes(), 0o644)?;
        write_atomic(&workspace::root().join(page::PATH), page::generate()?.as_bytes(), 0o644)?;
        Ok(())
    }
}

/// Does the work, and stores its run before, meanwhile and afterwards. Fails only if it cannot be stored.
fn observe(
    commit: &str,
    work: impl FnOnce(&mut Vec<String>) -> Result<Outcome> + Send,
    mut store: impl FnMut(Run) -> Result<()>,
) -> Result<Run> {
    let start = Instant::now();
    let mut run = Run {
        outcome: Outcome::Interrupted,
        commit: commit.to_owned(),
        date: stamp::today(),
        seconds: 0,
        settings: settings(),
        figures: Vec::new(),
    };
    store(run.clone())?;

    let mut figures = Vec::new();
    let result = thread::scope(|scope| {
        let (running, ended) = sync_channel::<()>(0);
        let worker = scope.spawn(|| {
            let _running = running;
            work(&mut figures)
        });
        while ended.recv_timeout(UPDATE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            // The last update reports an error that lasts.
            store(Run { seconds: start.elapsed().as_secs(), ..run.clone() }).ok();
        }
        worker.join().unwrap_or_else(|_| Err(anyhow!("the part has panicked")))
    });

    run.outcome = result.inspect_err(|error| say(&format!("error: {error:#}"))).unwrap_or(Outcome::Failed);
    run.seconds = start.elapsed().as_secs();
    run.figures = figures;
    store(run.clone())?;
    Ok(run)
}

/// The variables by which tests can be narrowed. Values other than numbers may be private, and are left out.
fn settings() -> Vec<String> {
    const ONLY_FOR_OUTPUT: [&str; 2] = ["MUSTER_LOG", "MUSTER_EDITS_SHRINK_MINUTES"];

    let setting = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.to_str().filter(|name| name.starts_with("MUSTER_") && !ONLY_FOR_OUTPUT.contains(name))?;
        let number: Option<u64> = value.to_str().and_then(|value| value.parse().ok());
        Some(number.map_or_else(|| name.to_owned(), |number| format!("{name}={number}")))
    });
    setting.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(end: fn() -> Result<Outcome>) -> Vec<Outcome> {
        let work = |figures: &mut Vec<String>| {
            figures.push("seed 7".to_owned());
            end()
        };
        let mut outcomes = Vec::new();
        let store = |run: Run| {
            outcomes.push(run.outcome);
            Ok(())
        };

        assert_eq!(observe("abc", work, store).unwrap().figures, ["seed 7"]);
        outcomes.dedup();
        outcomes
    }

    #[test]
    fn a_part_is_interrupted_until_it_ends_in_any_way() {
        assert_eq!(stored(|| Ok(Outcome::Passed)), [Outcome::Interrupted, Outcome::Passed]);
        assert_eq!(stored(|| Err(anyhow!("wrong"))), [Outcome::Interrupted, Outcome::Failed]);
        assert_eq!(stored(|| panic!("wrong")), [Outcome::Interrupted, Outcome::Failed]);
    }
}
