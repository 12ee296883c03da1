//! Measures what it costs to observe machines and data: the time of `status`, and the processor time of idle agents.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use muster_testkit::{Sandbox, SshHosts};
use xtask::setup;

use super::{LIMIT, Lab, SETTLING};
use crate::bench::measure::{median, milliseconds};

#[derive(Debug, clap::Args)]
pub(in crate::bench) struct Args {
    /// A release build of version 0.4, which observes neither; without it, `status` is not measured
    #[arg(long, value_name = "PATH")]
    released: Option<PathBuf>,
    /// How often `status` runs; the result is the median
    #[arg(long, default_value_t = 41, value_parser = clap::value_parser!(u8).range(1..))]
    runs: u8,
}

const NODES: u8 = 100;
const HOSTS: u8 = 3;
const IDLE_TIME: Duration = Duration::from_mins(1);
/// The agent's own time and that of the programs that it has waited for, in ticks of 10 ms. See proc(5).
const TICKS: &str = "awk '{ print $14 + $15 + $16 + $17 }' /proc/$(systemctl show -P MainPID muster-agent)/stat";

const IDLE_METHOD: &str = "Method: the agents are those of three used hosts with declared data on a second disk. The figure is the \
    highest of the three in one minute, and includes the programs that they start.\n\nAim: 0.2 %.";
const STATUS_METHOD: &str = "Method: each version has a cluster of sandbox nodes with its own agents. Both clusters run at once, and the \
    commands take turns.\n\nAim: 1.2 times as long.";

pub(in crate::bench) fn run(args: &Args, program: &Path) -> Result<String> {
    setup::ensure()?;
    let program = &fs_err::canonicalize(program)?;
    let [alone, watched] = idle_percentages(program)?;
    let idle = format!(
        "| processor time | |\n|---|--:|\n\
         | an idle agent | {alone:.2} % |\n\
         | the same under a controller | {watched:.2} % |\n\n{IDLE_METHOD}"
    );
    let Some(released) = &args.released else { return Ok(idle) };

    let [today, released] = status_times([program, &fs_err::canonicalize(released)?], args.runs)?;
    Ok(format!(
        "{idle}\n\n| `status` of {NODES} nodes | |\n|---|--:|\n\
         | median of {} runs | {} |\n\
         | the same with version 0.4 | {} |\n\
         | ratio | {:.2} |\n\n{STATUS_METHOD}",
        args.runs,
        milliseconds(today),
        milliseconds(released),
        today.div_duration_f64(released),
    ))
}

fn status_times(programs: [&Path; 2], runs: u8) -> Result<[Duration; 2]> {
    muster_testkit::require_nodes();
    let sandboxes = programs.map(Sandbox::new);
    let file = format!("cluster: bench\ngroups: {{ node: {{ count: {NODES}, health: {{ agent: true }} }} }}\n");
    for sandbox in &sandboxes {
        sandbox.write("cluster.yaml", &file);
        sandbox.start(&["up"]).wait_within(LIMIT).success();
    }
    std::thread::sleep(SETTLING);

    let mut times = [const { Vec::new() }; 2];
    for _ in 0..runs {
        for (sandbox, times) in sandboxes.iter().zip(&mut times) {
            let begun = Instant::now();
            let output = sandbox.command(&["status"]).output()?;
            times.push(begun.elapsed());
            anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        }
    }
    for sandbox in &sandboxes {
        sandbox.muster(&["down", "--yes"]).success();
    }
    Ok(times.map(|times| median(times).unwrap_or_default()))
}

/// Without a controller, and with one.
fn idle_percentages(program: &Path) -> Result<[f64; 2]> {
    let mut lab = Lab::new(SshHosts::used(HOSTS, program), program);
    lab.sandbox = lab.sandbox.with_variable("MUSTER_SUDO_PASSWORD", lab.hosts.password().to_owned());
    let ssh = format!("{{ config: {}, user: admin }}", lab.hosts.config().display());
    let group =
        format!("{{ hosts: ['a[1-{HOSTS}]'], units: {{ nginx: {{}} }}, data: {{ site: {{ paths: /data }} }} }}");
    lab.sandbox.write("cluster.yaml", &format!("cluster: lab\nssh: {ssh}\ngroups: {{ web: {group} }}\n"));
    lab.sandbox.start(&["up", "--yes"]).wait_within(LIMIT).success();

    let alone = busiest_agent(&lab)?;
    let controller = lab.sandbox.start(&["serve", "--listen", "127.0.0.1:0"]);
    let watched = busiest_agent(&lab)?;
    controller.kill();
    Ok([alone, watched])
}

/// In percent of one processor.
fn busiest_agent(lab: &Lab) -> Result<f64> {
    let ticks = || -> Result<Vec<u32>> {
        let of_host = |number| lab.hosts.run(&format!("a{number}"), TICKS).trim().parse().context("the kernel counts");
        (1..=HOSTS).map(of_host).collect()
    };
    std::thread::sleep(SETTLING);
    let before = ticks()?;
    std::thread::sleep(IDLE_TIME);
    let most = ticks()?.into_iter().zip(before).map(|(now, then)| now.saturating_sub(then)).max();
    Ok(f64::from(most.unwrap_or_default()) / IDLE_TIME.as_secs_f64())
}
