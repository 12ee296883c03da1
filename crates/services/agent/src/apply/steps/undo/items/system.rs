//! Undoes units, mounts, commands, the time zone and the entry in `/etc/hosts`.

use std::io;

use muster_cloudinit::{Effect, StepKind};
use tokio::time::Instant;

use super::declared_units::failure;
use super::{Assessment, NO_RECORD, Undoer};
use crate::apply::limit::COMMAND_TIMEOUT;
use crate::apply::steps::blocks::Block;
use crate::apply::steps::context::Machine;
use crate::apply::steps::files::{self, Access, resolve};
use crate::apply::steps::undo::change::{Change, MountChange, link_key, mount_key};
use crate::apply::steps::undo::files::{link_value, undo_link};
use crate::apply::steps::undo::system::{run, systemctl};
use crate::apply::steps::undo::{Ledger, fstab};
use crate::apply::steps::{StepError, mounts, names, services};
use crate::apply::{run_briefly, shell};

/// The script of a recipe's unit leaves a file here, without which the unit does not start.
const UNITS_DONE: &str = "/var/lib/muster-units";
/// The drop-in that asks for that file. It is written after the script, unless the image has it.
const HOLD_FILE: &str = "muster-configured.conf";
const LOCALTIME: &str = "/etc/localtime";
/// The state `LISTEN` in `/proc/net/tcp`.
const LISTENS: &str = "0A";

/// Before the first script that starts a unit is written, records that the unit is the cluster's. One that an existing
/// host uses already is not.
pub(in crate::apply) async fn record_unit(machine: &Machine, kind: &StepKind) -> Result<(), StepError> {
    let StepKind::File(file) = kind else { return Ok(()) };
    let Some(unit) = file.unit().filter(|_| file.starts_unit() && !machine.inside(&file.path).exists()) else {
        return Ok(());
    };
    let_existing_unit_start(machine, &unit)?;
    let ledger = Ledger::on(machine);
    for question in ["is-active", "is-enabled"] {
        if ledger.is_existing_host && systemctl(machine, &[question, "--", &unit]).await {
            return Ok(());
        }
    }
    ledger.put(Change::Unit(unit))
}

/// A unit that the machine had, such as sshd, must start as before if the run fails before the unit's script. It need not be
/// active or enabled: a socket may start it.
fn let_existing_unit_start(machine: &Machine, unit: &str) -> Result<(), StepError> {
    // On a machine that Muster has created, the packages of recipes may be in the image, and must wait like new ones.
    if !Ledger::on(machine).is_existing_host && !matches!(unit, "ssh.service" | "sshd.service") {
        return Ok(());
    }
    let is_held_by_image = machine.inside(&format!("/etc/systemd/system/{unit}.d/{HOLD_FILE}")).exists();
    if is_held_by_image
        || is_defined_by_cluster(machine, unit)?
        || !services::unit_state(machine, unit).map_err(failure)?.exists
    {
        return Ok(());
    }

    let done = machine.inside(UNITS_DONE);
    let path = done.join(unit.trim_end_matches(".service"));
    if path.exists() {
        return Ok(());
    }
    fs_err::create_dir_all(done)
        .and_then(|()| muster_stdx::write_atomic(&path, b"", 0o644))
        .map_err(StepError::write(&path))
}

fn is_defined_by_cluster(machine: &Machine, unit: &str) -> Result<bool, StepError> {
    let unit_file = |folder: &str| machine.inside(folder).join("systemd/system").join(unit);
    let is_of_package = unit_file("/lib").exists() || unit_file("/usr/lib").exists();
    let record = Ledger::on(machine).file(&unit_file("/etc"))?;
    Ok(!is_of_package && record.is_some_and(|file| file.original.is_none()))
}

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
    if mounts::is_restricted(point, earlier) {
        Assessment::Undo("somebody has restricted this mount, and it gets the options of the file back")
    } else {
        Assessment::Gone
    }
}

impl Undoer<'_> {
    pub(super) fn assess_unit(&self, name: &str) -> Result<Assessment, StepError> {
        let machine = self.machine;
        let state = self.unit_state(name)?;
        if !state.is_active && (!state.is_enabled || self.is_unit_of_host(name)?) {
            return Ok(Assessment::Gone);
        }

        let has_defined = is_defined_by_cluster(machine, name)?;
        let has_started = self.ledger().get(&Change::Unit(name.to_owned()).key())?.is_some();
        Ok(if has_started && self.is_unit_of_host(name)? {
            Assessment::Undo("it is stopped")
        } else if has_defined || has_started {
            Assessment::Undo("it is stopped and disabled")
        } else {
            Assessment::OnRequest("it may have run before the cluster configured it")
        })
    }

    pub(super) async fn undo_unit(&self, name: &str) -> Result<(), StepError> {
        let record = self.ledger().get(&Change::Unit(name.to_owned()).key())?;
        let was_only_started = record.is_some() && self.is_unit_of_host(name)?;
        if !was_only_started {
            // Without its file, a unit cannot be disabled, but can still run.
            systemctl(self.machine, &["disable", "--", name]).await;
        }
        if !systemctl(self.machine, &["stop", "--", name]).await {
            return Err(StepError::UnitRuns);
        }
        // Units of other origins have no such file.
        fs_err::remove_file(self.machine.inside(UNITS_DONE).join(name.trim_end_matches(".service"))).ok();
        let of_host = self.ledger().get(&Change::UnitOfHost(name.to_owned()).key())?;
        record.iter().chain(&of_host).try_for_each(|record| self.ledger().remove(record))
    }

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
        let is_renamed = name != self.machine.node().as_str() && names::is_named(name);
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
