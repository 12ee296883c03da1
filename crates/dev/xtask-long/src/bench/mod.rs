//! `cargo xtask bench NAME`: measures the release build of the program from outside.

mod banners;
mod ca;
mod cli;
mod data;
mod docker;
mod ec2;
mod gossip;
mod growth;
mod hosts;
mod http;
mod measure;
mod metal;
mod nodes;
mod services;
mod slurm;
mod ssh;
mod state;
mod tasks;
mod vms;
mod vpn;
mod web;

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use xtask::out::say;
use xtask::shell::{cargo, command, executable, read};
use xtask::{page, workspace};

use crate::stamp;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    name: Name,
    /// Measure this program instead of building one
    #[arg(long, global = true, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Print the results without updating docs/BENCH.md
    #[arg(long, global = true)]
    no_write: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Name {
    /// Time until ready, memory per node, and changes, with 1, 20 and 100 local nodes; compared with Docker
    Nodes(nodes::Args),
    /// `up` of 500 local nodes, compared with one and with five clusters of 100
    Growth,
    /// A good edit of one file on 100 local nodes, with a rollout and without one
    Rollout(nodes::rollout::Args),
    /// Slurm from the example: without caches, with caches, adding a node, and down
    Slurm(slurm::Args),
    /// Time until a virtual machine is ready, compared with the login prompt of the same image without an agent
    Vms(vms::Args),
    /// 200 machines that boot from the network at once: time and memory, compared with dnsmasq and nginx
    Metal(metal::Args),
    /// `--help`, `status` of 100 nodes and `nodes fold` of 10,000 names, compared with `nodeset`
    Cli(cli::Args),
    /// A command on 20 and 200 hosts, with and without agents; compared with pssh, pdsh, clush and Ansible
    Exec(hosts::ExecArgs),
    /// `up` on 20 existing hosts, and adding a host to 1 and to 100
    Hosts(hosts::UpArgs),
    /// Files and accounts on ten hosts: the first `up`, an edit and no change; compared with pyinfra, and Ansible with Mitogen
    Configure(hosts::configure::Args),
    /// `status` of 100 nodes, compared with version 0.4, and the processor time of idle agents
    Conditions(hosts::conditions::Args),
    /// A backup and a restore of 100,000 files, compared with plain restic
    Backups(hosts::backups::Args),
    /// `status` and `up` through a controller that is 50 ms away, compared with `ssh HOST true`
    Team(hosts::team::Args),
    /// The job of `configure` as a playbook, compared with Ansible with Mitogen over SSH
    Play(hosts::configure::Args),
    /// `plan`, an edit and `history` with 200 and 2,000 simulated nodes, and after 1,000 versions
    Sizes(nodes::sizes::Args),
    /// 20, 50 and 100 nodes on the test server of EC2: time until ready, and calls
    Ec2(ec2::Args),
    /// Our gossip agent compared with Serf's: memory, joins, events, failures and queries, with 10 and 30 agents
    Gossip(gossip::Args),
    /// Tasks per second, latency, and a million waiting tasks; compared with `HyperQueue`, Celery, `xargs` and plain spawning
    Tasks(tasks::Args),
    /// A script that is sent along, over 2,000 small files; compared with GNU parallel
    Sweep(tasks::sweep::Args),
    /// The state in `PostgreSQL` compared with `SQLite`: tasks per second, 100 clusters of 200 nodes, and a takeover
    State(state::Args),
    /// Failover, restart and drain of a service on three nodes; compared with Corosync and Pacemaker
    Services(services::Args),
    /// Copies between two S3 servers, and to 20 nodes over slow links; compared with rclone and rsync
    Data(data::Args),
    /// The web interface with 500 nodes and a million tasks: time to the first view, size, and processor use
    Web(web::Args),
    /// Throughput of the VPN within and between sites, compared with wireguard-go and Nebula; the pause after a new address
    Vpn(vpn::Args),
    /// 100 certificates of a named CA, compared with easy-rsa
    Ca(ca::Args),
    /// Read SSH banners; the other benchmarks start it inside a network
    #[command(hide = true)]
    Banners(banners::Args),
}

const PAGE: &str = "docs/BENCH.md";
const FIRST_LINES: &str =
    "# Benchmarks\n\nThe figures of the last run of each benchmark. `cargo xtask bench NAME` replaces a section.\n";

pub(crate) fn run(args: &Args) -> Result<()> {
    if let Name::Banners(banners) = &args.name {
        return banners::read_all(banners);
    }
    let program = match &args.program {
        Some(program) => program.clone(),
        None => build()?,
    };
    anyhow::ensure!(program.ends_with("muster"), "the program must be named `muster`: scripts call it by that name");
    let (section, figures) = match &args.name {
        Name::Nodes(nodes) => ("nodes", nodes::run(nodes, &program)?),
        Name::Growth => ("growth", growth::run(&program)?),
        Name::Rollout(rollout) => ("rollout", nodes::rollout::run(rollout, &program)?),
        Name::Cli(cli) => ("cli", cli::run(cli, &program)?),
        Name::Exec(exec) => ("exec", hosts::exec(exec, &program)?),
        Name::Hosts(up) => ("hosts", hosts::up(up, &program)?),
        Name::Play(play) => ("play", hosts::configure::play(play, &program)?),
        Name::Configure(job) => ("configure", hosts::configure::run(job, &program)?),
        Name::Backups(backups) => ("backups", hosts::backups::run(backups, &program)?),
        Name::Team(team) => ("team", hosts::team::run(team, &program)?),
        Name::Conditions(conditions) => ("conditions", hosts::conditions::run(conditions, &program)?),
        Name::Sizes(sizes) => ("sizes", nodes::sizes::run(sizes, &program)?),
        Name::Ec2(ec2) => ("ec2", ec2::run(ec2, &program)?),
        Name::Slurm(slurm) => ("slurm", slurm::run(slurm, &program)?),
        Name::Vms(vms) => ("vms", vms::run(vms, &program)?),
        Name::Metal(metal) => ("metal", metal::run(metal, &program)?),
        Name::Gossip(gossip) => ("gossip", gossip::run(gossip, &program)?),
        Name::Tasks(tasks) => ("tasks", tasks::run(tasks, &program)?),
        Name::Sweep(sweep) => ("sweep", tasks::sweep::run(sweep, &program)?),
        Name::State(state) => ("state", state::run(state, &program)?),
        Name::Services(services) => ("services", services::run(services, &program)?),
        Name::Data(data) => ("data", data::run(data, &program)?),
        Name::Web(web) => ("web", web::run(web, &program)?),
        Name::Vpn(vpn) => ("vpn", vpn::run(vpn, &program)?),
        Name::Ca(ca) => ("ca", ca::run(ca, &program)?),
        Name::Banners(_) => return Ok(()),
    };
    let body = format!("{}\n\n{figures}", occasion()?);
    say(&body);
    if !args.no_write {
        let path = workspace::root().join(PAGE);
        let old = fs_err::read_to_string(&path).unwrap_or_else(|_| FIRST_LINES.to_owned());
        fs_err::write(&path, page::replace_section(&old, section, &body))?;
        say(&format!("written: {PAGE}"));
    }
    Ok(())
}

/// Builds the program for release and returns its path.
pub(crate) fn build() -> Result<PathBuf> {
    let arguments =
        ["build", "--locked", "--release", "--package", "muster", "--message-format=json-render-diagnostics"];
    executable(cargo(&arguments), "muster")
}

/// Date, commit and machine of the measurement.
fn occasion() -> Result<String> {
    let kernel = read(command("uname", &["-sr"]))?;
    let memory = fs_err::read_to_string("/proc/meminfo")?;
    let total = memory.lines().find_map(|line| line.strip_prefix("MemTotal:")).context("/proc/meminfo has a total")?;
    let kib: u64 = total.trim().trim_end_matches(" kB").parse().context("/proc/meminfo counts in kB")?;
    let processors = std::thread::available_parallelism()?;
    let description = fs_err::read_to_string("/proc/cpuinfo")?;
    let model = description.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or(std::env::consts::ARCH, |(_, name)| name);
    // They make hashing several times as fast.
    let has_sha = description.split_whitespace().any(|flag| matches!(flag, "sha_ni" | "sha2"));
    let sha = if has_sha { "with" } else { "without" };
    let cgroups = if measure::is_cgroup_v2() { "v2" } else { "v1" };
    Ok(format!(
        "{}, commit {}; {processors} processors ({model}, {sha} SHA instructions), {} MiB of memory, {}, cgroup {cgroups}.",
        stamp::today(),
        stamp::commit()?,
        kib >> 10,
        kernel.trim(),
    ))
}
