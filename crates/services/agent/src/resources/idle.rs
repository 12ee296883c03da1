//! Determines when this node was last in use: by its processors, at a terminal, or by an operator's request. Values are
//! only read on request, so that this costs an idle node nothing.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use muster_types::Timestamp;
use parking_lot::Mutex;

use crate::resources::boot::ticks_per_second;

/// Minimum time between two measurements; shorter intervals would mostly measure their own work.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Longer intervals count as this long, so that a burst of activity between two measurements is not averaged away.
const LONGEST: Duration = Duration::from_mins(1);
/// A node is in use if it takes more than this fraction of one processor. Idle services take one or two hundredths.
const PART: f64 = 0.1;

pub(crate) struct Usage {
    last: Mutex<ActivitySample>,
}

struct ActivitySample {
    at: Instant,
    /// Processor time used until then.
    taken: Duration,
    used_at: Timestamp,
}

impl Usage {
    /// Starting a node counts as use.
    pub(crate) fn new() -> Self {
        Self { last: Mutex::new(ActivitySample { at: Instant::now(), taken: taken(), used_at: Timestamp::now() }) }
    }

    /// Called for each request of an operator, and while a requested operation is in progress.
    pub(crate) fn touch(&self) {
        self.last.lock().used_at = Timestamp::now();
    }

    pub(crate) fn used_at(&self) -> Timestamp {
        let mut last = self.last.lock();
        let since = last.at.elapsed();
        let mut is_used = terminals(Path::new("/dev/pts"));
        if since >= SAMPLE_INTERVAL_MIN {
            let now = taken();
            is_used |= is_significant(now.saturating_sub(last.taken), since);
            (last.at, last.taken) = (Instant::now(), now);
        }
        if is_used {
            last.used_at = Timestamp::now();
        }
        last.used_at
    }
}

fn is_significant(taken: Duration, since: Duration) -> bool {
    taken.as_secs_f64() > since.min(LONGEST).as_secs_f64() * PART
}

/// Whether a terminal is open.
fn terminals(folder: &Path) -> bool {
    let entries = fs_err::read_dir(folder).into_iter().flatten().flatten();
    entries.into_iter().any(|entry| entry.file_name().to_string_lossy().bytes().all(|byte| byte.is_ascii_digit()))
}

/// The folders of all processes in /proc.
pub(crate) fn processes() -> impl Iterator<Item = PathBuf> {
    let entries = fs_err::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter(|entry| entry.file_name().to_string_lossy().bytes().all(|byte| byte.is_ascii_digit()));
    pids.map(|entry| entry.path())
}

/// Processor time of all processes, including terminated children that their parents have waited for.
pub(crate) fn taken() -> Duration {
    // The time of a process that has ended since it was listed is included in its parent's.
    let ticks: u64 = processes().filter_map(|process| ticks(&fs_err::read(process.join("stat")).ok()?)).sum();
    Duration::from_millis(ticks.saturating_mul(1000) / ticks_per_second().unwrap_or(100))
}

/// Fields 14 to 17 of a `stat` file: time of the process and of its children, in user and kernel mode.
fn ticks(stat: &[u8]) -> Option<u64> {
    let stat = String::from_utf8_lossy(stat);
    // The command name may contain spaces and brackets, so fields are counted from its last bracket.
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_whitespace().skip(11).take(4).map(|field| field.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_read_behind_the_command() {
        let stat = b"42 (a ) b) S 1 42 42 0 -1 4194560 100 0 0 0 7 8 9 10 20 0 1 0 100 0 0\n";
        assert_eq!(ticks(stat), Some(34));
        assert_eq!(ticks(b"nonsense"), None);
    }

    #[test]
    fn a_tenth_of_a_processor_is_use_also_in_a_burst_long_ago() {
        let seconds = Duration::from_secs;
        assert!(!is_significant(seconds(1), seconds(20)));
        assert!(is_significant(seconds(3), seconds(20)));
        assert!(is_significant(seconds(10), seconds(3600)));
        assert!(!is_significant(seconds(5), seconds(3600)));
    }

    #[test]
    fn orders_and_work_are_use() {
        let usage = Usage::new();
        let before = usage.last.lock().used_at;
        usage.touch();
        let touched = usage.last.lock().used_at;
        assert!(touched > before && usage.used_at() >= touched);
    }

    #[test]
    fn an_open_terminal_is_seen() {
        let folder = tempfile::tempdir().unwrap();
        fs_err::write(folder.path().join("ptmx"), "").unwrap();
        assert!(!terminals(folder.path()));
        fs_err::write(folder.path().join("0"), "").unwrap();
        assert!(terminals(folder.path()) && !terminals(Path::new("/nowhere")));
    }
}
