//! Measures a backup and a restore of many files, compared with plain restic on the same host.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use muster_testkit::{Imitation, SshHosts};
use xtask::setup;

use super::{LIMIT, Lab};
use crate::bench::measure::{mebibytes, milliseconds};

#[derive(Debug, clap::Args)]
pub(in crate::bench) struct Args {
    /// Thousands of files
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=200))]
    thousands: u16,
}

const RESTIC: &str = "RESTIC_PASSWORD=password restic --quiet --repo /data/plain";
const PEAK: &str = "awk '/^VmHWM/ { print $2 }' /proc/$(systemctl show -P MainPID muster-agent)/status";

const METHOD: &str = "Method: one used host with Debian's restic, and files of 4 KiB with random content on its second disk, which also has \
    both repositories. Each command runs once. Muster's times are those of `data backups run` and `up --restore` on the owner's machine. Plain \
    restic restores into an empty folder, and `sync` follows, as in Muster.\n\nAims: 1.1 times as long; no growth of the agent.";

pub(in crate::bench) fn run(args: &Args, program: &Path) -> Result<String> {
    setup::ensure()?;
    let program = &fs_err::canonicalize(program)?;
    let lab = Lab::new(SshHosts::imitating(Imitation::Ubuntu2404, 1, &["acl,rclone,restic"], program), program);
    let host = lab.hosts.host("a1");
    host.replace_disk("12G");
    let ssh = format!("{{ config: {}, user: admin }}", lab.hosts.config().display());
    let file = format!(
        "cluster: lab\nssh: {ssh}\nsecrets: {{ vault: 'command:echo a-long-password' }}\n\
         backup: {{ to: /data/backups, password: vault }}\n\
         groups: {{ files: {{ hosts: [a1], data: {{ homes: {{ paths: /data/homes }} }} }} }}\n"
    );
    lab.sandbox.write("cluster.yaml", &file);
    let on_host = |script: &str| {
        let begun = Instant::now();
        host.console(script).success();
        begun.elapsed()
    };
    let muster =
        |line: &str| lab.sandbox.start(&line.split(' ').collect::<Vec<_>>()).wait_within(LIMIT).success().elapsed;
    let peak = || host.console(PEAK).success().stdout.trim().parse::<u64>().context("the agent has a size");

    let folder = "mkdir -p /data/homes/$n && cd /data/homes/$n && head -c 4096000 /dev/urandom | split -b 4096 -a 3";
    on_host(&format!("for n in $(seq {}); do {folder}; done", args.thousands));
    on_host(&format!("{RESTIC} init; sync"));
    muster("up --yes");
    let before = peak()?;

    let backup = format!("{RESTIC} backup /data/homes");
    let row = |name: &str, plain: Duration, own: Duration| {
        format!("| {name} | {} | {} | {:.2} |\n", milliseconds(plain), milliseconds(own), own.div_duration_f64(plain))
    };
    let rows = [
        row("first backup", on_host(&backup), muster("data backups run")),
        row("backup without changes", on_host(&backup), muster("data backups run")),
        row(
            "restore",
            on_host(&format!("{RESTIC} restore latest --target /data/out; sync")),
            muster("up --yes --restore *"),
        ),
    ];
    let [before, after] = [before, peak()?].map(|kibibytes| mebibytes(kibibytes << 10));
    muster("down --yes");
    Ok(format!(
        "| {},000 files | restic | muster | ratio |\n|---|--:|--:|--:|\n{}\n\
         The agent's peak memory is {before} before, and {after} afterwards.\n\n{METHOD}",
        args.thousands,
        rows.concat()
    ))
}
