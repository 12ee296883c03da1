//! Reports the use of the node's processors, memory, network and disk. Values are only read on request.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::State;
use axum::http::Uri;
use axum::{Extension, Json};
use muster_api::{LOAD, LOAD_FOR_CONTROLLER, LoadReply};
use parking_lot::Mutex;

use crate::node::Node;
use crate::parts::{Parts, When};
use crate::resources::boot::ticks_per_second;
use crate::resources::idle;

/// Devices whose traffic stays on the node, or also passes another device.
const INNER_DEVICES: [&str; 8] = ["lo", "veth", "docker", "br", "virbr", "cni", "podman", "bond"];

pub(crate) fn add(parts: &mut Parts) {
    parts.routes(When::Enrolled, ControllerSeen::default()).get(LOAD.path, load);
}

type ControllerSeen = Arc<Mutex<Option<Instant>>>;

async fn load(State(seen): State<ControllerSeen>, Extension(node): Extension<Arc<Node>>, uri: Uri) -> Json<LoadReply> {
    if uri.path_and_query().is_some_and(|asked| asked == LOAD_FOR_CONTROLLER.path) {
        *seen.lock() = Some(Instant::now());
    }
    let controller_age_ms = seen.lock().and_then(|at| at.elapsed().as_millis().try_into().ok());
    Json(LoadReply { controller_age_ms, ..measure(&node) })
}

pub(crate) fn measure(node: &Node) -> LoadReply {
    let read = |path: &str| fs_err::read_to_string(path).unwrap_or_default();
    let facts = node.facts.current();
    let mut load = LoadReply { cpus: facts.cpus, memory_bytes: facts.memory_bytes, ..LoadReply::default() };
    // Only whole machines see the kernel's threads. In containers, the kernel's totals are those of the host.
    if read("/proc/2/comm").trim() == "kthreadd" {
        let memory = read("/proc/meminfo");
        load.cpu_ms = busy_ticks(&read("/proc/stat")) * 1000 / ticks_per_second().unwrap_or(100);
        load.memory_used_bytes = bytes_of(&memory, "MemTotal:").saturating_sub(bytes_of(&memory, "MemAvailable:"));
    } else {
        load.cpu_ms = u64::try_from(idle::taken().as_millis()).unwrap_or(u64::MAX);
        let statuses = idle::processes().filter_map(|process| fs_err::read(process.join("status")).ok());
        load.memory_used_bytes = statuses.map(|status| bytes_of(&String::from_utf8_lossy(&status), "RssAnon:")).sum();
    }
    [load.received_bytes, load.sent_bytes] = traffic(&read("/proc/net/dev"));
    if let Ok(disk) = nix::sys::statvfs::statvfs(&node.root) {
        load.disk_used_bytes = disk.blocks().saturating_sub(disk.blocks_free()) * disk.fragment_size();
        load.disk_free_bytes = disk.blocks_available() * disk.fragment_size();
    }
    load
}

fn numbers(text: &str) -> Vec<u64> {
    text.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}

/// The times `user`, `nice`, `system`, `irq` and `softirq` in the first line of /proc/stat.
fn busy_ticks(stat: &str) -> u64 {
    let times = numbers(stat.lines().next().unwrap_or_default());
    [0, 1, 2, 5, 6].into_iter().filter_map(|column| times.get(column)).sum()
}

/// The value of a line such as `MemTotal: 16 kB`.
fn bytes_of(text: &str, key: &str) -> u64 {
    text.lines().find_map(|line| numbers(line.strip_prefix(key)?).pop()).unwrap_or(0) * 1024
}

/// Received and sent bytes in /proc/net/dev.
fn traffic(devices: &str) -> [u64; 2] {
    let devices = devices.lines().filter_map(|line| line.trim_start().split_once(':'));
    let outer = devices.filter(|(name, _)| !INNER_DEVICES.iter().any(|inner| name.starts_with(inner)));
    let rows: Vec<Vec<u64>> = outer.map(|(_, counters)| numbers(counters)).collect();
    [0, 8].map(|column| rows.iter().filter_map(|row| row.get(column)).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_and_inner_traffic_do_not_count() {
        assert_eq!(busy_ticks("cpu  1 2 4 1000 2000 8 16 4000 0 0\ncpu0 1 1 1 1 1 1 1 0 0 0\n"), 31);
        assert_eq!(bytes_of("MemTotal:  8 kB\nMemAvailable:  2 kB\n", "MemAvailable:"), 2048);
        let devices =
            "Inter-| Receive\n lo: 9 0 0 0 0 0 0 0 9 0\n eth0: 5 1 0 0 0 0 0 0 7 1\neth1:10 1 0 0 0 0 0 0 20 1\n";
        assert_eq!(traffic(devices), [15, 27]);
    }
}
