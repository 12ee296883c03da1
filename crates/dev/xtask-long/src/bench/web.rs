//! Measures the web interface in Chromium, with `web/test/bench.js`.

use std::path::Path;

use anyhow::Result;
use muster_testkit::Sandbox;
use xtask::{shell, web};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of nodes in the cluster
    #[arg(long, default_value_t = 500)]
    nodes: u32,
    /// How many of them get a machine; the others wait for a node that fails
    #[arg(long, default_value_t = 100)]
    running: u32,
    /// Number of single tasks in the queue
    #[arg(long, default_value_t = 1_000_000)]
    tasks: u32,
}

pub(super) fn run(args: &Args, program: &Path) -> Result<String> {
    web::install()?;
    let place = Sandbox::alone(program);
    let mut script = web::tool("node", &["test/bench.js"]);
    let sizes = [args.nodes, args.running.min(args.nodes), args.tasks];
    script.arg(place.program()).arg(place.root()).args(sizes.map(|size| size.to_string()));
    shell::read(script)
}
