//! Notices processes that the kernel has killed for lack of memory, to explain failures of steps and health checks.

use std::path::{Path, PathBuf};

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
        format!("{failure}; the kernel killed a process for lack of memory: give the node more (`size` of its group)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
