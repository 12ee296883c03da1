//! Measures a good edit of one file on local nodes, with a rollout and without one.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use muster_testkit::Sandbox;

use crate::bench::measure::{median, milliseconds};

#[derive(Debug, clap::Args)]
pub(in crate::bench) struct Args {
    /// How often each edit is made; the result is the median
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=99))]
    runs: u32,
    /// Number of nodes
    #[arg(long, default_value_t = 100)]
    nodes: u32,
}

pub(in crate::bench) fn run(&Args { runs, nodes }: &Args, program: &Path) -> Result<String> {
    muster_testkit::require_nodes();
    let sandbox = Sandbox::alone(program);
    sandbox.write("cluster.yaml", &file(nodes, false, 0));
    sandbox.muster(&["up"]).success();

    let edit = |rollout: bool, run: u32| {
        sandbox.write("cluster.yaml", &file(nodes, rollout, run));
        let output = sandbox.muster(&["up"]).success();
        ensure!(output.to_string().contains("of the rollout") == rollout, "`up` ignores `rollout`: {output}");
        Ok(output.elapsed)
    };
    let mut plain = Vec::new();
    let mut batched = Vec::new();
    for run in 1..=runs {
        plain.push(edit(false, run)?);
        batched.push(edit(true, run)?);
    }
    sandbox.muster(&["down", "bench", "--yes"]).success();

    let plain = median(plain).context("there are runs")?;
    let batched = median(batched).context("there are runs")?;
    Ok(format!(
        "| {nodes} nodes | all at once | rollout |\n|---|--:|--:|\n\
         | `up` after an edit of one file | {} | {} ({:.1}×) |\n\n\
         Method: one cluster of sandbox nodes with a command as their health check; medians of {runs} alternating \
         runs.\n\nAim: at most 2× for 100 nodes.",
        milliseconds(plain),
        milliseconds(batched),
        batched.div_duration_f64(plain),
    ))
}

fn file(nodes: u32, rollout: bool, run: u32) -> String {
    format!(
        "cluster: bench\ngroups:\n  node:\n    count: {nodes}\n    rollout: {rollout}\n    \
         files: {{ /etc/message: run {run} {rollout} }}\n    health: {{ command: test -s /etc/message }}\n"
    )
}
