//! Measures `up` against the test server of EC2, whose machines take 15 s to boot and run real agents on this machine.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use muster_testkit::ec2::Ec2Server;
use muster_testkit::{CloudMachines, Sandbox};
use xtask::out::say;

const BOOT: Duration = Duration::from_secs(15);
const LIMIT: Duration = Duration::from_mins(5);
const HEAD: &str =
    "| nodes | agent | rate limit | `up` | calls that create or list machines |\n|---|---|---|---|---|\n";
const METHOD: &str = "\nMethod: the test server's machines take 15 s to boot, and then start sshd, their user data and their agents on \
    this machine's processors. Aims: 18 s with 30 calls for 20 nodes and 60 calls for 50, plus the transfer if the image has \
    no agent; 90 s for 100 nodes with EC2's rate limit.\n";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Numbers of nodes whose image has the agent
    #[arg(long, value_delimiter = ',', default_value = "20,50")]
    nodes: Vec<u32>,
    /// The number of nodes that get the agent over ssh; 0 skips this
    #[arg(long, default_value_t = 20)]
    transferred: u32,
    /// The number of nodes with the rate limit; 0 skips this
    #[arg(long, default_value_t = 100)]
    limited: u32,
}

struct Case {
    nodes: u32,
    has_image: bool,
    is_limited: bool,
}

pub(super) fn run(args: &Args, program: &Path) -> Result<String> {
    let plain = |nodes| Case { nodes, has_image: true, is_limited: false };
    let further =
        [Case { has_image: false, ..plain(args.transferred) }, Case { is_limited: true, ..plain(args.limited) }];
    let mut table = HEAD.to_owned();
    for case in args.nodes.iter().copied().map(plain).chain(further).filter(|case| case.nodes > 0) {
        say(&format!("{} nodes", case.nodes));
        writeln!(table, "{}", measure(&case, program))?;
    }
    Ok(table + METHOD)
}

fn measure(case: &Case, program: &Path) -> String {
    let cloud = Ec2Server::start(CloudMachines::new());
    let _inside = cloud.machines().enter();
    let sandbox = Sandbox::new(program);
    cloud.configure(&sandbox);
    if case.has_image {
        cloud.add_image_with_agent(program);
    }
    cloud.model().boot = BOOT;
    cloud.model().limits_rate = case.is_limited;
    sandbox.write(
        "cluster.yaml",
        &format!("cluster: bench\nprovider: ec2\ngroups: {{ node: {{ count: {} }} }}\n", case.nodes),
    );
    let seconds = sandbox.start(&["up"]).wait_within(LIMIT).success().elapsed.as_secs_f64();
    let calls: usize = ["RunInstances", "DescribeInstances"].iter().map(|action| cloud.model().calls[*action]).sum();
    cloud.model().boot = Duration::ZERO;
    let agent = if case.has_image { "in the image" } else { "over ssh" };
    format!("| {} | {agent} | {} | {seconds:.1} s | {calls} |", case.nodes, if case.is_limited { "yes" } else { "no" })
}
