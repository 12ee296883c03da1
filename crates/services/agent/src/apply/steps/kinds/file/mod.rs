//! Writes a whole file, or appends to one.

pub(in crate::apply) mod append;
pub(in crate::apply) mod found;

use std::path::Path;

use async_trait::async_trait;
use muster_api::{Difference, Notice};
use muster_cloudinit::{FileStep, Item};
use nix::errno::Errno;
use nix::sys::statfs::{PROC_SUPER_MAGIC, SYSFS_MAGIC, TMPFS_MAGIC, statfs};
use nix::unistd::{AccessFlags, access};

use crate::apply::journal::StepDetails;
use crate::apply::steps::files::{Access, resolve};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::safe_path::SafePath;
use crate::apply::steps::undo::takeover::{SetAside, have_same_settings, notice};
use crate::apply::steps::undo::{Ledger, is_present};
use crate::apply::steps::{Applied, Context, Machine, StepError, files};

#[async_trait]
impl Applies for FileStep {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        let holds = if self.append {
            append::holds(machine, self, done.unwrap_or(&StepDetails::default()))?
        } else {
            files::holds(machine, self)?
        };
        if !holds && matches!(is_present(&machine.inside(&self.path)), Ok(false)) {
            return Ok(vec![Difference::new(&self.path, "is written").lacking(&Item::File(self.path.clone()))]);
        }
        Ok(unless(holds, &self.path, "is written"))
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        let notices = takeover(machine, self).ok().flatten().into_iter().collect();
        Forecast { notices, ..Forecast::of_checks([check_path(machine, self), Access::of(machine, self).map(drop)]) }
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        if self.is_once && files::holds(machine, self)? {
            return Ok(Applied::default());
        }
        Ledger::on(machine).record_target(machine.inside(&self.path))?;
        let applied = if self.append { append::apply(self, context)? } else { Applied::changed(write(machine, self)?) };
        require_read_by_sshd(machine, self)?;
        Ok(applied)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                r#"write_files: [{path: /srv/d/a, content: one}, {path: /srv/list, append: true, content: "1\n"}]"#,
                r#"write_files: [{path: /srv/d/a, content: two}, {path: /srv/list, append: true, content: "2\n"}]"#,
            ],
            setup: "echo 0 > srv/list",
            existing: "mkdir srv/d; echo theirs > srv/d/a",
            by_hand: "echo edited > srv/d/a",
            probe: "cat srv/list srv/d/a",
            shows: ["0 1 one", "0 2 two"],
            kept: &[],
        }
    }
}

/// Returns whether the file was different.
fn write(machine: &Machine, file: &FileStep) -> Result<bool, StepError> {
    let path = resolve(machine, &file.path)?;
    let mut access = Access::of(machine, file)?;
    if !path.exists()
        && let Some(former) = SetAside::read(machine)?.last_access(&path)
    {
        access = access.as_before(file, former);
    }
    files::put(machine, &path, &file.content, access)
}

/// What a plan says if the host has this file or text by itself.
fn takeover(machine: &Machine, file: &FileStep) -> Result<Option<Notice>, StepError> {
    let path = resolve(machine, &file.path)?;
    let Some(ledger) = Ledger::of(machine).filter(|_| !file.is_once) else { return Ok(None) };
    let known = ledger.file(&path)?.unwrap_or_default();
    let is_known = known.written.is_some() || known.additions.iter().any(|addition| addition.content == file.content);
    if is_known || ledger.is_shared(&path) {
        return Ok(None);
    }

    let Some(found) = files::read(&path)? else { return Ok(None) };
    let item = Item::File(file.path.clone());
    Ok(if file.append {
        ledger.is_text_of_host(&path, &found, &file.content)?.then(|| notice(&item, "text that the file has"))
    } else {
        have_same_settings(&found, &file.content).then(|| notice(&item, "the host's file"))
    })
}

fn check_path(machine: &Machine, file: &FileStep) -> Result<(), StepError> {
    let path = files::resolve(machine, &file.path)?;
    SafePath::find(&path)?.map(|spot| spot.found()).transpose()?;
    let existing = path.ancestors().find(|above| above.exists());
    let is_read_only = existing.is_some_and(|existing| access(existing, AccessFlags::W_OK) == Err(Errno::EROFS));
    if is_read_only && !files::holds(machine, file).unwrap_or(false) {
        return Err(StepError::write(&path)(Errno::EROFS.into()));
    }
    Ok(())
}

/// Older systems have no such folder in the settings of sshd, so `ssh_pwauth` would have no effect.
fn require_read_by_sshd(machine: &Machine, file: &FileStep) -> Result<(), StepError> {
    let ignores =
        |settings: String| !settings.lines().any(|line| line.trim_start().to_lowercase().starts_with("include"));
    if file.path.starts_with("/etc/ssh/sshd_config.d/")
        && fs_err::read_to_string(machine.inside("/etc/ssh/sshd_config")).is_ok_and(ignores)
    {
        return Err(StepError::UnreadBySshd { path: file.path.clone() });
    }
    Ok(())
}

/// Whether a file belongs to the kernel, is a mount point, or is on a memory file system, and is therefore lost at reboot.
/// That also holds for files which systems write or delete at boot, and for one that a power failure has left empty.
pub(in crate::apply) fn is_made_at_boot(machine: &Machine, path: &str) -> bool {
    const RENEWED: [&str; 6] = ["/etc/hostname", "/etc/hosts", "/etc/resolv.conf", "/run", "/tmp", "/var/tmp"];
    let is_renewed = RENEWED.iter().any(|renewed| Path::new(path).starts_with(renewed));
    let path = resolve(machine, path).unwrap_or_else(|_| machine.inside(path));
    if is_renewed || fs_err::metadata(&path).is_ok_and(|found| found.len() == 0) {
        return true;
    }
    let folder = path.ancestors().skip(1).find(|folder| folder.is_dir());
    let kind = folder.and_then(|folder| statfs(folder).ok()).map(|found| found.filesystem_type());
    let passing = [TMPFS_MAGIC, PROC_SUPER_MAGIC, SYSFS_MAGIC];
    kind.is_some_and(|kind| passing.contains(&kind)) || super::mount::is_mount_point(&path)
}
