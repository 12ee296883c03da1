//! Records and undoes mounts with their lines in fstab.

use std::path::Path;

use muster_cloudinit::Mount;

use super::change::{Change, MountChange, mount_key, remember};
use super::file_systems::{FileSystems, is_same_file};
use super::fstab::{self, FSTAB, device_path, fields};
use super::ledger::Ledger;
use super::system::{run, systemctl};
use crate::apply::steps::StepError;
use crate::apply::steps::files::{self, Access};

impl MountChange {
    pub(super) fn has_written(&self, lines: &[u8]) -> bool {
        self.written.iter().any(|line| fstab::is_same(lines, line))
    }
}

fn device_of(line: &[u8]) -> String {
    fields(line).into_iter().next().unwrap_or_default()
}

fn is_same_device(one: &str, other: &str) -> bool {
    one.trim_end_matches('/') == other.trim_end_matches('/')
        || is_same_file(Path::new(&device_path(one)), Path::new(&device_path(other)))
}

impl Ledger<'_> {
    /// The device that is mounted at a target, or used as swap.
    pub(super) fn mounted(&self, target: &str) -> Option<String> {
        let swaps = fs_err::read(self.machine.inside("/proc/swaps")).unwrap_or_default();
        let mut swaps = swaps.split(|byte| *byte == b'\n').map(device_of).filter(|device| !device.is_empty());
        let systems = FileSystems::read(self.machine);
        let mount = systems.at(&self.machine.inside(target)).filter(|mount| mount.kind != "autofs");
        mount.map(|mount| mount.source.clone()).or_else(|| swaps.find(|device| is_same_device(device, target)))
    }

    /// Whether what is mounted at a target is the device of this line of fstab.
    fn is_mount_of(&self, line: &[u8], target: &str, source: &str) -> bool {
        let device = device_of(line);
        let is_bound =
            device.starts_with('/') && is_same_file(&self.machine.inside(&device), &self.machine.inside(target));
        // For images, tags without udev, and some file servers, the kernel shows another name.
        let is_unresolved = device_path(&device) != device && !Path::new(&device_path(&device)).exists();
        let systems = FileSystems::read(self.machine);
        let kinds = systems.at(&self.machine.inside(target)).zip(fields(line).into_iter().nth(2));
        let is_served = !source.starts_with("/dev/") && kinds.is_some_and(|(mount, kind)| mount.kind.contains(&kind));
        let is_renamed = source.starts_with("/dev/loop") && Path::new(&device).is_file() || is_unresolved || is_served;
        let is_listed = || {
            fstab::read(self.machine).is_ok_and(|text| {
                fstab::lines_like(&text, &String::from_utf8_lossy(line)).iter().any(|found| device_of(found) == device)
            })
        };
        is_bound || is_same_device(&device, source) || is_renamed && is_listed()
    }

    /// The entry that others have made in fstab for the same device and mount point.
    pub(crate) fn mount_of_others(&self, mount: &Mount, text: &[u8]) -> Result<Option<Mount>, StepError> {
        let line = fstab::line(mount);
        let found = fstab::lines_like(text, &line).concat();
        let theirs = match self.get(&mount_key(&fstab::target(line.as_bytes()).unwrap_or_default()))? {
            Some(Change::Mount(change)) if change.has_written(&found) => change.before,
            _ => found,
        };
        let mut fields = fields(&theirs).into_iter();
        let [device, point, filesystem, options, dump, pass] =
            std::array::from_fn(|_| fields.next().unwrap_or_default());
        let is_same = !point.is_empty() && is_same_device(&device, &mount.device);
        Ok(is_same.then_some(Mount { device, point, filesystem, options, dump, pass }))
    }

    /// The former line of a mount at the same point that has left fstab, but is still mounted.
    pub(crate) fn line_of_kept_mount(&self, mount: &Mount, text: &[u8]) -> Result<Option<String>, StepError> {
        let line = fstab::line(mount);
        if !fstab::lines_like(text, &line).is_empty() {
            return Ok(None);
        }
        let target = fstab::target(line.as_bytes()).unwrap_or_default();
        let Some(Change::Mount(change)) = self.get(&mount_key(&target))? else { return Ok(None) };
        let Some(source) = self.mounted(&target) else { return Ok(None) };
        Ok(change.written.into_iter().find(|line| self.is_mount_of(line.as_bytes(), &target, &source)))
    }

    /// Fails if others use the mount point for another device. Returns whether they have mounted this one.
    pub(crate) fn record_mount(&self, mount: &Mount, text: &[u8]) -> Result<bool, StepError> {
        let change = self.mount_change(mount, text)?;
        let was_mounted = change.was_mounted;
        self.put(Change::Mount(change)).map(|()| was_mounted)
    }

    /// Fails like `record_mount`, but records nothing.
    pub(crate) fn check_mount(&self, mount: &Mount, text: &[u8]) -> Result<(), StepError> {
        self.mount_change(mount, text).map(drop)
    }

    fn mount_change(&self, mount: &Mount, text: &[u8]) -> Result<MountChange, StepError> {
        let line = fstab::line(mount);
        let target = fstab::target(line.as_bytes()).unwrap_or_default();
        let (found, source) = (fstab::lines_like(text, &line).concat(), self.mounted(&target));
        let in_use = |found| Err(StepError::MountInUse { point: target.clone(), found });
        let mut change = match self.get(&mount_key(&target))? {
            Some(Change::Mount(change)) => change,
            _ => MountChange {
                target: target.clone(),
                before: Vec::new(),
                written: Vec::new(),
                was_mounted: source.is_some(),
            },
        };
        if !change.has_written(&found) {
            if self.is_existing_host && !found.is_empty() && !is_same_device(&device_of(&found), &mount.device) {
                return in_use(device_of(&found));
            }
            change.before = found;
        }
        remember(&mut change.written, line);
        // A device that the cluster has mounted may be replaced.
        let mut own = change.written.iter().take(if change.was_mounted { 1 } else { usize::MAX });
        if self.is_existing_host
            && let Some(source) =
                source.filter(|source| !own.any(|line| self.is_mount_of(line.as_bytes(), &target, source)))
        {
            return in_use(source);
        }
        Ok(change)
    }

    /// An automount point outlasts its line in fstab. Stopping it would also detach whatever is mounted on it.
    async fn stop_automount(&self, change: &MountChange) {
        const STOP: &str = r#"systemctl stop -- "$(systemd-escape --path --suffix=automount "$0")""#;
        let is_own = change.before.is_empty() && change.written.iter().any(|line| line.contains("x-systemd.automount"));
        if is_own && !change.was_mounted && self.machine.has_systemd() && self.mounted(&change.target).is_none() {
            run(self.machine, "sh", &["-c", STOP, &change.target]).await;
        }
    }

    /// Returns what remains, if anything.
    pub(super) async fn undo_mount(&self, change: &MountChange) -> Result<Option<&'static str>, StepError> {
        let (machine, target) = (self.machine, change.target.as_str());
        self.release_mount_point(target)?;
        let Some(line) = change.written.first() else { return Ok(None) };
        let text = fstab::read(machine)?;
        let found = fstab::lines_like(&text, line).concat();
        let is_own =
            |source: String| change.written.iter().any(|line| self.is_mount_of(line.as_bytes(), target, &source));
        let is_mounted = self.mounted(target).is_some_and(is_own);
        let is_rewritten = found != change.before && !found.is_empty();
        if is_rewritten {
            if !change.has_written(&found) {
                return Ok(Some("the mount, because somebody has changed its line in /etc/fstab"));
            }
            let text = fstab::replaced(&text, line, &change.before);
            files::update(machine, &files::resolve(machine, FSTAB)?, &text, Access::public())?;
            systemctl(machine, &["daemon-reload"]).await;
        }
        let kind = fields(line.as_bytes()).into_iter().nth(2).unwrap_or_default();
        // The line that returns may be for a device that the cluster has unmounted.
        let was_displaced =
            !change.before.is_empty() && !is_same_device(&device_of(&change.before), &device_of(line.as_bytes()));
        if !is_mounted {
            self.stop_automount(change).await;
            return Ok(
                (!change.was_mounted && self.mounted(target).is_some()).then_some("another device is mounted there")
            );
        }
        if change.was_mounted && !was_displaced {
            let is_plain = |line: &String| line.split('\t').nth(3) == Some(Mount::DEFAULT_OPTIONS);
            if !is_rewritten || kind == "swap" || change.before.is_empty() && change.written.iter().all(is_plain) {
                return Ok(None);
            }
            let is_done = !change.before.is_empty() && run(machine, "mount", &["-o", "remount", "--", target]).await;
            return Ok((!is_done).then_some("the cluster's mount options, until it is mounted again"));
        }
        let has_files = || fs_err::read_dir(machine.inside(target)).is_ok_and(|mut entries| entries.next().is_some());
        if matches!(kind.as_str(), "tmpfs" | "ramfs") && has_files() {
            return Ok(Some("mounted until the next boot, because its files exist only in memory"));
        }
        if !run(machine, if kind == "swap" { "swapoff" } else { "umount" }, &["--", target]).await {
            return Ok(Some("mounted until the next boot, because it is in use"));
        }
        self.stop_automount(change).await;
        let is_done = !(change.was_mounted && was_displaced) || run(machine, "mount", &["--", target]).await;
        Ok((!is_done).then_some("its line in /etc/fstab is restored, but cannot be mounted"))
    }
}
