//! Decides whether one item that has left the document can be undone, and undoes it.

mod attributes;
pub(super) mod copies;
mod files;
mod settings;
mod system;
mod taken_over;
mod undoer;

use muster_cloudinit::{AccountField, Effect, FileStep, Item, Package, Packages};

pub(in crate::apply) use undoer::{Assessment, Undoer};

use super::change::Account;
use super::ledger::Ledger;
use crate::apply::steps::StepError;
use crate::apply::steps::kinds::copy::departure::Extent;
use crate::apply::steps::kinds::paths::lines::LineFiles;
use crate::apply::steps::kinds::software::{installed, packages};
use crate::apply::steps::kinds::{copy, ensure, paths};
use crate::apply::steps::kinds::{reload, unit};

const NO_RECORD: &str = "there is no record of what was there before";

impl Undoer<'_> {
    fn ledger(&self) -> Ledger<'_> {
        Ledger::on(self.machine)
    }

    /// Changes nothing, but may block.
    pub(in crate::apply) fn assess(&self, effect: &Effect) -> Result<Assessment, StepError> {
        self.assess_with(effect, &mut LineFiles::default())
    }

    /// The same for one of many items, whose files of lines are read only once.
    pub(in crate::apply) fn assess_with(
        &self,
        effect: &Effect,
        files: &mut LineFiles,
    ) -> Result<Assessment, StepError> {
        let machine = self.machine;
        let value = effect.value.as_ref().map_or("", |value| value.expose());
        let stays_if = |exists: bool, reason| Ok(if exists { Assessment::Stays(reason) } else { Assessment::Gone });
        match &effect.item {
            Item::File(path) | Item::Addition { path, .. } if self.ledger().is_redirected(&machine.inside(path))? => {
                Ok(Assessment::Stays("a link now leads from this path to another file"))
            }
            // The host had it, so it was never written.
            Item::File(path)
                if value == FileStep::ONCE && machine.inside(path).exists() && self.recorded(path)?.is_none() =>
            {
                Ok(Assessment::Gone)
            }
            Item::File(path) => self.assess_file(path),
            Item::Addition { path, sha256 } => self.assess_addition(path, sha256),
            Item::Mode(path) | Item::Owner { path, .. } => self.assess_attribute(&effect.item, path),
            Item::Mount(target) => self.assess_mount(target),
            Item::Absence(path) => self.assess_absence(path),
            Item::KeysFile(user) => Ok(self.assess_keys_file(user)),
            Item::MountFlags(point) => Ok(system::assess_mount_flags(point, value)),
            Item::FirstPassword { user, sha256 } => self.assess_first_password(user, sha256),
            Item::Creation { user, uid, .. } => self.assess_creation(user, *uid),
            Item::Hostname { .. } => {
                stays_if(self.has_host_name(value)?, "the file says to leave the name or its file as it is")
            }
            Item::Unit(name) => unit::removal::assess(self, name),
            Item::UnitState(name) => unit::removal::assess_state(self, name),
            Item::Software { folder, .. } => installed::removal::assess(self, &effect.item, folder),
            Item::Copy { .. } | Item::Leftovers(_) => copy::removal::assess(self, &effect.item),
            Item::Processes(step) => {
                stays_if(reload::has_processes(machine, step), "programs that it has started still run")
            }
            Item::FailedReload(_) => Ok(Assessment::Stays("the software may still use the removed files")),
            Item::Folder(path) => paths::folder::assess(self, path),
            Item::Attribute { path, which } => paths::attributes::assess(self, path, *which),
            Item::Link(path) => paths::link::assess(self, path),
            Item::Line { path, rule } => files.assess(self, path, rule),
            Item::Hold(name) => packages::hold::assess(machine, name),
            Item::AbsentPackage(name) => packages::absent::assess(self, name),
            Item::PackageFile(name) => {
                stays_if(packages::file::is_installed(machine, name)?, "other software may need it")
            }
            Item::Ensured(name) => ensure::assess(self, name, effect),
            Item::Timezone => self.assess_timezone(),
            Item::HostsEntry => self.assess_hosts_entry(),
            Item::Setting { user, field } => self.assess_setting(user, *field, value),
            Item::User(name) => {
                let is_own = self.ledger().has_created_user(name);
                if is_own && machine.directory().user(name)?.is_none() {
                    return stays_if(
                        machine.directory().group(name)?.is_some(),
                        "the account is gone, but not its group",
                    );
                }
                stays_if(is_own, "files may belong to the account")
            }
            Item::Group(name) => {
                let is_own = self.ledger().has_created(&Account::Group(name.clone()));
                stays_if(is_own && machine.directory().group(name)?.is_some(), "files may belong to the group")
            }
            Item::Home(path) => {
                stays_if(self.ledger().has_created_user(value) && machine.inside(path).exists(), "it may hold data")
            }
            Item::Package(name) => {
                let list = Packages::new(vec![Package { name: name.clone(), version: None }]);
                stays_if(packages::missing(machine, &list)?.is_empty(), "other software may need it")
            }
            Item::Command(_) | Item::Reload(_) if effect.value.is_some() => Ok(Assessment::Undo("its `undo` runs")),
            Item::Command(_) | Item::Reload(_) => Ok(Assessment::Stays("it has no `undo`")),
            Item::Volume(name) => {
                stays_if(system::has_volume(machine, name)?, "it keeps its data until `muster volume rm`")
            }
            Item::Port(port) => stays_if(system::is_listening(machine, *port)?, "it answers without a login"),
        }
    }

    /// Drops the records of an item of which nothing is left.
    pub(in crate::apply) async fn forget(&self, item: &Item) -> Result<(), StepError> {
        match item {
            Item::File(path) => self.forget_file(path),
            Item::Copy { .. } | Item::Leftovers(_) => copy::removal::forget(self, item),
            Item::UnitState(name) => unit::removal::forget(self, name).await,
            _ => self.drop_record(item),
        }
    }

    /// For the items whose kinds have one record for each. If one returns later, what the node has then is the host's.
    pub(in crate::apply) fn drop_record(&self, item: &Item) -> Result<(), StepError> {
        let key = match item {
            Item::Attribute { path, which } => paths::attributes::key(path, *which),
            Item::Link(path) => paths::link::key(path),
            Item::Line { path, rule } => paths::lines::key(path, rule),
            Item::Hold(name) => packages::hold::key(name),
            Item::AbsentPackage(name) => packages::absent::key(name),
            Item::Ensured(name) => ensure::key(name),
            Item::Leftovers(_) => return copy::removal::give_up(self, item),
            _ => return Ok(()),
        };
        self.ledger().remove_record(&key)
    }

    /// For an item that was assessed as `Undo`, `TakeOut`, `Shared` or `OnRequest`. Can be repeated. Returns why it stays after all, if so.
    pub(in crate::apply) async fn undo(&self, effect: &Effect) -> Result<Option<&'static str>, StepError> {
        let mut files = LineFiles::default();
        let reason = self.undo_with(effect, &mut files).await?;
        files.write(self).await.map(|()| reason)
    }

    /// The same for one of many items. The caller writes the `files` of lines.
    pub(in crate::apply) async fn undo_with(
        &self,
        effect: &Effect,
        files: &mut LineFiles,
    ) -> Result<Option<&'static str>, StepError> {
        match &effect.item {
            Item::File(path) => return self.undo_file(path).await,
            Item::Mount(target) => return self.undo_mount(target).await,
            Item::Addition { path, sha256 } => self.undo_addition(path, sha256).await?,
            Item::Mode(path) | Item::Owner { path, .. } => self.undo_attribute(&effect.item, path)?,
            Item::Absence(path) => return self.undo_absence(path).await,
            Item::KeysFile(user) => return self.undo_keys_file(user),
            Item::MountFlags(point) => return Ok(self.undo_mount_flags(point, effect).await),
            Item::FirstPassword { user, .. } => self.undo_setting(user, AccountField::Password).await?,
            Item::Unit(name) => unit::removal::stop(self, name).await?,
            Item::UnitState(name) => return unit::removal::restore_state(self, name).await,
            Item::Software { folder, .. } => return installed::removal::remove(self, &effect.item, folder).await,
            Item::Copy { .. } | Item::Leftovers(_) => {
                return copy::removal::remove(self, &effect.item, Extent::Pruned).await;
            }
            Item::Timezone => self.undo_timezone()?,
            Item::HostsEntry => self.undo_hosts_entry()?,
            Item::Setting { user, field } => self.undo_setting(user, *field).await?,
            Item::Folder(path) => return paths::folder::undo(self, path),
            Item::Attribute { path, which } => paths::attributes::undo(self, path, *which)?,
            Item::Link(path) => paths::link::undo(self, path).await?,
            Item::Line { path, rule } => files.undo(self, path, rule)?,
            Item::Hold(name) => packages::hold::release(self.machine, name).await?,
            Item::AbsentPackage(name) => return packages::absent::undo(self, name).await,
            Item::Command(_) | Item::Reload(_) => self.run_undo(effect).await?,
            Item::Ensured(_) => {
                unit::watched_folders::before_command(self.machine, self.wanted)?;
                let undone = self.run_undo(effect).await;
                unit::watched_folders::after_command(self.machine).and(undone)?;
            }
            Item::User(_)
            | Item::Group(_)
            | Item::Home(_)
            | Item::Package(_)
            | Item::PackageFile(_)
            | Item::Port(_)
            | Item::Processes(_)
            | Item::FailedReload(_)
            | Item::Volume(_)
            | Item::Creation { .. }
            | Item::Hostname { .. } => {
                return Ok(Some("Muster cannot remove it"));
            }
        }
        Ok(None)
    }
}
