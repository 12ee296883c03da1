//! Undoes the records that are left when the items of a leaving host are undone, the newest first, and lists what remains.

use std::path::{Path, PathBuf};

use muster_cloudinit::host;

use super::change::{Account, Change, FileChange};
use super::file_systems::FileSystems;
use super::files::{undo_folder, undo_link};
use super::ledger::Ledger;
use super::system::{run, systemctl};
use super::takeover::SetAside;
use crate::apply::steps::context::Machine;
use crate::apply::steps::kinds::copy;
use crate::apply::steps::{StepError, accounts};

/// What happens to changes on file systems that other hosts may see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SharedFiles {
    /// Other nodes may still use them.
    Keep,
    Undo,
    /// If there are any, nothing is undone.
    Undecided,
}

#[derive(Debug, Default)]
pub struct Restored {
    pub remaining: Vec<Remaining>,
    /// The shared files and folders that are as before, whatever other hosts report about them.
    pub shared: Vec<PathBuf>,
    /// One line of JSON for the next agent, if the host joins the cluster again.
    pub handover: String,
}

/// A change that was not undone.
#[derive(Debug)]
pub struct Remaining {
    /// The file, folder or mount point that it concerns.
    pub path: Option<PathBuf>,
    /// The whole description, for people.
    pub text: String,
}

/// Whether the host has changed files that other hosts may see.
pub(in crate::apply) fn has_shared_files(machine: &Machine) -> Result<bool, StepError> {
    let systems = FileSystems::read(machine);
    Ok(Ledger::on(machine).all()?.iter().any(|change| is_shared(&systems, change)))
}

fn is_shared(systems: &FileSystems, change: &Change) -> bool {
    match change {
        Change::Copy(copy) if copy.is_tree => systems.has_shared_part(&copy.folder),
        change => change.path().is_some_and(|path| systems.is_shared(path)),
    }
}

/// `None` if there are shared files, and `shared` leaves them undecided.
pub(in crate::apply) async fn restore(machine: &Machine, shared: SharedFiles) -> Result<Option<Restored>, StepError> {
    let mut restored = Restored::default();
    let Some(ledger) = Ledger::of(machine) else { return Ok(Some(restored)) };
    let (changes, systems) = (ledger.all()?, FileSystems::read(machine));
    if shared == SharedFiles::Undecided && has_shared_files(machine)? {
        return Ok(None);
    }
    for change in &changes {
        let sharing = is_shared(&systems, change).then_some(shared);
        match undo(&ledger, change, sharing).await? {
            // The record stays, so that a repeated call lists it again.
            Some(text) => restored.add(change, text),
            None if matches!(change, Change::File(_) | Change::Copy(_) | Change::Folder(_) | Change::Mount(_)) => {
                restored.shared.extend(sharing.and(change.path()).map(Path::to_owned));
                ledger.forget(change)?;
            }
            None => {}
        }
    }
    let set_aside = SetAside::read(machine)?;
    let set_aside = set_aside.restore(machine, |path| shared != SharedFiles::Undo && systems.is_shared(path))?;
    for (path, reason) in &set_aside {
        let text = reason.as_ref().map(|reason| format!("{}: {reason}", path.display()));
        restored.remaining.extend(text.map(|text| Remaining { path: Some(path.clone()), text }));
    }
    // Last, because the password for `sudo` may change, and a repetition after an error needs it.
    if changes.iter().any(|change| matches!(change, Change::Field { .. } | Change::Member { .. })) {
        let _lock = accounts::lock(machine).await?;
        ledger.undo_accounts(&changes)?;
    }
    let damaged = ledger.damaged_records();
    let lost = damaged.list().map_err(StepError::read(damaged.folder()))?.len();
    restored.note((lost > 0).then(|| format!("the changes whose records were damaged ({lost})")));
    let paths: Vec<&Path> =
        changes.iter().filter_map(Change::path).chain(set_aside.keys().map(PathBuf::as_path)).collect();
    reload_daemons(machine, &paths).await;
    Ok(Some(restored))
}

/// Makes systemd, sshd and the NFS server read their settings after these files were undone.
pub(super) async fn reload_daemons(machine: &Machine, paths: &[&Path]) {
    let has_changed = |folder| paths.iter().any(|path| path.starts_with(machine.inside(folder)));
    if ["/etc/systemd", "/etc/fstab", "/lib/systemd", "/usr"].into_iter().any(has_changed) {
        systemctl(machine, &["daemon-reload"]).await;
    }
    if ["/etc/exports", "/etc/exports.d"].into_iter().any(has_changed)
        && machine.is_live()
        && systemctl(machine, &["is-active", "nfs-server"]).await
    {
        run(machine, "exportfs", &["-ra"]).await;
    }
    if has_changed("/etc/ssh") && machine.is_live() {
        run(machine, "sh", &["-c", &host::script(host::RELOAD_SSHD_UNIT)]).await;
    }
}

impl Restored {
    /// Lists what concerns no recorded path.
    pub(in crate::apply) fn note(&mut self, texts: impl IntoIterator<Item = String>) {
        self.remaining.extend(texts.into_iter().map(|text| Remaining { path: None, text }));
    }

    /// Leaves out folders whose content is listed.
    fn add(&mut self, change: &Change, text: String) {
        let is_listed = |folder: &Path| {
            self.remaining.iter().filter_map(|known| known.path.as_ref()).any(|path| path.starts_with(folder))
        };
        if !matches!(change, Change::Folder(folder) if is_listed(folder)) {
            let path = match change {
                Change::Mount(mount) => Some(PathBuf::from(&mount.target)),
                _ => change.path().map(Path::to_owned),
            };
            self.remaining.push(Remaining { path, text });
        }
    }
}

/// Returns what remains of a change. `sharing` is `None` for what only this host sees.
async fn undo(ledger: &Ledger<'_>, change: &Change, sharing: Option<SharedFiles>) -> Result<Option<String>, StepError> {
    Ok(match change {
        Change::File(file) => undo_file(ledger, file, sharing)?,
        Change::Copy(place) => copy::removal::leave(ledger.machine, place, sharing == Some(SharedFiles::Keep))?,
        Change::Folder(path) if sharing != Some(SharedFiles::Keep) && undo_folder(path) => None,
        Change::Folder(path) => {
            Some(format!("{}: a folder that the cluster has created, and others use", path.display()))
        }
        Change::Deleted(path) if sharing == Some(SharedFiles::Keep) => {
            ledger.save_deleted(path)?.map(|text| format!("{}: {text}", path.display()))
        }
        Change::Deleted(path) => ledger.bring_back(path)?.map(|text| format!("{}: {text}", path.display())),
        Change::Link { path, value } => undo_link(path, value).map(|()| None)?,
        Change::Mount(mount) => ledger.undo_mount(mount).await?.map(|text| format!("{}: {text}", mount.target)),
        Change::Created(account @ Account::Group(name)) => {
            accounts::Accounts::load(ledger.machine)?.has_group(name).then(|| account.key())
        }
        Change::Remaining(text) => Some(text.clone()),
        // The provider lists new users, together with those of packages.
        Change::Created(Account::User(_))
        | Change::HighestIds(_)
        | Change::UserIds(..)
        | Change::Unit(_)
        | Change::Target { .. }
        | Change::UnitOfHost(_)
        | Change::InDirectory(_)
        | Change::Field { .. }
        | Change::Member { .. }
        | Change::Undone(_) => None,
    })
}

fn undo_file(
    ledger: &Ledger<'_>,
    file: &FileChange,
    sharing: Option<SharedFiles>,
) -> Result<Option<String>, StepError> {
    let result = match sharing {
        Some(SharedFiles::Keep) => Ok(Some("other nodes may use it on a shared file system")),
        _ => ledger.undo_file(file, sharing.is_some()),
    };
    let reason = match result {
        Ok(None) => return Ok(None),
        Ok(Some(reason)) => reason.to_owned(),
        // A full or read-only disk can be repaired.
        Err(error @ StepError::Write { .. }) => return Err(error),
        Err(error) => muster_stdx::chain(&error),
    };
    let saved = if file.found_written && sharing.is_some() { None } else { ledger.save_original(file)? };
    Ok(Some(format!("{}: {reason}{}", file.path.display(), saved.map(|text| format!("; {text}")).unwrap_or_default())))
}
