//! Measures the state in `PostgreSQL` against that in `SQLite`: the rate of tasks, many clusters, and a takeover.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures_util::future::try_join_all;
use muster_store::contract::fixture::{cluster, node};
use muster_store::{ClusterRecord, LeaseHolder, NodeRecord, Store as _, StoredText};
use muster_store_sql::SqlStore;
use muster_testkit::{PATIENCE, Postgres, Running, Sandbox};
use muster_types::{ClusterName, Phase, Timestamp};
use nix::sys::signal::Signal;
use serde_json::json;

use super::http::Client;
use super::measure::{mebibytes, milliseconds, process_memory};
use super::tasks::{best, no_ops, submit_and_wait};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Number of programs and of no-ops
    #[arg(long, default_value_t = 10_000)]
    tasks: u32,
    /// Number of clusters
    #[arg(long, default_value_t = 100)]
    clusters: u32,
    /// Number of nodes in each
    #[arg(long, default_value_t = 200)]
    nodes: u32,
}

const RUNS: u32 = 3;
/// With it, a record is about as large as that of a node without a recipe.
const DOCUMENT_BYTES: usize = 400;
/// Long enough for a pass of every reconciler.
const SETTLING: Duration = Duration::from_secs(20);
const METHOD: &str = "Method: PostgreSQL runs on this machine with its default settings, and is reached by TCP without TLS. Tasks are \
    measured as in [tasks](#tasks). The clusters are records without machines, whose provider cannot be opened, so the memory is that \
    of a controller that follows and lists them but asks no agent. The takeover lasts from the kill of the active controller until the \
    other one serves.\n\nAims: 60 % of SQLite's rate of no-ops, `ls` in 1 s, a controller below 1 GB, a takeover within 10 s.\n\nLimits of the next \
    factor of ten: `ls` reads and parses every node's record; one controller has at most 1,000 clusters, and asks all their agents every \
    15 s; one thread and one lock serve the whole queue.";

pub(super) fn run(args: &Args, program: &Path) -> Result<String> {
    let postgres = Postgres::start();
    let (own, shared) = (Sandbox::new(program), postgres.configure(Sandbox::new(program)));
    let mut text = format!(
        "Medians of {RUNS} runs; {} clusters of {} nodes.\n\n| | programs | no-ops | one at a time | `ls` | controller |\n|---|--:|--:|--:|--:|--:|\n",
        args.clusters, args.nodes
    );
    let takeover = takeover([&shared, &postgres.configure(Sandbox::new(program))])?;
    let file = SqlStore::open(&own.state().join("muster.db"))?;
    let server = SqlStore::on_server(&postgres.open(), Arc::new(Timestamp::now))?;
    for (name, sandbox, store) in [("SQLite", &own, file), ("PostgreSQL", &shared, server)] {
        writeln!(text, "| {name} | {} | {} |", tasks(args, sandbox)?, clusters(args, sandbox, &store)?)?;
        // The sandbox would try to remove the machines of the records.
        drop(store);
        fs_err::remove_dir_all(sandbox.state())?;
    }
    write!(text, "\nA takeover takes {}.\n\n{METHOD}", milliseconds(takeover))?;
    Ok(text)
}

fn serve(sandbox: &Sandbox, until: &str) -> Result<Running> {
    let mut running = sandbox.start(&["serve", "--jsonl", "--listen", "127.0.0.1:0"]);
    running.wait_line(PATIENCE, |line| line.contains(until)).with_context(|| running.stderr())?;
    Ok(running)
}

fn end(running: Running) {
    running.signal(Signal::SIGTERM);
    running.wait_within(Duration::from_hours(1));
}

fn takeover(sandboxes: [&Sandbox; 2]) -> Result<Duration> {
    let (mut active, mut turn) = (Some(serve(sandboxes[0], "\"serving\"")?), 0);
    let time = best(RUNS, || {
        turn += 1;
        let mut standby = serve(sandboxes[turn % 2], "\"waiting\"")?;
        let start = Instant::now();
        active.take().context("one is active")?.kill();
        standby.wait_line(PATIENCE, |line| line.contains("\"serving\"")).context("the standby has ended")?;
        active = Some(standby);
        Ok(start.elapsed())
    });
    end(active.context("one is active")?);
    time
}

fn tasks(args: &Args, sandbox: &Sandbox) -> Result<String> {
    let (serving, socket) = (serve(sandbox, "\"serving\"")?, sandbox.runtime().join("controller.sock"));
    let (worker, mut client) = (sandbox.start(&["worker", "--cpus", "2"]), Client::connect(&socket)?);
    let array = json!({ "command": ["/bin/true"], "items": { "first": 1, "last": args.tasks } });
    let programs = best(RUNS, || submit_and_wait(&mut client, &array))?;
    let one = best(100, || submit_and_wait(&mut client, &json!({ "command": ["/bin/true"] })))?;
    end(worker);
    let noops = best(RUNS, || no_ops(&socket, args.tasks))?;
    end(serving);
    let rate = |took: Duration| format!("{:.0}/s", f64::from(args.tasks) / took.as_secs_f64());
    Ok(format!("{} | {} | {}", rate(programs), rate(noops), milliseconds(one)))
}

fn clusters(args: &Args, sandbox: &Sandbox, store: &SqlStore) -> Result<String> {
    tokio::runtime::Builder::new_current_thread().build()?.block_on(fill(args, store))?;
    let ls = best(RUNS, || Ok(sandbox.muster(&["ls"]).success().elapsed))?;
    let serving = serve(sandbox, "\"serving\"")?;
    std::thread::sleep(SETTLING);
    Client::connect(&sandbox.runtime().join("controller.sock"))?.get("/api/v1/clusters")?;
    let memory = process_memory(serving.pid())?.resident;
    end(serving);
    Ok(format!("{} | {}", milliseconds(ls), mebibytes(memory)))
}

async fn fill(args: &Args, store: &SqlStore) -> Result<()> {
    let holder =
        LeaseHolder { host: String::new(), boot_id: String::new(), pid: 0, start_ticks: 0, command: String::new() };
    for number in 0..args.clusters {
        let name = ClusterName::new(format!("cluster{number}"))?;
        let lease = store.acquire(&name, &holder, 600_000).await?;
        store.put_cluster(&ClusterRecord { name: name.clone(), ..cluster() }, lease.generation).await?;
        let document = Some(StoredText::new("x".repeat(DOCUMENT_BYTES)));
        let record = |index| NodeRecord {
            cluster: name.clone(),
            phase: Phase::Ready,
            addresses: Vec::new(),
            document: document.clone(),
            ..node(index)
        };
        let records: Vec<NodeRecord> = (1..=args.nodes).map(record).collect();
        try_join_all(records.iter().map(|record| store.put_node(record, lease.generation))).await?;
        store.release(&lease).await?;
    }
    Ok(())
}
