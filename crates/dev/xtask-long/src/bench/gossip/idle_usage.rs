//! Measures the resource usage of idle processes from the kernel's counters.

use std::time::Duration;

use anyhow::{Context as _, Result};

use super::super::measure::{median, process_memory};

/// The counters at one moment.
#[derive(Debug)]
pub(super) struct Usage {
    /// One entry for each process.
    running: Vec<Duration>,
    resident: Vec<u64>,
    proportional: Vec<u64>,
    /// Counters of this thread's network.
    packets: u64,
    bytes: u64,
}

/// The usage of one process; the median of all.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rest {
    /// Resident set size, including shared pages.
    pub(super) resident: u64,
    pub(super) proportional: u64,
    /// Thousandths of a percent of one CPU.
    pub(super) processor: u64,
    /// Thousandths of a packet per second.
    pub(super) packets: u64,
    pub(super) bytes: u64,
}

impl Usage {
    pub(super) fn take(processes: &[u32]) -> Result<Self> {
        let device = fs_err::read_to_string("/proc/thread-self/net/dev")?;
        let (packets, bytes) = sent(&device).context("the loopback device counts")?;
        let memory = processes.iter().map(|pid| process_memory(*pid)).collect::<Result<Vec<_>>>()?;
        Ok(Self {
            running: processes.iter().map(|pid| running(*pid)).collect::<Result<_>>()?,
            resident: memory.iter().map(|memory| memory.resident).collect(),
            proportional: memory.iter().map(|memory| memory.proportional).collect(),
            packets,
            bytes,
        })
    }

    pub(super) fn since(self, before: &Self, time: Duration) -> Rest {
        let agents = self.running.len().max(1) as u64;
        let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1);
        let running = self.running.iter().zip(&before.running).map(|(now, then)| now.saturating_sub(*then));
        let running = median(running.collect()).unwrap_or_default();
        Rest {
            resident: median(self.resident).unwrap_or_default(),
            proportional: median(self.proportional).unwrap_or_default(),
            processor: u64::try_from(running.as_nanos() / 10).unwrap_or(u64::MAX) / millis,
            packets: (self.packets - before.packets) * 1_000_000 / millis / agents,
            bytes: (self.bytes - before.bytes) * 1000 / millis / agents,
        }
    }
}

/// The CPU time of all threads of a process.
fn running(process: u32) -> Result<Duration> {
    let mut nanos = 0;
    for thread in fs_err::read_dir(format!("/proc/{process}/task"))? {
        let text = fs_err::read_to_string(thread?.path().join("schedstat"))?;
        let on: u64 = text.split(' ').next().and_then(|word| word.parse().ok()).context("the kernel counts")?;
        nanos += on;
    }
    Ok(Duration::from_nanos(nanos))
}

/// Packets and bytes sent by the loopback device: the tenth and the ninth number, see proc(5).
fn sent(device: &str) -> Option<(u64, u64)> {
    let line = device.lines().find_map(|line| line.trim().strip_prefix("lo:"))?;
    let figures: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    Some((*figures.get(9)?, *figures.get(8)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_those_of_one_process_and_one_second() {
        let device = "Inter-| Receive | Transmit\n face |bytes packets\n    lo: 1 2 0 0 0 0 0 0 5000 50 0 0 0 0 0 0\n";
        assert_eq!(sent(device), Some((50, 5000)));
        let usage = |running: u64, packets, bytes| Usage {
            running: vec![Duration::from_millis(running); 2],
            resident: vec![7, 7],
            proportional: vec![3, 3],
            packets,
            bytes,
        };
        let rest = usage(110, 90, 9000).since(&usage(100, 50, 5000), Duration::from_secs(10));
        assert_eq!((rest.processor, rest.packets, rest.bytes), (100, 2000, 200));
    }
}
