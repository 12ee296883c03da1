//! `cargo xtask soak NAME`: runs the parts of a soak, such as tests at full counts or fuzz targets, and records each.

mod fuzz;
mod recorder;
mod released;
mod schedule;
mod test_programs;
mod upgrade;

use std::num::NonZero;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use xtask::out::say;
use xtask::setup::{self, RaisedLimits};
use xtask::soaks::record::{Outcome, Record};
use xtask::soaks::{self, SOAKS, Soak, Work};

use self::recorder::Recorder;
use crate::stamp;

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are options of the command")]
pub(crate) struct Args {
    /// Name of the soak
    #[arg(required_unless_present_any = ["stale", "all"], value_parser = SOAKS.iter().map(|soak| soak.name).collect::<Vec<_>>())]
    name: Option<String>,
    /// The commit that counts as released, for `upgrade`
    #[arg(value_name = "COMMIT")]
    released: Option<String>,
    /// Run only the parts whose names contain this text; can be repeated
    #[arg(long, value_name = "TEXT")]
    part: Vec<String>,
    /// Run all soaks, several at once
    #[arg(long, conflicts_with_all = ["name", "part"])]
    all: bool,
    /// Run only the parts that have not passed
    #[arg(long)]
    resume: bool,
    /// Run with uncommitted changes; the commit is then marked with `+`
    #[arg(long)]
    allow_dirty: bool,
    /// Run nothing, but forget the earlier failures on this commit, whose cause has been found; `--part` selects some
    #[arg(long, value_name = "COMMIT", conflicts_with_all = ["all", "resume", "released"])]
    explained: Option<String>,
    /// Run nothing, but list the soaks that have not passed, or whose code has changed since
    #[arg(long, exclusive = true)]
    stale: bool,
}

impl Args {
    fn soak(&self) -> Result<&'static Soak> {
        self.name.as_deref().and_then(soaks::find).context("clap knows the names")
    }

    fn selects(&self, part: &str) -> bool {
        self.part.is_empty() || self.part.iter().any(|text| part.contains(text))
    }
}

/// The smallest piece of a soak that can be run and recorded alone.
struct Part {
    name: String,
    run: Box<RunPart>,
}

/// Runs a part, and adds its figures to the list. An error or a panic counts as a failure.
type RunPart = dyn Fn(&mut Vec<String>) -> Result<Outcome> + Send + Sync;

pub(crate) fn run(args: &Args) -> Result<()> {
    if args.stale {
        return list_stale();
    }
    if let Some(commit) = &args.explained {
        return explain(args.soak()?, commit, args);
    }
    let _limits = RaisedLimits::raise()?;
    if !args.all {
        return run_soak(args.soak()?, args);
    }

    let mut chosen = Vec::new();
    for soak in SOAKS {
        let record = Record::read(soak.name)?;
        if !(args.resume && record.has_passed()) {
            chosen.push((soak, record.parts.values().flatten().map(|run| run.seconds).sum()));
        }
    }
    let start = Instant::now();
    let unsuccessful = schedule::run(chosen, &|soak| {
        run_soak(soak, args).inspect_err(|error| say(&format!("error: {}: {error:#}", soak.name))).is_ok()
    });
    say(&format!("the soaks took {} minutes", start.elapsed().as_secs() / 60));
    list_stale()?;
    ensure!(unsuccessful.is_empty(), "these soaks have not passed: {}", unsuccessful.join(", "));
    Ok(())
}

fn list_stale() -> Result<()> {
    for line in soaks::stale::list()? {
        say(&line);
    }
    Ok(())
}

fn explain(soak: &Soak, commit: &str, args: &Args) -> Result<()> {
    let recorder = Recorder { soak: soak.name, commit: commit.to_owned() };
    let mut count = 0;
    recorder.update(|record| count = record.explain(commit, |part| args.selects(part)))?;
    ensure!(
        count > 0,
        "`{}` has no such earlier failure\nhint: copy the commit from {}, and run a part that has just failed again first",
        soak.name,
        soaks::page::PATH
    );
    say(&format!("{}: failures that are now explained: {count}", soak.name));
    Ok(())
}

fn run_soak(soak: &Soak, args: &Args) -> Result<()> {
    ensure!(args.released.is_none() || matches!(soak.work, Work::Upgrade), "only `upgrade` starts from a commit");
    let commit = stamp::commit()?;
    ensure!(
        args.allow_dirty || !commit.ends_with('+'),
        "there are uncommitted changes, so the results would belong to no commit\nhint: commit, or --allow-dirty"
    );

    let recorder = Recorder { soak: soak.name, commit };
    let mut parts = recorder.prepare(|| prepare(soak, args))?;

    let all: Vec<String> = parts.iter().map(|part| part.name.clone()).collect();
    let selected = select(args, &all, &Record::read(soak.name)?);
    // The preparation has succeeded even if the selection is wrong.
    recorder.update(|record| record.begin(&all, selected.as_deref().unwrap_or_default()))?;
    let selected = selected?;

    parts.retain(|part| selected.contains(&part.name));
    run_parts(&recorder, &parts, parts_at_once(&soak.work))?;

    let record = Record::read(soak.name)?;
    say(&format!("{}: {}; see {}", soak.name, record.summary(), soaks::page::PATH));
    let unsuccessful: Vec<String> = selected.into_iter().filter(|name| !record.part_has_passed(name)).collect();
    ensure!(
        unsuccessful.is_empty(),
        "these parts have not passed:\n  {}\nhint: add --resume to repeat them, or --part TEXT for one",
        unsuccessful.join("\n  ")
    );
    Ok(())
}

/// Installs and builds what a soak needs.
fn prepare(soak: &Soak, args: &Args) -> Result<Vec<Part>> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _turn = ONE_AT_A_TIME.lock();
    setup::for_soaks()?;
    match &soak.work {
        Work::Tests(tests) => test_programs::parts(tests, tests.released),
        Work::Fuzz => fuzz::parts(),
        Work::Upgrade => upgrade::parts(args.released.as_deref()),
    }
}

fn select(args: &Args, all: &[String], record: &Record) -> Result<Vec<String>> {
    for text in &args.part {
        let is_known = all.iter().any(|name| name.contains(text));
        ensure!(is_known, "no part has `{text}` in its name; the parts are:\n  {}", all.join("\n  "));
    }

    let named = all.iter().filter(|name| args.selects(name));
    Ok(named.filter(|name| !(args.resume && record.part_has_passed(name))).cloned().collect())
}

fn parts_at_once(work: &Work) -> usize {
    match work {
        Work::Tests(tests) => tests.at_once.unwrap_or_else(|| thread::available_parallelism().map_or(1, NonZero::get)),
        Work::Fuzz => fuzz::TARGETS_AT_ONCE,
        Work::Upgrade => 1,
    }
}

/// A part that fails does not stop the others.
fn run_parts(recorder: &Recorder, parts: &[Part], at_once: usize) -> Result<()> {
    let next = AtomicUsize::new(0);
    let work = || {
        while let Some(part) = parts.get(next.fetch_add(1, Ordering::Relaxed)) {
            recorder.run(part)?;
        }
        Ok(())
    };

    thread::scope(|scope| {
        let workers: Vec<_> = (0..at_once).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("the recorder catches the panics of parts"))
    })
}
