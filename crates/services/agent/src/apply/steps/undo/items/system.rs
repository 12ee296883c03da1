//! Undoes mounts, commands, the time zone and the entry in `/etc/hosts`.

use std::io;

use muster_cloudinit::{Effect, StepKind};
use tokio::time::Instant;

use super::{Assessment, NO_RECORD, Undoer};
use crate::apply::limit::COMMAND_TIMEOUT;
use crate::apply::steps::StepError;
use crate::apply::steps::blocks::Block;
use crate::apply::steps::context::Machine;
use crate::apply::steps::files::{self, Access, resolve};
use crate::apply::steps::kinds::mount;
use crate::apply::steps::kinds::system::hostname;
use crate::apply::steps::undo::change::{Change, MountChange, link_key, mount_key};
use crate::apply::steps::undo::files::{link_value, undo_link};
use crate::apply::steps::undo::fstab;
use crate::apply::steps::undo::system::run;
use crate::apply::{run_briefly, shell};

const LOCALTIME: &str = "/etc/localtime";
/// The state `LISTEN` in `/proc/net/tcp`.
const LISTENS: &str = "0A";

/// Whether a program other than the agent may listen on the port. The agent closes its own ports.
pub(super) fn is_listening(machine: &Machine, port: u16) -> Result<bool, StepError> {
    let ending = format!(":{port:04X}");
    let descriptors = fs_err::read_dir(machine.inside("/proc/self/fd")).into_iter().flatten().flatten();
    let own: Vec<_> = descriptors.filter_map(|entry| fs_err::read_link(entry.path()).ok()).collect();
    let listens = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        matches!(fields[..], [_, address, _, LISTENS, _, _, _, _, _, inode, ..]
            if address.ends_with(&ending) && !own.contains(&format!("socket:[{inode}]").into()))
    };

    let mut sockets = String::new();
    for path in ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| machine.inside(path)) {
        match fs_err::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            text => sockets += &text.map_err(StepError::read(&path))?,
        }
    }
    Ok(sockets.lines().any(listens))
}

/// Whether the volume group is active, or is expected by `/etc/fstab` while its disks are missing.
pub(super) fn has_volume(machine: &Machine, name: &str) -> Result<bool, StepError> {
    let devices = format!("/dev/{name}/");
    Ok(machine.inside(&devices).is_dir() || String::from_utf8_lossy(&fstab::read(machine)?).contains(&devices))
}

pub(super) fn assess_mount_flags(point: &str, earlier: &str) -> Assessment {
    if mount::is_restricted(point, earlier) {
        Assessment::Undo("somebody has restricted this mount, and it gets the options of the file back")
    } else {
        Assessment::Gone
    }
}

impl Undoer<'_> {
    fn mount(&self, target: &str) -> Result<Option<MountChange>, StepError> {
        Ok(if let Some(Change::Mount(mount)) = self.ledger().get(&mount_key(target))? { Some(mount) } else { None })
    }

    pub(super) fn assess_mount(&self, target: &str) -> Result<Assessment, StepError> {
        let Some(mount) = self.mount(target)? else { return Ok(Assessment::Gone) };
        let text = fstab::read(self.machine)?;
        let found = mount.written.first().map(|line| fstab::lines_like(&text, line).concat()).unwrap_or_default();
        let is_listed = !found.is_empty() && found != mount.before;
        let is_mounted = !mount.was_mounted && self.ledger().mounted(target).is_some();
        Ok(if is_listed && !mount.has_written(&found) {
            Assessment::Stays("somebody has changed its line in /etc/fstab")
        } else if is_mounted {
            Assessment::Undo("it leaves /etc/fstab, and is unmounted unless it is in use or has files only in memory")
        } else if is_listed {
            Assessment::Undo("/etc/fstab gets its earlier line back, or none")
        } else if self.ledger().is_protected(target)? {
            Assessment::Undo("its folder accepts writes again while nothing is mounted there")
        } else if found.is_empty() && !mount.was_mounted {
            self.assess_folder(&self.machine.inside(target))?
        } else {
            Assessment::Gone
        })
    }

    pub(super) async fn undo_mount(&self, target: &str) -> Result<Option<&'static str>, StepError> {
        let ledger = self.ledger();
        let Some(mount) = self.mount(target)? else { return Ok(None) };
        let remaining = ledger.undo_mount(&mount).await?;
        ledger.file(&resolve(self.machine, fstab::FSTAB)?)?.map_or(Ok(()), |file| self.release(file))?;
        if remaining.is_none() {
            self.remove_empty_folders(&self.machine.inside(target))?;
            ledger.remove(&Change::Mount(mount))?;
        }
        Ok(remaining)
    }

    pub(super) async fn undo_mount_flags(&self, point: &str, effect: &Effect) -> Option<&'static str> {
        let options = format!("remount,{}", effect.value.as_ref()?.expose());
        (!run(self.machine, "mount", &["-o", &options, "--", point]).await).then_some("it cannot be mounted again")
    }

    /// Whether the node has a name or a file `/etc/hostname` from the cluster that the document would not give it.
    pub(super) fn has_host_name(&self, name: &str) -> Result<bool, StepError> {
        let file = self.recorded("/etc/hostname")?;
        let wanted = self.wanted.iter().find_map(|step| match &step.kind {
            StepKind::Hostname(hostname) => Some(hostname),
            _ => None,
        });
        if let Some(wanted) = wanted {
            return Ok(!wanted.create_file && file.is_some_and(|(_, file)| file.original.is_none()));
        }
        let is_renamed = name != self.machine.node().as_str() && hostname::is_named(name);
        Ok(is_renamed
            || file.is_some_and(|(found, file)| file.is_written(&found.content) && !file.is_original(&found.content)))
    }

    pub(super) fn assess_timezone(&self) -> Result<Assessment, StepError> {
        let Some(Change::Link { path, value }) = self.ledger().get(&link_key(&self.machine.inside(LOCALTIME)))? else {
            return Ok(Assessment::Stays(NO_RECORD));
        };
        let is_own = value.undone(&link_value(&path)?).is_some();
        Ok(if is_own { Assessment::Undo("the earlier time zone returns") } else { Assessment::Gone })
    }

    pub(super) fn undo_timezone(&self) -> Result<(), StepError> {
        match self.ledger().get(&link_key(&self.machine.inside(LOCALTIME)))? {
            Some(Change::Link { path, value }) => undo_link(&path, &value),
            _ => Ok(()),
        }
    }

    pub(super) fn assess_hosts_entry(&self) -> Result<Assessment, StepError> {
        let text = files::read(&resolve(self.machine, "/etc/hosts")?)?.unwrap_or_default();
        Ok(if Block::find(&text).exists() { Assessment::Undo("its line leaves /etc/hosts") } else { Assessment::Gone })
    }

    pub(super) fn undo_hosts_entry(&self) -> Result<(), StepError> {
        let path = resolve(self.machine, "/etc/hosts")?;
        let Some(text) = files::read(&path)? else { return Ok(()) };
        let text = self.ledger().rescue_from_block(&path, text, &[])?;
        files::update(self.machine, &path, &Block::find(&text).replaced(b""), Access::public()).map(drop)
    }

    pub(super) async fn run_undo(&self, effect: &Effect) -> Result<(), StepError> {
        let Some(command) = &effect.value else { return Ok(()) };
        // The script is passed in a file, because other users can see arguments.
        let path = self.folder.join("undo");
        let script = format!("cd {}\n{}\n", shell::quote(self.machine.root()), command.expose());
        shell::write_private(&path, &script).map_err(StepError::write(&path))?;
        let result = run_briefly(&format!(". {}", shell::quote(&path)), Instant::now() + COMMAND_TIMEOUT).await;
        result.map_err(|reason| StepError::Undo { reason })
    }
}
