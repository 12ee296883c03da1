//! Measures failover, restart and drain of one service on three sandbox nodes, with our agents and with Corosync and Pacemaker.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use muster_testkit::services::{NodeProcesses, Storage, Write, clock};
use muster_testkit::{Sandbox, wait_for};
use nix::sys::signal::Signal;
use xtask::out::say;

use super::measure::{median, milliseconds};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// How often each time is measured
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    runs: u32,
    /// Also count needless failovers during this many minutes with eight busy loops, for all contenders at once
    #[arg(long, default_value_t = 0, value_name = "MINUTES")]
    busy: u64,
    /// Measure only these; default: all
    #[arg(long, value_enum)]
    only: Vec<Contender>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Contender {
    Muster,
    Pacemaker,
    PacemakerTuned,
}

const NODES: [&str; 3] = ["n-1", "n-2", "n-3"];
const LIMIT: Duration = Duration::from_mins(15);
/// A voter that has restarted grants no new lease for seven seconds.
const REST: Duration = Duration::from_secs(8);

const METHOD: &str = "Method: three sandbox nodes, and a service that writes the time to a shared file every 5 ms. Each time ends \
    with the first write of the next instance, and is the median with the maximum. *node failure* kills all processes of the \
    service's node, *crash* the service. *drain* begins with the command (`muster node drain`, or `crm_standby` on the node). \
    Pacemaker runs without fencing, so it may run the service twice; by default it monitors every 10 s, *tuned* every second, \
    with a token timeout of 500 ms.\n\nAims: node failure 3 s, crash 0.1 s, drain 0.2 s, no needless failover.";

/// Runs the service for Pacemaker.
const RESOURCE_AGENT: &str = r#"#!/bin/sh
runs() { grep -qs writer "/proc/$(cat /run/writer.pid 2>/dev/null || echo 0)/cmdline"; }
case $1 in
  start) runs || { setsid /shared/writer >/dev/null 2>&1 & echo $! >/run/writer.pid; until runs; do :; done; };;
  stop) runs && kill -9 "$(cat /run/writer.pid)"; rm -f /run/writer.pid;;
  monitor) runs || exit 7;;
  meta-data) echo '<resource-agent name="writer"><version>1.0</version><parameters/><actions/></resource-agent>';;
  *) exit 3;;
esac
"#;

/// The packages have started a cluster of one node.
const START_PACEMAKER: &str = "systemctl kill --signal=KILL pacemaker corosync; systemctl stop pacemaker corosync
    rm -f /var/lib/pacemaker/cib/* && install -D /shared/agent /usr/lib/ocf/resource.d/bench/writer &&
    cp /shared/corosync.conf /etc/corosync/ && sync && systemctl start corosync pacemaker";

struct Cluster {
    contender: Contender,
    sandbox: Sandbox,
    storage: Storage,
}

pub(super) fn run(args: &Args, program: &Path) -> Result<String> {
    muster_testkit::require_nodes();
    let mut table = "| | node failure | crash | drain | needless failovers |\n|---|---|---|---|---|\n".to_owned();
    let all = [
        (Contender::Muster, "muster"),
        (Contender::Pacemaker, "Pacemaker"),
        (Contender::PacemakerTuned, "Pacemaker, tuned"),
    ];
    let (mut rows, mut clusters) = (Vec::new(), Vec::new());
    for (contender, name) in all.into_iter().filter(|(it, _)| args.only.is_empty() || args.only.contains(it)) {
        say(&format!("{name}: creating the cluster"));
        let mut cluster = Cluster::new(contender, program);
        let [drain, crash, failure] = [Cluster::drain, Cluster::crash, Cluster::fail_node].map(|measure| {
            let times: Vec<Duration> = (0..args.runs).map(|_| measure(&mut cluster)).collect();
            say(&format!("{name}: {times:.2?}"));
            let [most, middle] =
                [times.iter().max().copied(), median(times)].map(|time| milliseconds(time.unwrap_or_default()));
            format!("{middle} ({most})")
        });
        rows.push(format!("| {name} | {failure} | {crash} | {drain} |"));
        clusters.extend((args.busy > 0).then_some(cluster));
    }
    let restarts = restarts_while_busy(&mut clusters, Duration::from_mins(args.busy));
    for (at, row) in rows.iter().enumerate() {
        let needless = restarts.get(at).map(|count| format!("{count} in {} min", args.busy));
        writeln!(table, "{row} {} |", needless.as_deref().unwrap_or("not measured"))?;
    }
    Ok(format!("{table}\n{METHOD}"))
}

impl Cluster {
    fn new(contender: Contender, program: &Path) -> Self {
        let sandbox = Sandbox::new(program).with_images();
        let cluster = Self { contender, storage: Storage::new(&sandbox), sandbox };
        let rest = match contender {
            Contender::Muster => "services: { writer: { command: [/shared/writer], restarts: 100 } }",
            _ => "    image: debian-12\n    cloud_init: { packages: [corosync, pacemaker, pacemaker-cli-utils] }",
        };
        let file = format!(
            "cluster: ha\ngroups:\n  n:\n    count: 3\n    mounts: {{ /shared: {{ from: ./shared, write: true }} }}\n{rest}\n"
        );
        cluster.sandbox.write("cluster.yaml", &file);
        cluster.sandbox.start(&["up"]).wait_within(LIMIT).success();
        if contender != Contender::Muster {
            cluster.set_up_pacemaker();
        }
        cluster
    }

    fn set_up_pacemaker(&self) {
        let is_tuned = self.contender == Contender::PacemakerTuned;
        let token = if is_tuned { "token: 500\ntoken_coefficient: 0\n" } else { "" };
        let nodes = NODES.map(|node| {
            let address = self.shell(node, "hostname -I | cut -d ' ' -f 1");
            format!("node {{\nname: {node}\nnodeid: {}\nring0_addr: {}\n}}\n", &node[2..], address.trim())
        });
        let settings = format!(
            "totem {{\nversion: 2\ncluster_name: ha\n{token}}}\nquorum {{\nprovider: corosync_votequorum\n}}\nnodelist {{\n{}}}\n",
            nodes.concat()
        );
        self.sandbox.write("shared/corosync.conf", &settings);
        self.sandbox.write("shared/agent", RESOURCE_AGENT);
        self.shell("*", START_PACEMAKER);
        self.wait_for_pacemaker();
        let interval = if is_tuned { "1s" } else { "10s" };
        let resource = format!(
            "<primitive id='writer' class='ocf' provider='bench' type='writer'><operations>\
             <op id='monitor' name='monitor' interval='{interval}'/></operations></primitive>"
        );
        let options =
            "crm_attribute -n stonith-enabled -v false && crm_attribute -t rsc_defaults -n resource-stickiness -v 1";
        self.shell(NODES[0], &format!("{options} && cibadmin -C -o resources -X \"{resource}\""));
    }

    fn wait_for_pacemaker(&self) {
        let script = "crm_mon -1 | grep 'Online: . n-1 n-2 n-3 ' && crm_mon -1 | grep 'with quorum'";
        let is_ready = || self.sandbox.muster(&["exec", "*", "--", "sh", "-c", script]).code == 0;
        wait_for("Pacemaker on all nodes", Duration::from_mins(3), || is_ready().then_some(()));
    }

    fn shell(&self, nodes: &str, script: &str) -> String {
        self.sandbox.muster(&["exec", nodes, "--", "sh", "-c", script]).success().stdout
    }

    /// The current instance, after the cluster has come to rest.
    fn instance(&mut self) -> Write {
        self.storage.current();
        std::thread::sleep(REST);
        self.storage.current()
    }

    fn drain(&mut self) -> Duration {
        let old = self.instance();
        let mut begun = clock();
        if self.contender == Contender::Muster {
            self.sandbox.muster(&["node", "drain", &old.node]).success();
        } else {
            let nanoseconds = self.shell(&old.node, "date +%s%N; crm_standby -v on").trim().parse();
            begun = nanoseconds.map_or(begun, Duration::from_nanos);
        }
        let took = self.storage.successor(&old).at.saturating_sub(begun);
        if self.contender == Contender::Muster {
            self.sandbox.muster(&["node", "resume", &old.node]).success();
        } else {
            self.shell(&old.node, "crm_standby -v off");
        }
        took
    }

    /// On another node each time, since repeated crashes are restarted with a delay.
    fn crash(&mut self) -> Duration {
        self.drain();
        let old = self.instance();
        let begun = NodeProcesses::of(&self.sandbox, &old.node).signal(Signal::SIGKILL, |pid, _| pid == old.pid);
        self.storage.successor(&old).at.saturating_sub(begun)
    }

    fn fail_node(&mut self) -> Duration {
        let old = self.instance();
        let begun = NodeProcesses::of(&self.sandbox, &old.node).signal(Signal::SIGKILL, |_, _| true);
        let took = self.storage.successor(&old).at.saturating_sub(begun);
        self.sandbox.muster(&["node", "start", &old.node]).success();
        if self.contender != Contender::Muster {
            self.wait_for_pacemaker();
        }
        took
    }
}

/// For each cluster, how often its service was started again while eight threads occupied the processors.
fn restarts_while_busy(clusters: &mut [Cluster], time: Duration) -> Vec<usize> {
    let first_write = |cluster: &mut Cluster| {
        cluster.instance();
        cluster.storage.writes.len() - 1
    };
    let (firsts, is_over): (Vec<usize>, _) = (clusters.iter_mut().map(first_write).collect(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        std::thread::sleep(time);
        is_over.store(true, Ordering::Relaxed);
    });
    let count = |(cluster, first): (&mut Cluster, usize)| {
        cluster.storage.current();
        let instances = cluster.storage.writes[first..].iter().map(|write| (write.fence, &write.node, write.pid));
        instances.collect::<std::collections::BTreeSet<_>>().len() - 1
    };
    clusters.iter_mut().zip(firsts).map(count).collect()
}
