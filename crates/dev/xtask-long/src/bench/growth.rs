//! Measures how `up` grows from 100 to 500 local nodes, and how much of that is caused by the size of the cluster.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_testkit::Sandbox;
use xtask::out::say;

use super::measure::{median, milliseconds};

const RUNS: usize = 3;
const NEIGHBOURS_MAX: &str = "/proc/sys/net/ipv4/neigh/default/gc_thresh3";

pub(super) fn run(program: &Path) -> Result<String> {
    muster_testkit::require_nodes();
    let runs =
        [(); RUNS].map(|()| [(1, 100), (5, 100), (1, 500)].map(|(clusters, nodes)| up(program, clusters, nodes)));
    let column = |at: usize| median(runs.iter().map(|run| run[at]).collect()).context("there are runs");
    let (small, five, large) = (column(0)?, column(1)?, column(2)?);
    let cell = |time: Duration| format!("{} ({:.1}×)", milliseconds(time), time.div_duration_f64(small));
    Ok(format!(
        "| | 100 nodes | five clusters of 100 | 500 nodes |\n|---|--:|--:|--:|\n| `up` | {} | {} | {} |\n\n\
         Method: sandbox nodes without a recipe; medians of {RUNS} alternating runs. The five clusters are created one after \
         the other and keep running: they show what 500 nodes cost this machine if no cluster is larger. The kernel's \
         neighbour table was limited to {} entries.\n\nAim: 5× for 500 nodes.",
        milliseconds(small),
        cell(five),
        cell(large),
        fs_err::read_to_string(NEIGHBOURS_MAX)?.trim(),
    ))
}

/// The total time of `up` for several clusters, which are removed afterwards.
fn up(program: &Path, clusters: u32, nodes: u32) -> Duration {
    let sandbox = Sandbox::alone(program);
    let names: Vec<String> = (0..clusters).map(|number| format!("bench{number}")).collect();
    let mut total = Duration::ZERO;
    for name in &names {
        sandbox.write("next.yaml", &format!("cluster: {name}\ngroups:\n  node: {{ count: {nodes} }}\n"));
        total += sandbox.muster(&["up", "next.yaml"]).success().elapsed;
    }
    for name in &names {
        sandbox.muster(&["down", name, "--yes"]).success();
    }
    say(&format!("{clusters} × {nodes} nodes: {}", milliseconds(total)));
    total
}
