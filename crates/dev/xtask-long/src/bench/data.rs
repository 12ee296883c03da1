//! Measures copies between two S3 servers against rclone, and copies to nodes over slow links against rsync.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use muster_testkit::storage::{self, ACCESS_KEY, SECRET_KEY, StorageServer, content};
use muster_testkit::{Sandbox, guide};
use xtask::out::say;
use xtask::setup;

use super::measure::median;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// How often each copy between servers is measured
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    runs: u32,
    /// The number of nodes; 0 leaves them out
    #[arg(long, default_value_t = 20)]
    nodes: u32,
}

const LIMIT: Duration = Duration::from_mins(30);
const METHOD: &str = "Method: two servers of MinIO on this machine, with their data in memory; both programs verify checksums; rclone runs \
    with its defaults, and tuned with `--transfers 32 --s3-chunk-size 16M` (larger chunks and more streams gain nothing); medians of alternating runs. Nodes are sandbox nodes whose links are limited in both directions \
    (`tc tbf`); rsync reaches one after the other through `muster exec`.\n\nAims: 1.3 times the rate of tuned \
    rclone, twice its rate for small files, 4 times as fast as rsync.";

/// Limits both ends of each node's link. The supervisor's network is the switch.
const LIMIT_LINKS: &str = r#"rate='root tbf rate 100mbit burst 128k latency 100ms'
muster exec '*' -- sh -c "tc qdisc add dev eth0 $rate"
switch=$(pgrep -f -- "shepherd.*$XDG_STATE_HOME" | head -n 1)
for link in $(nsenter -t "$switch" -n ip -o link show type veth | sed -E 's/^[0-9]+: ([^@:]+).*/\1/'); do
  nsenter -t "$switch" -n tc qdisc add dev "$link" $rate
done"#;

/// The time and the CPU time of a command line, in milliseconds.
fn measure(sandbox: &Sandbox, line: &str) -> Result<(u64, u64)> {
    let output =
        guide::shell(sandbox, &format!("TIMEFORMAT='%3R %3U %3S'; time {{ {line}; }}")).wait_within(LIMIT).success();
    let times = output.stderr.lines().last().unwrap_or_default().replace('.', "");
    let times: Vec<u64> = times.split(' ').map(str::parse).collect::<Result<_, _>>()?;
    Ok((times[0], times[1] + times[2]))
}

fn seconds(ms: u64) -> String {
    format!("{:.2} s", Duration::from_millis(ms).as_secs_f64())
}

fn row(what: &str, ours: u64, peer: &str, theirs: u64) -> String {
    let ratio = Duration::from_millis(theirs).div_duration_f64(Duration::from_millis(ours));
    let row = format!("| {what} | {} | {peer} {} | {ratio:.2} |\n", seconds(ours), seconds(theirs));
    say(row.trim_end());
    row
}

pub(super) fn run(args: &Args, program: &Path) -> Result<String> {
    setup::ensure()?;
    let mut table =
        format!("| | muster | peer | peer / muster |\n|---|---|---|---|\n{}", between_servers(args, program)?);
    if args.nodes > 0 {
        table.push_str(&to_nodes(args.nodes, program)?);
    }
    Ok(format!("{table}\n{METHOD}"))
}

fn between_servers(args: &Args, program: &Path) -> Result<String> {
    let (sandbox, rclone) = (storage::with_keys(Sandbox::new(program)), storage::program("rclone"));
    let start = || StorageServer::minio(&format!("127.0.0.1:{}", muster_testkit::free_port()), Path::new("/dev/shm"));
    let (from, to) = (start(), start());
    let remote = |name: &str, server: &StorageServer| {
        let keys = format!("access_key_id = {ACCESS_KEY}\nsecret_access_key = {SECRET_KEY}");
        format!("[{name}]\ntype = s3\nprovider = Minio\nendpoint = http://{}\n{keys}\n", server.address)
    };
    sandbox.write("rclone.conf", &(remote("from", &from) + &remote("to", &to)));
    let rclone = format!("{} --config rclone.conf", rclone.display());
    fs_err::write(sandbox.write("large/file", ""), content(0, 1 << 30))?;
    for number in 0..2000 {
        fs_err::write(sandbox.write(&format!("small/{number}"), ""), content(number, 64 << 10))?;
    }
    let version = guide::shell(&sandbox, &format!("{rclone} version")).wait().success().stdout;
    let (peer, mut rows) = (version.lines().next().unwrap_or_default().replace("-DEV", ""), String::new());
    for (name, what) in [("large", "1 GiB from S3 to S3"), ("small", "2,000 files of 64 KiB")] {
        measure(&sandbox, &format!("{rclone} copy {name} from:{name} && {rclone} mkdir to:{name} && rm -r {name}"))?;
        let ours = format!("muster copy {} {}", from.s3_url(name), to.s3_url(name));
        let theirs = format!("{rclone} copy from:{name} to:{name}");
        let (lines, mut results) =
            ([ours, format!("{theirs} --transfers 32 --s3-chunk-size 16M"), theirs], [const { Vec::new() }; 3]);
        for _ in 0..args.runs {
            for (line, results) in lines.iter().zip(&mut results) {
                results.push(measure(&sandbox, line)?);
                measure(
                    &sandbox,
                    &format!(
                        "{rclone} check --size-only from:{name} to:{name} && {rclone} delete --checkers 32 to:{name}"
                    ),
                )?;
            }
        }
        let [time, cpu] = [|it: &(u64, u64)| it.0, |it: &(u64, u64)| it.1]
            .map(|pick| results.each_ref().map(|all| median(all.iter().map(pick).collect()).unwrap_or(0)));
        for (what, figures) in [(what, time), ("CPU time of the client", cpu)] {
            rows += &row(what, figures[0], &format!("{peer}, tuned:"), figures[1]);
            rows += &row(what, figures[0], &format!("{peer}, defaults:"), figures[2]);
        }
    }
    Ok(rows)
}

fn to_nodes(count: u32, program: &Path) -> Result<String> {
    muster_testkit::require_nodes();
    if !setup::is_there("rsync") {
        setup::install(&["rsync"])?;
    }
    let sandbox = Sandbox::new(program);
    sandbox.write("cluster.yaml", &format!("cluster: data\ngroups: {{ n: {{ count: {count} }} }}\n"));
    sandbox.write("remote.sh", "node=$1; shift; exec muster exec \"$node\" -- \"$@\"");
    fs_err::write(sandbox.work().join("file"), content(0, 100 << 20))?;
    measure(&sandbox, &format!("muster up\n{LIMIT_LINKS}"))?;
    let (ours, _) = measure(&sandbox, "muster copy file '*:/srv/ours'")?;
    let (theirs, _) =
        measure(&sandbox, &format!("for n in $(seq {count}); do rsync -e 'sh remote.sh' file n-$n:/srv/theirs; done"))?;
    measure(&sandbox, "muster exec '*' -- cmp /srv/ours /srv/theirs")?;
    Ok(row(&format!("100 MiB to {count} nodes at 100 Mbit/s"), ours, "rsync:", theirs))
}
