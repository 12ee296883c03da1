//! Reads measurements from the system, and computes and formats them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};

/// The median; the lower one of the two middle values if their number is even.
pub(super) fn median<T: Copy + Ord>(mut values: Vec<T>) -> Option<T> {
    values.sort_unstable();
    values.get(values.len().checked_sub(1)? / 2).copied()
}

/// The value below which this percentage of the others lies.
pub(super) fn percentile<T: Copy + Ord>(mut values: Vec<T>, hundredths: usize) -> Option<T> {
    values.sort_unstable();
    values.get((values.len() * hundredths / 100).min(values.len().checked_sub(1)?)).copied()
}

pub(super) fn milliseconds(time: Duration) -> String {
    let ms = time.as_secs_f64() * 1e3;
    if ms < 1000.0 { format!("{ms:.0} ms") } else { format!("{:.2} s", ms / 1e3) }
}

pub(super) fn mebibytes(bytes: u64) -> String {
    // Tenths of a MiB, in integers.
    let tenths = (bytes * 10) >> 20;
    format!("{}.{} MiB", tenths / 10, tenths % 10)
}

const MOUNT: &str = "/sys/fs/cgroup";

pub(super) fn is_cgroup_v2() -> bool {
    !Path::new(MOUNT).join("memory").is_dir()
}

/// The folder with the memory statistics of all machines: `SCOPE/MACHINE` below it.
fn memory_hierarchy() -> PathBuf {
    let mount = Path::new(MOUNT);
    if is_cgroup_v2() { mount.join("muster") } else { mount.join("memory/muster") }
}

/// The memory used by a machine, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Memory {
    /// Proportional set size of its processes: shared pages are divided among the processes that share them.
    pub(super) pss: u64,
    /// The memory charged to its cgroup, including kernel data and the page cache.
    pub(super) cgroup: u64,
}

/// The cgroup of the machine with this id, or of the supervisor.
fn cgroup(id: &str) -> Result<PathBuf> {
    let top = memory_hierarchy();
    let mut scopes = fs_err::read_dir(&top)?.flatten().map(|scope| scope.path().join(id));
    // Test runs that were killed leave empty ones.
    let is_used = |folder: &PathBuf| fs_err::read(folder.join("cgroup.procs")).is_ok_and(|listed| !listed.is_empty());
    scopes.find(is_used).with_context(|| format!("no cgroup of {id} below {}", top.display()))
}

/// The processes of the machine with this id, or the supervisor.
pub(super) fn processes(id: &str) -> Result<Vec<u32>> {
    let listed = fs_err::read_to_string(cgroup(id)?.join("cgroup.procs"))?;
    Ok(listed.split_whitespace().filter_map(|pid| pid.parse().ok()).collect())
}

/// The memory of the machine with this id, or of the supervisor.
pub(super) fn memory(id: &str) -> Result<Memory> {
    let folder = cgroup(id)?;
    let file = if is_cgroup_v2() { "memory.current" } else { "memory.usage_in_bytes" };
    let cgroup = fs_err::read_to_string(folder.join(file))?.trim().parse().context("a cgroup counts in bytes")?;
    // A process of a health check may have ended meanwhile.
    let all = processes(id)?.into_iter().filter_map(|pid| process_memory(pid).ok());
    Ok(Memory { pss: all.map(|memory| memory.proportional).sum(), cgroup })
}

/// The memory used by one process, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProcessMemory {
    /// All pages in memory, including shared ones.
    pub(super) resident: u64,
    /// Shared pages are divided among the processes that share them.
    pub(super) proportional: u64,
}

pub(super) fn process_memory(pid: u32) -> Result<ProcessMemory> {
    let rollup = fs_err::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
    rolled_up(&rollup).with_context(|| format!("process {pid} has no sums"))
}

fn rolled_up(rollup: &str) -> Option<ProcessMemory> {
    let bytes = |name: &str| {
        let line = rollup.lines().find_map(|line| line.strip_prefix(name))?;
        Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
    };
    Some(ProcessMemory { resident: bytes("Rss:")?, proportional: bytes("Pss:")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_read_and_written() {
        assert_eq!(median(vec![3, 1, 2]), Some(2));
        assert_eq!(median::<u8>(vec![]), None);
        assert_eq!(percentile((0..200).collect(), 99), Some(198));
        assert_eq!(percentile(vec![3, 1, 2], 99), Some(3));
        assert_eq!(milliseconds(Duration::from_micros(12_400)), "12 ms");
        assert_eq!(milliseconds(Duration::from_millis(1_234)), "1.23 s");
        assert_eq!(mebibytes((3 << 20) + (1 << 19)), "3.5 MiB");
        let rollup = "00-ff ---p\nRss:  900 kB\nPss:      12 kB\nPss_Anon: 3 kB\n";
        assert_eq!(rolled_up(rollup), Some(ProcessMemory { resident: 900 << 10, proportional: 12 << 10 }));
    }
}
