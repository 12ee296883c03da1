//! Defines what is measured on nodes. Charts and Prometheus get the same values under the same names.

#![expect(clippy::cast_precision_loss, reason = "seven digits are enough for charts")]

use std::time::Instant;

use muster_api::{LoadReply, NodeStatus, PeerReport};
use schemars::JsonSchema;
use serde::Serialize;

/// An answer of an agent, with its time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    pub(super) at: Instant,
    pub(super) reply: LoadReply,
}

/// The load of a node. Rates are unknown until there are two readings since it booted.
#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
pub(super) struct Load {
    cpus: u32,
    cpus_busy: Option<f32>,
    memory_bytes: u64,
    memory_used_bytes: u64,
    received_bytes_per_second: Option<f32>,
    sent_bytes_per_second: Option<f32>,
    disk_used_ratio: Option<f32>,
}

impl Load {
    pub(super) fn between(before: Option<&Reading>, now: &Reading) -> Self {
        let rate = |total: fn(&LoadReply) -> u64| {
            let before = before.filter(|before| before.at < now.at)?;
            Some(total(&now.reply).checked_sub(total(&before.reply))? as f32 / (now.at - before.at).as_secs_f32())
        };
        let LoadReply { cpus, memory_bytes, memory_used_bytes, disk_used_bytes, disk_free_bytes, .. } = now.reply;
        let disk_bytes = disk_used_bytes.saturating_add(disk_free_bytes);
        Self {
            cpus,
            cpus_busy: rate(|reply| reply.cpu_ms).map(|ms| ms.round() / 1000.0),
            memory_bytes,
            memory_used_bytes,
            received_bytes_per_second: rate(|reply| reply.received_bytes).map(f32::round),
            sent_bytes_per_second: rate(|reply| reply.sent_bytes).map(f32::round),
            disk_used_ratio: (disk_bytes > 0).then(|| disk_used_bytes as f32 / disk_bytes as f32),
        }
    }
}

pub(super) struct Series {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) value: fn(&NodeStatus, Option<&Load>) -> Option<f32>,
    /// Makes the value of a cluster from those of its nodes.
    pub(super) combine: fn(f32, f32) -> f32,
}

const SUM: fn(f32, f32) -> f32 = |a, b| a + b;

/// In the order of the columns of history files.
pub(super) const SERIES: [Series; 8] = [
    Series { name: "cpus_busy", help: "Processors in use", value: |_, load| load?.cpus_busy, combine: SUM },
    Series {
        name: "memory_used_bytes",
        help: "Memory in use, without caches",
        value: |_, load| Some(load?.memory_used_bytes as f32),
        combine: SUM,
    },
    Series {
        name: "received_bytes_per_second",
        help: "Incoming network traffic",
        value: |_, load| load?.received_bytes_per_second,
        combine: SUM,
    },
    Series {
        name: "sent_bytes_per_second",
        help: "Outgoing network traffic",
        value: |_, load| load?.sent_bytes_per_second,
        combine: SUM,
    },
    Series {
        name: "disk_used_ratio",
        help: "How full the root file system is, from 0 to 1",
        value: |_, load| load?.disk_used_ratio,
        combine: f32::max,
    },
    Series {
        name: "gossip_alive",
        help: "1 if a peer sees the node as alive",
        value: |node, _| reported(node, |peers| peers.alive),
        combine: SUM,
    },
    Series {
        name: "gossip_suspect",
        help: "1 if a peer suspects that the node has failed",
        value: |node, _| reported(node, |peers| peers.suspect),
        combine: SUM,
    },
    Series {
        name: "gossip_failed",
        help: "1 if a peer has declared the node failed",
        value: |node, _| reported(node, |peers| peers.failed),
        combine: SUM,
    },
];

fn reported(node: &NodeStatus, count: fn(&PeerReport) -> usize) -> Option<f32> {
    node.peers.as_ref().map(|peers| f32::from(count(peers) > 0))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn rates_are_unknown_at_first_and_after_a_reboot() {
        let start = Instant::now();
        let reading = |seconds, cpu_ms| Reading {
            at: start + Duration::from_secs(seconds),
            reply: LoadReply { cpu_ms, ..LoadReply::default() },
        };
        assert_eq!(Load::between(None, &reading(0, 5000)).cpus_busy, None);
        assert_eq!(Load::between(Some(&reading(0, 5000)), &reading(10, 20_000)).cpus_busy, Some(1.5));
        assert_eq!(Load::between(Some(&reading(0, 5000)), &reading(10, 40)).cpus_busy, None);
    }
}
