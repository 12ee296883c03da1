//! Samples the CPU time, memory and processes of nodes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_api::{ExecRequest, Frame, FrameKind};
use muster_app::error::Failure;
use muster_cluster::agents::Agents;
use muster_cluster::open::{EngineOptions, Opened};
use muster_stdx::{OnError, Supervisor, chain};
use muster_store::NodeRecord;
use muster_types::NodeName;
use tokio::sync::watch;

/// The unit of CPU times in /proc on all machines: 10 ms.
const TICKS_A_SECOND: f64 = 100.0;

/// For nodes without `getconf`. Kernels for ARM also use 16 and 64 KiB.
const PAGE_BYTES: u64 = 4096;

/// How long to wait for two samples of each node.
const FIRST_TIMEOUT: Duration = Duration::from_secs(5);

/// Limit for one sample; more would mean about a hundred thousand processes.
const SAMPLE_BYTES_MAX: usize = 64 << 20;

const END: &[u8] = b"\n--\n";

/// A sample of a node's processes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct UsageSample {
    pub at: Instant,
    pub ticks: u64,
    pub memory: u64,
    pub processes: usize,
}

/// The last two samples of a node, or why there are none.
#[derive(Debug, Clone)]
pub enum Usage {
    Samples(UsageSample, Option<UsageSample>),
    Silent(String),
}

pub type LatestSamples = Arc<watch::Sender<BTreeMap<NodeName, Usage>>>;

/// Samples the nodes until the token of the supervisor is cancelled.
pub fn start(opened: &Opened, nodes: &[NodeRecord], every: Duration) -> Result<(LatestSamples, Supervisor), Failure> {
    let (samples, supervisor) = (LatestSamples::default(), Supervisor::new());
    let agents = Arc::new(Agents::new(opened)?);
    for node in nodes {
        let (node, agents, samples) = (node.clone(), Arc::clone(&agents), Arc::clone(&samples));
        supervisor.spawn("top", OnError::Log, async move { keep_sampling(&agents, &node, every, &samples).await });
    }
    Ok((samples, supervisor))
}

/// The same as `current`, after waiting for two samples of each node.
pub async fn when_sampled(
    opened: &Opened,
    samples: &LatestSamples,
    nodes: &[NodeRecord],
) -> Result<Vec<NodeRecord>, Failure> {
    let is_known = |seen: &Usage| !matches!(seen, Usage::Samples(_, None));
    let mut changes = samples.subscribe();
    let all = changes.wait_for(|samples| samples.values().filter(|seen| is_known(seen)).count() == nodes.len());
    // Nodes without samples are reported as such.
    let sampled = async { drop(tokio::time::timeout(FIRST_TIMEOUT, all).await) };
    tokio::join!(current(opened, nodes), sampled).0
}

/// Those of the nodes that still exist, with their current phases and the last results of their health checks.
pub async fn current(opened: &Opened, nodes: &[NodeRecord]) -> Result<Vec<NodeRecord>, Failure> {
    let engine = opened.engine("top", EngineOptions::default())?.engine;
    let mut known: BTreeMap<_, _> = opened.nodes().await?.into_iter().map(|node| (node.name.clone(), node)).collect();
    let status = match engine.status(&opened.name).await {
        Ok(status) => status.nodes,
        Err(error) => {
            for node in known.values_mut() {
                node.reason = format!("its phase may be outdated: {}", chain(&error));
            }
            Vec::new()
        }
    };
    for status in status {
        let is_same = |node: &&mut NodeRecord| node.machine.as_ref().is_some_and(|id| id.as_str() == status.id);
        if let Some(node) = known.get_mut(&status.name).filter(is_same) {
            (node.phase, node.reason) = (status.phase, status.reason);
        }
    }
    Ok(nodes.iter().filter_map(|node| known.remove(&node.name)).collect())
}

fn record(samples: &LatestSamples, node: &NodeName, seen: Usage) {
    samples.send_modify(|samples| drop(samples.insert(node.clone(), seen)));
}

/// Keeps sampling a node, even after it stopped answering, because it may recover.
async fn keep_sampling(
    agents: &Agents,
    node: &NodeRecord,
    every: Duration,
    samples: &LatestSamples,
) -> Result<(), Infallible> {
    loop {
        let Err(reason) = sample_node(agents, node, every, samples).await;
        record(samples, &node.name, Usage::Silent(reason));
        tokio::time::sleep(every).await;
    }
}

/// Runs a command on the node that prints its processes repeatedly; returns why it ended.
async fn sample_node(
    agents: &Agents,
    node: &NodeRecord,
    every: Duration,
    samples: &LatestSamples,
) -> Result<Infallible, String> {
    let script = format!(
        "page=$(getconf PAGESIZE 2>/dev/null); while :; do echo $page; cat /proc/[0-9]*/stat 2>/dev/null; echo; echo --; \
         sleep {}; done",
        every.as_secs_f32()
    );
    let request = ExecRequest {
        command: ["sh", "-c", &script].map(str::to_owned).to_vec(),
        env: BTreeMap::new(),
        cwd: None,
        user: None,
        tty: None,
    };
    let stream = agents.exec(node, &request, &request.command).await;
    let mut stream = stream.map_err(|absence| absence.to_string())?;
    // If this fails, the next frame has the reason.
    stream.send(Frame::new(FrameKind::StdinClosed, "")).await.ok();
    let (mut text, mut last) = (Vec::new(), None);
    loop {
        let frame = match stream.recv().await {
            Ok(Some(frame)) => frame,
            end => return Err(agents.explain_break(node, end.err().as_ref()).await.to_string()),
        };
        if frame.kind != FrameKind::Stdout {
            continue;
        }
        text.extend_from_slice(&frame.payload);
        if text.ends_with(END) {
            let sample = read(&String::from_utf8_lossy(&text), Instant::now());
            record(samples, &node.name, Usage::Samples(sample, last.replace(sample)));
            text.clear();
        }
        if text.len() > SAMPLE_BYTES_MAX {
            return Err("it has too many processes".to_owned());
        }
    }
}

/// Parses the size of a page, and `stat` of all processes. After the last bracket of each line, fields 14 and 15 are the CPU
/// time, 24 the memory in pages.
fn read(text: &str, at: Instant) -> UsageSample {
    let mut sample = UsageSample { at, ticks: 0, memory: 0, processes: 0 };
    let page_bytes = text.lines().next().and_then(|line| line.parse().ok()).unwrap_or(PAGE_BYTES);
    for line in text.lines() {
        let Some((_, fields)) = line.rsplit_once(')') else { continue };
        let numbers: Vec<u64> = fields.split_whitespace().map(|field| field.parse().unwrap_or(0)).collect();
        let field = |number: usize| numbers.get(number - 3).copied().unwrap_or(0);
        sample.ticks += field(14) + field(15);
        sample.memory += field(24) * page_bytes;
        sample.processes += 1;
    }
    sample
}

/// Number of CPUs that were busy between two samples. The CPU time of processes that ended meanwhile is not counted.
pub fn cpus(now: &UsageSample, before: &UsageSample) -> f64 {
    let seconds = now.at.duration_since(before.at).as_secs_f64().max(0.001);
    #[expect(clippy::cast_precision_loss, reason = "ticks of a few seconds")]
    let ticks = now.ticks.saturating_sub(before.ticks) as f64;
    ticks / TICKS_A_SECOND / seconds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_pages_of_all_processes_are_summed() {
        let line = |pid: u32, ticks: u32| {
            format!(
                "{pid} (a b) c) S 1 1 1 0 -1 4194560 9 0 0 0 {ticks} 5 0 0 20 0 1 0 100 1000 3 18446744073709551615\n"
            )
        };
        let begin = Instant::now();
        let before = read(&format!("{}{}\n--\n", line(1, 10), line(2, 20)), begin);
        assert_eq!((before.ticks, before.memory, before.processes), (40, 6 * PAGE_BYTES, 2));
        assert_eq!(read(&format!("16384\n{}\n--\n", line(1, 10)), begin).memory, 3 * 16_384);
        let now = read(&format!("{}{}\n--\n", line(1, 110), line(2, 120)), begin + Duration::from_secs(2));
        assert!((cpus(&now, &before) - 1.0).abs() < 0.001);
        assert!(cpus(&before, &before).abs() < 0.001);
    }
}
