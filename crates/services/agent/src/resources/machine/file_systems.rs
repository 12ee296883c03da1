//! Measures file systems, each on its own thread, and finds those that are full, broken or hung.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use muster_api::machine::{FileSystemFault, FileSystemProblem};
use muster_api::{MountState, VolumeMount};
use muster_program::{Program, RunError, command};
use rustix::io::Errno;

use super::layout::{Access, Layout};
use super::probe::Probe;
use super::{HUNG_AFTER, PATIENCE};
use crate::apply::Applier;
use crate::resources::mounts::has_stopped;

const NEARLY_FULL_PERCENT: u64 = 90;
/// Writes fail while a few blocks are still free.
const USELESS_BYTES: u64 = 1 << 20;
/// Asking a server takes a process. On average, a node starts at most one in this time for servers that answer.
const REMOTE_INTERVAL: Duration = Duration::from_secs(2);
/// For a mount that did not answer the last time.
const SHORT_PATIENCE: Duration = Duration::from_millis(200);
/// The C library's texts for the errors of a broken mount. Others, such as a server's refusal of root, are no fault.
const BROKEN: [&str; 5] = [
    "Input/output error",
    "Stale file handle",
    "Transport endpoint is not connected",
    "Host is down",
    "Connection timed out",
];

/// The size is `None` for a file system of a server, which reports it itself.
type Measurement = Result<Option<Usage>, FileSystemProblem>;

#[derive(Default)]
pub(super) struct FileSystems {
    /// By mount point and device, so that a new mount is not taken for a hung one that it has replaced.
    probes: BTreeMap<(String, String), Probe<Measurement>>,
    missing: Vec<FileSystemFault>,
}

#[derive(Debug, Clone, Copy)]
struct Usage {
    used_bytes: u64,
    /// Without the reserve of root.
    free_bytes: u64,
    used_inodes: u64,
    free_inodes: u64,
}

impl FileSystems {
    pub(super) fn start(&mut self, layout: &Layout, applier: &Applier) {
        let is_busy = applier.is_busy();
        // A run writes a line of fstab before it mounts it.
        self.missing = layout.missing.iter().filter(|it| !is_busy || self.missing.contains(it)).cloned().collect();

        let remote = layout.watched.iter().filter(|mount| mount.access == Access::Remote);
        let remote_interval: Duration = remote.map(|_| REMOTE_INTERVAL).sum();
        let mut former = std::mem::take(&mut self.probes);
        for mount in &layout.watched {
            let key = (mount.path.clone(), mount.device.clone());
            let mut probe = former.remove(&key).unwrap_or_default();
            probe.collect();
            let path = mount.path.clone();
            let has_failed = probe.last().is_some_and(Result::is_err);
            if mount.access != Access::Remote {
                let written = (mount.has_state && mount.access == Access::Writable).then(|| applier.journal_path());
                probe.start(PATIENCE, move || Some(measure(&path, written.as_deref())));
            } else if !is_busy && (has_failed || probe.is_older_than(remote_interval)) {
                let applier = applier.clone();
                probe.start(if has_failed { SHORT_PATIENCE } else { PATIENCE }, move || ask_server(&path, &applier));
            }
            self.probes.insert(key, probe);
        }
    }

    pub(super) async fn wait(&mut self) {
        futures_util::future::join_all(self.probes.values_mut().map(Probe::wait)).await;
    }

    pub(super) fn faults(&self, layout: &Layout) -> Vec<FileSystemFault> {
        let mut faults = self.missing.clone();
        let mut measured = BTreeSet::new();
        for mount in &layout.watched {
            let Some(probe) = self.probes.get(&(mount.path.clone(), mount.device.clone())) else { continue };
            let problem = match (mount.access, probe.last()) {
                _ if probe.pending_for() >= Some(HUNG_AFTER) => Some(FileSystemProblem::Hung),
                (Access::Aborted, _) => Some(FileSystemProblem::Aborted),
                (_, Some(Err(problem))) => Some(problem.clone()),
                (Access::ReadOnly, _) => Some(FileSystemProblem::ReadOnly),
                (Access::Writable, Some(Ok(Some(usage)))) if measured.insert(&mount.device) => usage.problem(),
                _ => None,
            };
            let slow = (probe.pending_for() >= Some(PATIENCE)).then_some(FileSystemProblem::Slow);
            faults.extend(problem.or(slow).map(|problem| mount.fault(problem)));
        }
        faults
    }

    pub(super) fn add_sizes(&self, volumes: &mut [VolumeMount]) {
        for volume in volumes.iter_mut().filter(|it| matches!(it.state, MountState::Writable | MountState::ReadOnly)) {
            let probe = self.probes.iter().find(|((path, _), _)| *path == volume.path);
            if let Some(Ok(Some(usage))) = probe.and_then(|(_, probe)| probe.last()) {
                volume.used_bytes = Some(usage.used_bytes);
                volume.free_bytes = Some(usage.free_bytes);
            }
        }
    }
}

impl Usage {
    fn problem(self) -> Option<FileSystemProblem> {
        let is_full = self.free_bytes < USELESS_BYTES.min(self.used_bytes / 100);
        let space = if is_full { 100 } else { percent(self.used_bytes, self.free_bytes) };
        let inodes = percent(self.used_inodes, self.free_inodes);
        let worse = if space >= inodes {
            FileSystemProblem::Space { used_percent: space }
        } else {
            FileSystemProblem::Inodes { used_percent: inodes }
        };
        (space.max(inodes) >= NEARLY_FULL_PERCENT).then_some(worse)
    }
}

/// Rounded down; 0 without a limit, as for the inodes of btrfs.
fn percent(used: u64, free: u64) -> u64 {
    used.saturating_mul(100).checked_div(used.saturating_add(free)).unwrap_or(0)
}

/// The kernel answers these calls from memory, so a sleeping disk stays asleep. `written` is a file that must be writable.
fn measure(path: &str, written: Option<&Path>) -> Measurement {
    let flags = rustix::fs::OFlags::WRONLY | rustix::fs::OFlags::CLOEXEC;
    let refusal = written.and_then(|file| rustix::fs::open(file, flags, rustix::fs::Mode::empty()).err());
    if has_stopped(path) || matches!(refusal, Some(Errno::ROFS | Errno::IO)) {
        return Err(FileSystemProblem::Aborted);
    }
    match rustix::fs::statvfs(path) {
        Ok(found) => Ok(Some(Usage {
            used_bytes: found.f_blocks.saturating_sub(found.f_bfree).saturating_mul(found.f_frsize),
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            used_inodes: found.f_files.saturating_sub(found.f_ffree),
            free_inodes: found.f_ffree,
        })),
        // Another mount hides it.
        Err(Errno::NOENT | Errno::NOTDIR | Errno::ACCESS) => Ok(None),
        Err(error) => Err(FileSystemProblem::Inaccessible { reason: error.to_string() }),
    }
}

/// A process asks, because a thread cannot be ended: it would keep the mount busy when a run has to replace it, and on FUSE
/// it would keep the agent from restarting.
fn ask_server(path: &str, applier: &Applier) -> Option<Measurement> {
    let stat = Program::new(command("stat", &["-f", "-c", "%b", "--", path]), HUNG_AFTER);
    match stat.keeping_tail().stopping_when(|| applier.is_busy()).run_blocking() {
        Ok(printed) => Some(match BROKEN.into_iter().find(|reason| printed.text().contains(reason)) {
            Some(reason) => Err(FileSystemProblem::Inaccessible { reason: reason.to_owned() }),
            None => Ok(None),
        }),
        Err(RunError::TimedOut { .. }) if !applier.is_busy() => Some(Err(FileSystemProblem::Hung)),
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_nearly_full_at_nine_tenths_and_full_with_a_few_free_blocks() {
        let problem =
            |used_bytes, free_bytes| Usage { used_bytes, free_bytes, used_inodes: 0, free_inodes: 0 }.problem();
        let space = |used_percent| Some(FileSystemProblem::Space { used_percent });
        assert_eq!(problem(89 << 30, 11 << 30), None);
        assert_eq!(problem(90 << 30, 10 << 30), space(90));
        assert_eq!(problem(1 << 40, 1 << 30), space(99));
        assert_eq!(problem(1 << 40, 20 << 10), space(100));
        assert_eq!([problem(4096, 64 << 10), problem(0, 0)], [None, None]);
    }
}
