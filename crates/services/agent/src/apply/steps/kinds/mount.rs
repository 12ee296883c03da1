//! Maintains the lines of fstab and the corresponding mounts.

use async_trait::async_trait;
use muster_api::Difference;
use muster_cloudinit::Mount;

use crate::apply::journal::StepDetails;
use crate::apply::steps::StepError;
use crate::apply::steps::context::{Applied, Context, Machine};
use crate::apply::steps::files::{self, Access, Ids, make_folders, resolve};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, line_differences, unless};
use crate::apply::steps::systemd;
use crate::apply::steps::undo::fstab::{self, FSTAB, device_path, escape, is_swap};
use crate::apply::steps::undo::{Edit, Ledger};
use crate::apply::subprocess;

#[async_trait]
impl Applies for Mount {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        if holds(machine, self, done.unwrap_or(&StepDetails::default()))? {
            return Ok(Vec::new());
        }
        let found = fstab::read(machine)?;
        let line = fstab::line(&with_kept_options(machine, self, &found)?);
        let old = fstab::lines_like(&found, &line).concat();
        let is_listed = fstab::is_same(&old, &line);
        let mut differences = if is_listed { Vec::new() } else { line_differences(FSTAB, "the line", &old, &[line]) };

        let target = if is_swap(self) { &self.device } else { &self.point };
        if is_listed && lacks_protection(machine, self)? {
            differences.push(Difference::new(target, "refuses writes while it is not mounted"));
        } else if is_mounted(self) {
            let is_adopted = old.is_empty() && self.has_default_options() && Ledger::of(machine).is_some();
            differences.extend(unless(is_adopted, target, "is mounted again"));
        } else if let Err(StepError::MountHides { what, .. }) = Ledger::on(machine).check_mount_point(self) {
            differences.push(Difference::new(target, format!("the mount would hide {what}")));
        } else if is_listed {
            differences.push(Difference::new(target, "is mounted"));
        }
        Ok(differences)
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        Forecast::of_checks([check(machine, self)])
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        apply(self, context).await
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: ["mounts: [[/dev/data, /srv/data, ext4, ro]]", "mounts: [[/dev/data, /srv/data, ext4, rw]]"],
            setup: "echo '# none' | tee fstab > etc/fstab",
            existing: "mkdir srv/data; echo /dev/data /srv/data ext4 noexec 0 0 | tee -a fstab >> etc/fstab",
            by_hand: "cp fstab etc",
            probe: "awk '{ print $4 }' etc/fstab",
            shows: ["ro", "rw"],
            kept: &[],
        }
    }
}

async fn apply(mount: &Mount, context: &mut Context<'_>) -> Result<Applied, StepError> {
    let ledger = Ledger::on(context.machine);
    if !context.may_hide_files && !is_mounted(mount) {
        ledger.check_mount_point(mount)?;
    }
    let mut applied = ensure_mounted(mount, context).await?;
    let is_mounted_anew = applied.changed;
    applied.changed |= ledger.lacks_protection(mount)?;
    ledger.protect_mount_point(mount)?;

    let may_be_foreign = Ledger::of(context.machine).is_some() && mount.has_default_options();
    if !context.machine.is_live() || may_be_foreign || !applied.warnings.is_empty() {
        return Ok(applied);
    }

    let earlier = context.memo.mount_flags.take().filter(|_| !is_mounted_anew);
    if let Some((earlier, now)) = earlier.as_ref().zip(flags(&mount.point)) {
        // Somebody may have restricted it to rescue its data, so only an approved plan takes that back.
        let strictest = as_flags(&format!("{earlier},{now}"));
        if strictest != now {
            subprocess::succeed(context, "mount", &["-o", &format!("remount,bind,{strictest}"), "--", &mount.point])
                .await?;
            applied.changed = true;
        }
        if strictest != *earlier {
            let point = &mount.point;
            applied.warnings.push(format!("{point} stays {strictest}, as it was set by hand; to undo that, run `mount -o remount,{earlier} {point}`"));
        }
    }
    applied.memo.mount_flags = earlier.or_else(|| flags(&mount.point));
    Ok(applied)
}

/// The flags of the mount as options that set them. Other options differ between fstab and the kernel.
fn flags(point: &str) -> Option<String> {
    let point = escape(point.trim_end_matches('/'));
    let text = fs_err::read_to_string("/proc/self/mountinfo").ok()?;
    let line = text.lines().rfind(|line| line.split(' ').nth(4) == Some(&point) && !line.contains(" - autofs "))?;
    line.split(' ').nth(5).map(as_flags)
}

/// Whether the mount has a restriction that its earlier flags lack.
pub(in crate::apply) fn is_restricted(point: &str, earlier: &str) -> bool {
    flags(point).is_some_and(|now| as_flags(&format!("{earlier},{now}")) != earlier)
}

/// A restriction counts if any of the options sets it.
fn as_flags(options: &str) -> String {
    let pairs = [("ro", "rw"), ("nosuid", "suid"), ("nodev", "dev"), ("noexec", "exec")];
    pairs.map(|(set, unset)| if options.split(',').any(|option| option == set) { set } else { unset }).join(",")
}

async fn ensure_mounted(mount: &Mount, context: &mut Context<'_>) -> Result<Applied, StepError> {
    let machine = context.machine;
    let path = resolve(machine, FSTAB)?;
    let found = fstab::read(machine)?;
    let mount = &with_kept_options(machine, mount, &found)?;
    let point = machine.inside(&mount.point);
    let stays_in_memory = stays_in_memory(machine, mount, &found)?;
    let has_stayed = Ledger::on(machine).line_of_kept_mount(mount, &found)? == Some(fstab::line(mount));
    // Recorded before the mount, and so undone after it.
    files::prepare(machine, &path, Edit::Lines, Access::public())?;
    if !is_swap(mount) && !point.exists() {
        make_folders(machine, &point.join("x"), Ids::own())?;
    }
    let is_foreign = Ledger::on(machine).record_mount(mount, &found)? && Ledger::of(machine).is_some();
    let wanted = with_line(&found, mount);
    let mut applied = Applied::default();
    let rewritten = found != wanted;
    if rewritten {
        files::update(machine, &path, &wanted, Access::public())?;
        applied.changed = true;
    }
    if !machine.is_live() {
        return Ok(applied);
    }
    if rewritten && machine.has_systemd() {
        // Systemd has generated units from the old fstab, and would mount and unmount according to them.
        systemd::order(context, &["daemon-reload"]).await?;
    }
    if is_mounted(mount) {
        if !rewritten || has_stayed || is_swap(mount) || is_foreign && mount.has_default_options() {
            return Ok(applied);
        }
        if is_foreign || stays_in_memory {
            // Unmounting would disturb its other users, or delete its files.
            if subprocess::succeed(context, "mount", &["-o", "remount", "--", &mount.point]).await.is_err() {
                applied.warnings.push(format!("{} keeps its old options until it is mounted again", mount.point));
            }
            return Ok(applied);
        }
        // Something else is mounted there, or with different options.
        subprocess::succeed(context, "umount", &["--", &mount.point]).await?;
    }
    if may_be_absent(mount) {
        let message =
            format!("{} does not exist, so {} is not mounted; it remains in fstab", mount.device, mount.point);
        applied.warnings.push(message);
        return Ok(applied);
    }
    if is_swap(mount) {
        subprocess::succeed(context, "swapon", &["--", &mount.device]).await?;
    } else {
        subprocess::succeed(context, "mount", &["--", &mount.point]).await?;
    }
    applied.changed = true;
    Ok(applied)
}

/// Fails if the mount would hide something, or displace a device of others or files that exist only in memory.
fn check(machine: &Machine, mount: &Mount) -> Result<(), StepError> {
    let found = fstab::read(machine)?;
    let mount = &with_kept_options(machine, mount, &found)?;
    stays_in_memory(machine, mount, &found)?;
    Ledger::of(machine).map_or(Ok(()), |ledger| ledger.check_mount(mount, &found))?;
    if is_mounted(mount) { Ok(()) } else { Ledger::on(machine).check_mount_point(mount) }
}

/// A folder with files whose disk is missing may be in use instead of that disk, and stays as it is.
fn lacks_protection(machine: &Machine, mount: &Mount) -> Result<bool, StepError> {
    Ok(Ledger::on(machine).lacks_protection(mount)? && (is_mounted(mount) || !has_files(machine, mount)))
}

/// Whether the mount point has files in memory that the mount keeps.
fn stays_in_memory(machine: &Machine, mount: &Mount, fstab: &[u8]) -> Result<bool, StepError> {
    let kept = Ledger::on(machine).line_of_kept_mount(mount, fstab)?;
    let lines = kept.as_ref().map_or(fstab, String::as_bytes);
    let in_memory = fstab::memory_type(lines, mount).filter(|_| is_mounted(mount) && has_files(machine, mount));
    let stays = in_memory.as_ref() == Some(&mount.filesystem);
    if in_memory.is_some() && !stays && Ledger::of(machine).is_some() {
        return Err(StepError::FilesInMemory { point: mount.point.clone() });
    }
    Ok(stays)
}

fn has_files(machine: &Machine, mount: &Mount) -> bool {
    fs_err::read_dir(machine.inside(&mount.point)).is_ok_and(|mut entries| entries.next().is_some())
}

fn with_kept_options(machine: &Machine, mount: &Mount, text: &[u8]) -> Result<Mount, StepError> {
    let ledger = Ledger::of(machine).filter(|_| mount.has_default_options());
    let kept = ledger.map(|ledger| ledger.mount_of_others(mount, text)).transpose()?.flatten();
    Ok(kept.unwrap_or_else(|| mount.clone()))
}

fn holds(machine: &Machine, mount: &Mount, memo: &StepDetails) -> Result<bool, StepError> {
    let found = fstab::read(machine)?;
    let mount = &with_kept_options(machine, mount, &found)?;
    let there = !machine.is_live() || is_mounted(mount) || may_be_absent(mount);
    let has_flags =
        memo.mount_flags.as_ref().is_none_or(|earlier| flags(&mount.point).is_none_or(|now| now == *earlier));
    Ok(found == with_line(&found, mount) && there && has_flags && !lacks_protection(machine, mount)?)
}

/// `nofail` only ignores a missing device, not other errors.
fn may_be_absent(mount: &Mount) -> bool {
    let forgiving = mount.options.split(',').any(|option| option == "nofail");
    let device = device_path(&mount.device);
    forgiving && device.starts_with("/dev/") && !std::path::Path::new(&device).exists()
}

fn is_mounted(mount: &Mount) -> bool {
    let (file, column, path) = if is_swap(mount) {
        ("/proc/swaps", 0, device_path(&mount.device))
    } else {
        ("/proc/self/mountinfo", 4, mount.point.clone())
    };
    // The kernel lists paths without links. Resolving them comes second, because it may wait for a file server.
    lists(file, column, path.trim_end_matches('/'))
        || fs_err::canonicalize(&path).is_ok_and(|path| lists(file, column, &path.to_string_lossy()))
}

pub(in crate::apply) fn is_mount_point(path: &std::path::Path) -> bool {
    path.to_str().is_some_and(|path| lists("/proc/self/mountinfo", 4, path))
}

fn lists(file: &str, column: usize, name: &str) -> bool {
    let name = escape(name);
    let text = fs_err::read_to_string(file).unwrap_or_default();
    text.lines().any(|line| line.split_whitespace().nth(column) == Some(&name))
}

/// Returns the text with the line of this mount, which replaces one for the same mount point (for swap: the same device).
fn with_line(text: &[u8], mount: &Mount) -> Vec<u8> {
    let line = fstab::line(mount);
    match fstab::lines_like(text, &line)[..] {
        [found] if fstab::is_same(found, &line) => text.to_vec(),
        _ => fstab::replaced(text, &line, format!("{line}\n").as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_line(text: &str, mount: &Mount) -> String {
        String::from_utf8(super::with_line(text.as_bytes(), mount)).unwrap()
    }

    #[test]
    fn a_line_is_added_once_and_replaced() {
        let mut mount = Mount {
            device: "/dev/sdb1".to_owned(),
            point: "/my data".to_owned(),
            filesystem: "ext4".to_owned(),
            options: "defaults".to_owned(),
            dump: "0".to_owned(),
            pass: "2".to_owned(),
        };
        let one = with_line("# comment /my\\040data\nproc /proc proc\n", &mount);
        let tail = "/dev/sdb1\t/my\\040data\text4\tdefaults\t0\t2\n";
        assert_eq!(one, format!("# comment /my\\040data\nproc /proc proc\n{tail}"));
        assert_eq!(with_line(&one, &mount), one);
        mount.device = "server:/x".to_owned();
        assert!(with_line(&one, &mount).ends_with("server:/x\t/my\\040data\text4\tdefaults\t0\t2\n"));
        assert_eq!(with_line(&one, &mount).lines().count(), 3);
    }

    #[test]
    fn nofail_forgives_a_missing_device_only() {
        let mount = |device: &str, options: &str| Mount {
            device: device.to_owned(),
            point: "/x".to_owned(),
            filesystem: "auto".to_owned(),
            options: options.to_owned(),
            dump: String::new(),
            pass: String::new(),
        };
        assert!(may_be_absent(&mount("/dev/no-such", "defaults,nofail")));
        assert!(may_be_absent(&mount("LABEL=no-such", "nofail")));
        assert!(!may_be_absent(&mount("/dev/no-such", "defaults")));
        assert!(!may_be_absent(&mount("/dev/null", "nofail")));
        assert!(!may_be_absent(&mount("server:/x", "nofail")));
    }
}
