//! Measures existing hosts: a command on all of them, compared with other parallel shells, and the time of `up`.

pub(super) mod backups;
mod cfengine;
pub(super) mod conditions;
pub(super) mod configure;
pub(super) mod team;

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use muster_testkit::{Inside, Output, Running, Sandbox, SshHosts};
use xtask::out::say;
use xtask::setup;

use super::measure::{median, milliseconds};

const LIMIT: Duration = Duration::from_mins(10);
/// After `up`, the agents still spread the joins. On one machine they would take the processors from what is measured.
const SETTLING: Duration = Duration::from_secs(10);
/// A slower command is not repeated.
const REPEATED_MAX: Duration = Duration::from_secs(10);

/// Each prints the name of the kernel once for each of `$N` hosts.
const PEERS: [(&str, &str); 4] = [
    ("pssh", r#"parallel-ssh -p 64 -t 0 -x "-F $CONFIG" -h hosts -i uname"#),
    ("pdsh", r#"PDSH_SSH_ARGS="-F $CONFIG" pdsh -R ssh -f 64 -t 60 -w ^hosts uname"#),
    ("clush", r#"clush -n -f 64 -t 60 -o "-F $CONFIG" --hostfile hosts uname"#),
    ("Ansible", r#"LC_ALL=C.UTF-8 ANSIBLE_SSH_ARGS="-F $CONFIG" ansible all -i hosts -f 64 -T 60 -m raw -a uname"#),
];
const WITHOUT_AGENTS: &str = r#""$MUSTER" exec --ssh-config "$CONFIG" --hosts "a[1-$N]" -- uname"#;
const WITH_AGENTS: &str = r#""$MUSTER" exec @all-hosts -- uname"#;

const EXEC_METHOD: &str = "Method: `uname` on hosts with a real sshd, which all share this machine's processors. All tools use the \
    same settings of ssh, a new connection for each host, and 64 hosts in parallel; Ansible uses its module `raw`. Medians. \
    The tools take turns; agents are measured 10 s after `up`.\n\n\
    Aims: without agents as fast as the fastest other tool, with agents ten times as fast.";
const UP_METHOD: &str = "Method: hosts with a real sshd, which all share this machine's processors. Except in the second row, \
    they have the program already. A host is added 10 s after the previous `up`.\n\n\
    Aims: 20 hosts in 5 s plus the transfer; the same time for adding a host to 1 and to 100.";

#[derive(Debug, clap::Args)]
pub(super) struct ExecArgs {
    /// Numbers of hosts
    #[arg(long, value_delimiter = ',', default_value = "20,200", value_parser = clap::value_parser!(u8).range(2..=240))]
    hosts: Vec<u8>,
    /// Runs of each tool
    #[arg(long, default_value_t = 7)]
    runs: u8,
}

#[derive(Debug, clap::Args)]
pub(super) struct UpArgs {
    /// Hosts of a new cluster
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u8).range(1..=240))]
    new: u8,
    /// Hosts of the cluster to which one is added
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u8).range(2..=240))]
    existing: u8,
}

struct Lab {
    sandbox: Sandbox,
    _inside: Inside,
    hosts: SshHosts,
}

impl Lab {
    fn new(hosts: SshHosts, program: &Path) -> Self {
        Self { _inside: hosts.enter(), sandbox: Sandbox::new(program), hosts }
    }

    fn up(&self, count: u8) -> Duration {
        let config = self.hosts.config().display().to_string();
        let groups = format!("{{ all-hosts: {{ hosts: ['a[1-{count}]'] }} }}");
        self.sandbox.write("cluster.yaml", &format!("cluster: lab\nssh: {{ config: {config} }}\ngroups: {groups}\n"));
        let took = self.sandbox.start(&["up"]).wait_within(LIMIT).success().elapsed;
        say(&format!("up to {count} hosts: {}", milliseconds(took)));
        took
    }

    /// The median time of each command. They take turns, so that other load on the machine affects all.
    fn times(&self, lines: &[&str], count: u8, runs: u8) -> Result<Vec<Duration>> {
        self.sandbox.write("hosts", &(1..=count).map(|number| format!("a{number}")).collect::<Vec<_>>().join("\n"));
        let mut all = vec![Vec::new(); lines.len()];
        for _ in 0..runs {
            for (line, times) in lines.iter().zip(&mut all) {
                if times.iter().all(|time| *time < REPEATED_MAX) {
                    times.push(self.time(line, count)?);
                }
            }
        }
        all.into_iter().map(|times| median(times).context("there was no run")).collect()
    }

    fn shell(&self, line: &str, count: u8) -> Output {
        let like = self.sandbox.command::<&str>(&[]);
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(self.sandbox.work()).env_clear();
        shell.envs(like.get_envs().filter_map(|(name, value)| Some((name, value?))));
        shell.env("MUSTER", self.sandbox.program()).env("CONFIG", self.hosts.config()).env("N", count.to_string());
        Running::start(shell).wait_within(LIMIT)
    }

    fn time(&self, line: &str, count: u8) -> Result<Duration> {
        let output = self.shell(line, count);
        ensure!(output.stdout.matches("Linux").count() == usize::from(count), "not all hosts have answered: {output}");
        say(&format!("{count} hosts, {}: {line}", milliseconds(output.elapsed)));
        Ok(output.elapsed)
    }
}

pub(super) fn exec(args: &ExecArgs, program: &Path) -> Result<String> {
    setup::ensure()?;
    if !["parallel-ssh", "pdsh", "clush", "ansible"].into_iter().all(setup::is_there) {
        setup::install(&["pssh", "pdsh", "clustershell", "ansible-core"])?;
    }
    let program = &fs_err::canonicalize(program)?;
    let names = PEERS.map(|(name, _)| name).join(" | ");
    let mut text = format!("| hosts | {names} | muster without agents | muster with agents |\n|{}\n", "--:|".repeat(7));
    for &count in &args.hosts {
        let lab = Lab::new(SshHosts::with_program(count, program), program);
        let lines: Vec<&str> = PEERS.iter().map(|(_, line)| *line).chain([WITHOUT_AGENTS]).collect();
        let mut peers = lab.times(&lines, count, args.runs)?;
        let without = peers.pop().context("it is the last")?;
        let fastest = *peers.iter().min().context("there are peers")?;
        let compared = |time| format!("{} ({:.2}× as fast)", milliseconds(time), fastest.div_duration_f64(time));
        let without = compared(without);
        lab.up(count);
        std::thread::sleep(SETTLING);
        let with = compared(lab.times(&[WITH_AGENTS], count, args.runs)?[0]);
        let peers: Vec<String> = peers.into_iter().map(milliseconds).collect();
        writeln!(text, "| {count} | {} | {without} | {with} |", peers.join(" | "))?;
    }
    Ok(format!("{text}\n{EXEC_METHOD}"))
}

pub(super) fn up(&UpArgs { new, existing }: &UpArgs, program: &Path) -> Result<String> {
    setup::ensure()?;
    let program = &fs_err::canonicalize(program)?;
    let mut text = String::from("| `up` | time |\n|---|--:|\n");
    let mut row = |name: String, time| writeln!(text, "| {name} | {} |", milliseconds(time));
    row(format!("{new} hosts"), Lab::new(SshHosts::with_program(new, program), program).up(new))?;
    row(format!("{new} hosts, with the transfer"), Lab::new(SshHosts::new(new, 0), program).up(new))?;
    let lab = Lab::new(SshHosts::with_program(existing + 1, program), program);
    for before in [1, existing] {
        lab.up(before);
        std::thread::sleep(SETTLING);
        row(format!("adding a host to {before}"), lab.up(before + 1))?;
    }
    Ok(format!("{text}\n{UP_METHOD}"))
}
