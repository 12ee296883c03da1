//! Measures how the cost of `plan`, an edit and `history` grows with the numbers of nodes and of versions.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use muster_testkit::{HttpMock, Network, Sandbox, guide};
use xtask::out::say;
use xtask::setup;

use super::simulated;
use crate::bench::measure::{mebibytes, median, milliseconds};

#[derive(Debug, clap::Args)]
pub(in crate::bench) struct Args {
    /// Numbers of nodes
    #[arg(long, value_delimiter = ',', default_value = "200,2000")]
    nodes: Vec<u32>,
    /// Number of versions of a cluster of two nodes
    #[arg(long, default_value_t = 1000)]
    versions: u32,
}

const RUNS: u32 = 3;
const LIMIT: Duration = Duration::from_mins(20);
const COMMANDS: [&str; 3] = ["plan", "up", "history"];
const METHOD: &str = "Method: a plug-in provides the nodes. They are real agents without gossip, which run in the benchmark's own process, \
    unoptimised and on the same processors. So the time includes their work; CPU time and peak memory are only those of the command and \
    its plug-in. `plan` and `up` follow an edit of one file, which is a rollout, and is read back from each node. Medians of 3 runs. A \
    cluster keeps its last 50 versions.\n\nAim: time and memory grow at most in proportion.";

struct Cluster {
    sandbox: Sandbox,
    _machines: HttpMock,
    roots: PathBuf,
    nodes: u32,
    version: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    time: Duration,
    cpu: Duration,
    bytes: u64,
}

pub(in crate::bench) fn run(args: &Args, program: &Path) -> Result<String> {
    if !["time", "curl"].into_iter().all(setup::is_there) {
        setup::install(&["time", "curl"])?;
    }
    muster_sys::limits::raise_open_files()?;
    let network = Network::new();
    let _inside = network.enter();

    let mut text = "| nodes | versions | command | time | CPU time | memory |\n|--:|--:|---|--:|--:|--:|\n".to_owned();
    for nodes in &args.nodes {
        text += &Cluster::new(program, *nodes)?.rows()?;
    }
    let mut cluster = Cluster::new(program, 2)?;
    for versions in [1, args.versions / 10, args.versions] {
        while cluster.version < versions {
            cluster.edit();
            cluster.measure("up")?;
        }
        text += &cluster.rows()?;
    }
    Ok(format!("{text}\n{METHOD}"))
}

impl Cluster {
    fn new(program: &Path, nodes: u32) -> Result<Self> {
        let sandbox = Sandbox::new(program);
        let (machines, roots) = simulated::start(&sandbox)?;
        let mut cluster = Self { sandbox, _machines: machines, roots, nodes, version: 0 };
        cluster.edit();
        say(&format!("{nodes} nodes were created in {}", milliseconds(cluster.measure("up --yes")?.time)));
        Ok(cluster)
    }

    fn edit(&mut self) {
        self.version += 1;
        let group = format!("count: {}, files: {{ /etc/message: '{}' }}", self.nodes, self.version);
        let file = format!("cluster: sizes\nprovider: simulated\ngroups: {{ node: {{ {group} }} }}\n");
        self.sandbox.write("cluster.yaml", &file);
    }

    fn rows(&mut self) -> Result<String> {
        let (versions, mut all, mut text) = (self.version, [const { Vec::new() }; COMMANDS.len()], String::new());
        for _ in 0..RUNS {
            self.edit();
            for (command, costs) in COMMANDS.iter().zip(&mut all) {
                costs.push(self.measure(command)?);
            }
            for root in fs_err::read_dir(&self.roots)? {
                let found = fs_err::read_to_string(root?.path().join("etc/message"))?;
                ensure!(found.trim() == self.version.to_string(), "a node has the file of version {found}");
            }
        }
        for (command, costs) in COMMANDS.iter().zip(all) {
            let Cost { time, cpu, bytes } = median(costs).context("there are runs")?;
            let cells = [milliseconds(time), milliseconds(cpu), mebibytes(bytes)].join(" | ");
            writeln!(text, "| {} | {versions} | `{command}` | {cells} |", self.nodes)?;
        }
        say(text.trim_end());
        Ok(text)
    }

    fn measure(&self, command: &str) -> Result<Cost> {
        let line = format!("PATH=$PWD/bin:$PATH TIMEFORMAT='%R %U %S'; time env time --format=%M muster {command}");
        let output = guide::shell(&self.sandbox, &line).wait_within(LIMIT).success();
        let words: Vec<&str> = output.stderr.split_whitespace().collect();
        let [kib, time, user, system] = words.last_chunk().context("`time` prints its figures last")?;
        let seconds = |text: &str| text.parse().map(Duration::from_secs_f64);
        Ok(Cost { time: seconds(time)?, cpu: seconds(user)? + seconds(system)?, bytes: kib.parse::<u64>()? << 10 })
    }
}

impl Drop for Cluster {
    /// The sandbox would try to remove the machines.
    fn drop(&mut self) {
        fs_err::remove_dir_all(self.sandbox.state()).ok();
    }
}
