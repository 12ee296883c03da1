//! Notices processes that the kernel has killed for lack of memory, for the status and for failed steps and checks.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_api::StatusReply;
use muster_stdx::OnError;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::parts::{Parts, StatusPart};

const KILLED: &str = "the kernel killed a process for lack of memory: give the node more (`size` of its group)";
/// How long the status mentions a kill.
const REPORTED_FOR: Duration = Duration::from_mins(10);
/// The counter of a machine has no notification. It is also read for each status, so this delays no report.
const READ_INTERVAL: Duration = Duration::from_secs(30);

/// A container sees its own cgroup here. In version 2, the machine's root cgroup has no such file.
const CGROUP_V2: &str = "sys/fs/cgroup/memory.events";
const CGROUP_V1: &str = "sys/fs/cgroup/memory/memory.oom_control";
/// In version 1, only the machine's root cgroup has this file.
const ROOT_V1: &str = "sys/fs/cgroup/memory/release_agent";
const MACHINE: &str = "proc/vmstat";

/// The kernel's counter, a file with a line `oom_kill N`. The default counts nothing.
#[derive(Debug, Clone, Default)]
pub struct MemoryKills(Option<PathBuf>);

impl MemoryKills {
    pub(crate) fn find(root: &Path) -> Self {
        let v1 = Some(CGROUP_V1).filter(|_| !root.join(ROOT_V1).exists());
        let files = [Some(CGROUP_V2), v1, Some(MACHINE)].into_iter().flatten();
        Self(files.map(|file| root.join(file)).find(|path| path.exists()))
    }

    pub(crate) fn count(&self) -> u64 {
        let text = self.0.as_ref().and_then(|path| fs_err::read_to_string(path).ok()).unwrap_or_default();
        text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.trim().parse().ok()).unwrap_or(0)
    }

    /// Adds the probable cause to a failure if the count is above `before`.
    pub(crate) fn explain(&self, before: u64, failure: String) -> String {
        if self.count() <= before {
            return failure;
        }
        format!("{failure}; {KILLED}")
    }
}

pub(crate) fn add(parts: &mut Parts) {
    if parts.node.memory_kills.0.is_none() {
        return;
    }
    let last = Arc::new(LastKill::new(parts.node.memory_kills.clone()));
    parts.status(Arc::clone(&last));
    parts.node.supervisor.spawn("memory kills", OnError::Log, async move { last.watch().await });
}

struct LastKill {
    kills: MemoryKills,
    /// The last count, and when it rose.
    seen: Mutex<(u64, Option<Instant>)>,
}

impl LastKill {
    fn new(kills: MemoryKills) -> Self {
        Self { seen: Mutex::new((kills.count(), None)), kills }
    }

    /// Keeps an old kill from counting as new when the status is first requested much later.
    async fn watch(&self) -> Result<(), Infallible> {
        loop {
            tokio::time::sleep(READ_INTERVAL).await;
            self.is_recent(Instant::now());
        }
    }

    fn is_recent(&self, now: Instant) -> bool {
        let (count, mut seen) = (self.kills.count(), self.seen.lock());
        if count > seen.0 {
            tracing::warn!("{KILLED}");
            *seen = (count, Some(now));
        }
        seen.1.is_some_and(|at| now < at + REPORTED_FOR)
    }
}

#[async_trait]
impl StatusPart for Arc<LastKill> {
    async fn fill(&self, status: &mut StatusReply, _drift: bool) {
        status.remark = self.is_recent(Instant::now()).then(|| KILLED.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kills_since_the_start_are_reported_and_not_for_ever() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs_err::write(file.path(), "oom_kill 2\n").unwrap();
        let (last, now) = (LastKill::new(MemoryKills(Some(file.path().to_owned()))), Instant::now());
        assert!(!last.is_recent(now));
        fs_err::write(file.path(), "oom_kill 3\n").unwrap();
        assert!(last.is_recent(now) && last.is_recent(now + REPORTED_FOR / 2));
        assert!(!last.is_recent(now + REPORTED_FOR));
    }

    #[test]
    fn a_container_counts_its_own_kills_and_a_machine_all() {
        let root = tempfile::tempdir().unwrap();
        let count_with = |file: &str, text: &str| {
            let path = root.path().join(file);
            fs_err::create_dir_all(path.parent().unwrap()).unwrap();
            fs_err::write(path, text).unwrap();
            MemoryKills::find(root.path()).count()
        };
        assert_eq!(MemoryKills::find(root.path()).count(), 0);
        assert_eq!(count_with(MACHINE, "drop_slab 0\noom_kill 7\n"), 7);
        assert_eq!(count_with(CGROUP_V1, "oom_kill_disable 0\nunder_oom 0\noom_kill 2\n"), 2);
        assert_eq!(count_with(ROOT_V1, ""), 7);
        assert_eq!(count_with(CGROUP_V2, "oom 4\noom_kill 3\noom_group_kill 0\n"), 3);
    }
}
