//! Measures the Slurm cluster from the example: time until the first job, cold and warm, adding a node, and down.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use muster_testkit::{Output, PATIENCE, Sandbox, wait_for};
use xtask::out::say;
use xtask::workspace;

use super::measure::{median, milliseconds};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// How often everything except the cold start is measured; the result is the median
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    runs: u32,
    /// An earlier release of the program, which takes turns with this one
    #[arg(long, value_name = "PATH")]
    earlier: Option<PathBuf>,
}

const EXAMPLE: &str = "examples/slurm.yaml";
const CLUSTER: &str = "slurm";
const HEAD: &str = "head-1";
const GROUP: &str = "compute";
/// A cold start builds images.
const LIMIT: Duration = Duration::from_mins(8);

const ELASTIC: &str = "cluster: slurm
vars: { homes: local }
groups:
  head: { recipe: slurm/head, image: debian-12 }
  compute: { recipe: slurm/compute, image: debian-12, count: 0..1, scale: { by: slurm, idle: 3s } }
";

const METHOD: &str = "Method: `examples/slurm.yaml`. *cold* starts with an empty state and cache: the base image is built, and every \
    package downloaded and installed. *warm* uses the existing images. Both are measured from starting `up` until \
    `srun` on all compute nodes has printed their names; *up alone* is the part until every node is ready. *one \
    node more* is `muster scale`, followed by `srun` with the additional node. *down* ends when the provider lists \
    no more machines. The job whose node has to be created is `srun hostname` with `count: 0..1` and a controller.\n\n\
    Aims: cold 150 s, warm a third less than version 0.4 (`--earlier`); 10 s for a job whose node has to be created.";

/// The measurements of one cluster from `up` to `down`.
struct Run {
    up: Duration,
    first_job: Duration,
    scale: Duration,
    first_job_scaled: Duration,
    down: Duration,
}

pub(super) fn run(args: &Args, program: &Path) -> Result<String> {
    muster_testkit::require_nodes();
    let example = fs_err::read_to_string(workspace::root().join(EXAMPLE))?;
    let sandbox = if args.earlier.is_some() { Sandbox::new(program) } else { Sandbox::alone(program) };
    sandbox.write("slurm.yaml", &example);
    say("cold: nothing is cached");
    let cold = measure(&sandbox).context("the cold run")?;
    print_run("cold", &cold);
    let earlier = args.earlier.as_ref().map(|program| Sandbox::new(program).with_images());
    if let Some(earlier) = &earlier {
        // Its defaults may differ.
        earlier.write("slurm.yaml", &example.replace("vars:\n", "vars:\n  production: true\n  homes: shared\n"));
        measure(earlier).context("the first run of the earlier program")?;
    }
    let (mut warm, mut former) = (Vec::new(), Vec::new());
    for number in 1..=args.runs {
        let run = measure(&sandbox).with_context(|| format!("warm run {number}"))?;
        print_run(&format!("warm, run {number}"), &run);
        warm.push(run);
        former.extend(earlier.as_ref().map(measure).transpose()?.map(|run| run.first_job));
    }
    let elastic = measure_elastic(&sandbox, args.runs).context("the elastic cluster")?;
    let mut text = table(&cold, &warm, elastic)?;
    if let Some((earlier, time)) = earlier.zip(median(former)) {
        let name = muster(&earlier, &["--version"]).stdout;
        writeln!(text, "| up to the first job, with {} | | {} |", name.trim(), milliseconds(time))?;
    }
    Ok(format!("{text}\n{METHOD}"))
}

/// The median time of a job for which the controller has to create a node.
fn measure_elastic(sandbox: &Sandbox, runs: u32) -> Result<Duration> {
    sandbox.write("slurm.yaml", ELASTIC);
    muster(sandbox, &["up", "slurm.yaml", "--yes"]);
    let mut controller = sandbox.start(&["serve", "--jsonl", "--listen", "127.0.0.1:0"]);
    controller.wait_line(PATIENCE, |_| true).context("the controller does not start")?;
    let mut times = Vec::new();
    for _ in 0..runs {
        let begun = Instant::now();
        job(sandbox, 1)?;
        times.push(begun.elapsed());
        wait_for("the node to leave", PATIENCE, || {
            let state = muster(sandbox, &["exec", "-c", CLUSTER, HEAD, "--", "sinfo", "-h", "-o", "%T"]).stdout;
            (state == "idle~\n").then_some(())
        });
    }
    controller.kill();
    muster(sandbox, &["down", CLUSTER, "--yes"]);
    median(times).context("there are runs")
}

fn print_run(what: &str, run: &Run) {
    let [up, job, scale, down] = [run.up, run.first_job, run.first_job_scaled, run.down].map(milliseconds);
    say(&format!("{what}: ready after {up}, first job {job}; one node more {scale}; down {down}"));
}

fn measure(sandbox: &Sandbox) -> Result<Run> {
    let begun = Instant::now();
    let up = muster(sandbox, &["up", "slurm.yaml", "--yes"]).elapsed;
    let count = compute_nodes(sandbox)?;
    job(sandbox, count)?;
    let first_job = begun.elapsed();
    let begun = Instant::now();
    let more = format!("{GROUP}={}", count + 1);
    let scale = muster(sandbox, &["scale", CLUSTER, &more, "--yes"]).elapsed;
    job(sandbox, count + 1)?;
    let first_job_scaled = begun.elapsed();
    let down = muster(sandbox, &["down", CLUSTER, "--yes"]).elapsed;
    Ok(Run { up, first_job, scale, first_job_scaled, down })
}

/// Runs a command. A failure ends the benchmark with the command's output.
fn muster(sandbox: &Sandbox, command: &[&str]) -> Output {
    sandbox.start(command).wait_within(LIMIT).success()
}

fn compute_nodes(sandbox: &Sandbox) -> Result<usize> {
    let status = muster(sandbox, &["status", CLUSTER, "--json"]).json();
    let nodes = status["nodes"].as_array().context("status lists nodes")?;
    Ok(nodes.iter().filter(|node| node["group"] == GROUP).count())
}

/// Runs a job on all compute nodes.
fn job(sandbox: &Sandbox, nodes: usize) -> Result<()> {
    let wanted = nodes.to_string();
    let output = muster(sandbox, &["exec", "-c", CLUSTER, HEAD, "--", "srun", "-N", &wanted, "hostname"]);
    let mut names: Vec<&str> = output.stdout.lines().collect();
    names.sort_unstable();
    names.dedup();
    ensure!(names.len() == nodes, "{nodes} nodes should have answered: {output}");
    Ok(())
}

fn table(cold: &Run, warm: &[Run], elastic: Duration) -> Result<String> {
    type Figure = (&'static str, fn(&Run) -> Duration);
    let figures: [Figure; 5] = [
        ("up to the first job", |run| run.first_job),
        ("up alone", |run| run.up),
        ("one node more, up to its first job", |run| run.first_job_scaled),
        ("one node more, `scale` alone", |run| run.scale),
        ("`down`", |run| run.down),
    ];
    let mut text = format!("Cold once; warm: medians of {} runs.\n\n| | cold | warm |\n|---|--:|--:|\n", warm.len());
    for (name, figure) in figures {
        let middle = median(warm.iter().map(figure).collect()).context("there are runs")?;
        writeln!(text, "| {name} | {} | {} |", milliseconds(figure(cold)), milliseconds(middle))?;
    }
    writeln!(text, "| a job whose node has to be created | | {} |", milliseconds(elastic))?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_the_cold_run_and_the_middle_of_the_warm_ones() {
        let run = |ms| {
            let [up, first_job, scale, first_job_scaled, down] =
                [0u64, 1, 2, 3, 4].map(|more| Duration::from_millis(ms + more));
            Run { up, first_job, scale, first_job_scaled, down }
        };
        let text = table(&run(90_000), &[run(500), run(300), run(100)], Duration::from_secs(7)).unwrap();
        assert!(
            text.contains("| up to the first job | 90.00 s | 301 ms |\n| up alone | 90.00 s | 300 ms |\n"),
            "{text}"
        );
        assert!(text.contains("| `down` | 90.00 s | 304 ms |\n"), "{text}");
    }
}
