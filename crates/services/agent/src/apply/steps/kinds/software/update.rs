//! Unpacks a download aside, and moves its files into place one by one.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Component;
use std::path::{Path, PathBuf};
use std::process::Command;

use muster_cloudinit::{DownloadForm, Item, Source};
use muster_types::host_facts::{HostFacts as _, Selinux};
use tokio::task::yield_now;

use super::installed::{Content, Entries, Entry, Installed, Name, Stage, copy, move_into_place, save};
use super::source;
use crate::apply::steps::context::blocking;
use crate::apply::steps::files::{Ids, make_folders};
use crate::apply::steps::kinds::copy::upkeep::with_files_of_trees;
use crate::apply::steps::labels;
use crate::apply::steps::safe_path::{Folder, SafePath};
use crate::apply::steps::undo::takeover::SetAside;
use crate::apply::steps::undo::{Ledger, undo_folder};
use crate::apply::steps::{Applied, Context, StepError, files};
use crate::apply::subprocess;

const FOLDER_MODE: u32 = 0o755;

/// What a step installs, and how.
pub(super) struct Installation<'a> {
    pub(super) item: Item,
    pub(super) source: Source,
    pub(super) overridden: &'a [String],
    /// Gets the download and an empty folder as further arguments, and fills that folder.
    pub(super) unpacker: Command,
    /// `None` for `archives` of recipes, which may have any links, and give their own mode to a new folder.
    pub(super) form: Option<DownloadForm>,
    pub(super) ids: Option<Ids>,
}

struct Update<'a> {
    installed: Installed<'a>,
    /// The folder into which the archive is unpacked.
    source: PathBuf,
    /// The paths that other steps or commands decide.
    ignored: BTreeSet<String>,
    is_repair: bool,
}

impl Installation<'_> {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        let mut installed = Installed::read(machine, &self.item, self.item.place().unwrap_or_default())?;
        let ignored = [self.overridden, &context.memo.adjusted_paths].concat();
        if installed.is_of(context.step) && installed.differences(&ignored)?.is_empty() {
            return Ok(Applied { memo: context.memo.clone(), ..Applied::default() });
        }

        let download = source::fetch(&self.source, context).await?;
        let is_repair = installed.begin(context.step)?;
        let ignored = with_files_of_trees(machine, if is_repair { &ignored } else { self.overridden })?;
        installed.manifest.folder_mode.take_if(|_| !installed.folder.exists());
        make_folders(machine, &installed.folder.join("x"), Ids::own())?;
        let staging = installed.staging_path();
        let mut update = Update { installed, source: staging.join("files"), ignored, is_repair };
        let pin = self.source.digits().to_owned();
        let result = update.run(self, download.path(), &staging, context).await;
        files::remove_tree(&staging)?;
        result?;
        update.installed.manifest.pin = pin;
        download.keep()?;
        update.installed.complete(context.step).await?;
        Ok(Applied::changed(true))
    }
}

impl Update<'_> {
    async fn run(
        &mut self,
        step: Installation<'_>,
        file: &Path,
        staging: &Path,
        context: &mut Context<'_>,
    ) -> Result<(), StepError> {
        files::remove_tree(&self.source)?;
        muster_stdx::create_private_dir(&self.source).map_err(StepError::write(&self.source))?;
        set_folder_mode(&self.source, FOLDER_MODE)?;
        let Installation { mut unpacker, form, ids, .. } = step;
        unpacker.arg(file).arg(&self.source);
        subprocess::require_room(staging, file.metadata().map_err(StepError::read(file))?.len())?;
        if subprocess::fill(context, unpacker, staging).await? != 0 {
            return Err(StepError::Unpacking);
        }
        let source = self.source.clone();
        let mut new = blocking(move || list(&source)).await?;
        match form {
            None => self.set_own_mode()?,
            Some(DownloadForm::Archive { .. }) => check_links(&new)?,
            Some(DownloadForm::File { .. } | DownloadForm::Commit) => self.installed.manifest.is_exact = true,
        }

        if form == Some(DownloadForm::Commit) {
            self.follow_commit(&new, context)?;
        }
        let is_folder = |entry: &Entry| entry.content == Content::Folder;
        self.installed.delete(|name, old| new.get(name).is_none_or(|new| is_folder(new) != is_folder(old))).await?;

        let mut due = Vec::new();
        for (name, entry) in &mut new {
            if self.prepare(name, entry)? {
                if form.is_some() && entry.original.is_some() {
                    self.keep_access(name, entry, form, ids)?;
                }
                due.push(name.clone());
            }
            yield_now().await;
        }
        self.require_room_for_copies(&due)?;
        self.installed.manifest.pending = new;
        self.installed.write(Stage::Changing)?;

        let new = std::mem::take(&mut self.installed.manifest.pending);
        for name in &due {
            self.place(name, &new[name])?;
            yield_now().await;
        }
        self.installed.replace_entries(new);
        self.set_owners(ids, !matches!(form, Some(DownloadForm::File { .. })))?;
        // The files have the labels of the place where they were unpacked.
        for names in due.chunks(500).filter(|_| self.installed.machine.facts().selinux() != Selinux::Disabled) {
            labels::restore(names.iter().map(|name| self.installed.path(name)).collect(), context).await?;
        }
        Ok(())
    }

    /// A file that the commit lacks does not return in the host's version, and one that it has again returns as the host's.
    fn follow_commit(&mut self, new: &Entries, context: &Context<'_>) -> Result<(), StepError> {
        let machine = context.machine;
        let set_aside = SetAside::read(machine)?;
        for name in new.keys().filter(|name| !self.installed.manifest.entries.contains_key(*name)) {
            set_aside.bring_back(&self.installed.path(name))?;
        }
        if machine.terms().is_revert() || Ledger::of(machine).is_none() {
            return Ok(());
        }
        self.installed.take_out(|name| !new.contains_key(name))
    }

    /// Files that were unpacked on another disk are copied to their place.
    fn require_room_for_copies(&self, names: &[Name]) -> Result<(), StepError> {
        let folder = &self.installed.folder;
        let device = |path: &Path| path.metadata().map(|found| found.dev()).map_err(StepError::read(path));
        if device(folder)? == device(&self.source)? {
            return Ok(());
        }
        let files = names.iter().filter_map(|name| self.source.join(name.path()).symlink_metadata().ok());
        subprocess::require_room(folder, files.map(|found| found.len().max(found.blocks() * 512)).sum())
    }

    /// A file that replaces one of the host keeps its owner and stays private, unless the step says otherwise.
    fn keep_access(
        &self,
        name: &Name,
        entry: &mut Entry,
        form: Option<DownloadForm>,
        ids: Option<Ids>,
    ) -> Result<(), StepError> {
        let staged = self.source.join(name.path());
        let found = self.installed.backup_path(name).symlink_metadata().ok();
        let Some(found) = found.filter(|found| found.is_file() && !staged.is_symlink()) else { return Ok(()) };
        if ids.is_none() && entry.mode & 0o6000 == 0 {
            std::os::unix::fs::lchown(&staged, Some(found.uid()), Some(found.gid()))
                .map_err(StepError::write(&staged))?;
        }
        if found.mode() & 0o004 == 0 && !matches!(form, Some(DownloadForm::File { mode }) if mode != 0o644) {
            entry.mode &= found.mode() | 0o700;
            fs_err::set_permissions(&staged, std::os::unix::fs::PermissionsExt::from_mode(entry.mode))
                .map_err(StepError::write(&staged))?;
        }
        Ok(())
    }

    /// Also of the files that have stayed, and only of those that the step has installed.
    fn set_owners(&mut self, ids: Option<Ids>, has_folder: bool) -> Result<(), StepError> {
        let installed = &mut self.installed;
        if ids.is_none() && installed.manifest.user.is_none() {
            return Ok(());
        }
        let own = Ids::own();
        let ids = ids.map_or(own, |ids| Ids { user: ids.user.or(own.user), group: ids.group.or(own.group) });
        for (name, _) in installed.manifest.entries.iter().filter(|(_, entry)| entry.is_own && !entry.is_obsolete) {
            let path = installed.path(name);
            let is_ignored = self.ignored.contains(&installed.machine.path_on_node(&path));
            let Some(spot) = SafePath::find(&path)?.filter(|_| !is_ignored) else { continue };
            let entry = spot.folder.inside(&spot.name);
            if entry
                .symlink_metadata()
                .is_ok_and(|found| !ids.are(&found) && (found.is_dir() || !spot.is_foreign_hard_link(&found)))
            {
                std::os::unix::fs::lchown(entry, ids.user, ids.group).map_err(StepError::write(&path))?;
            }
        }
        // A folder that the host had may be `/usr/local/bin`.
        if has_folder && Ledger::on(installed.machine).has_created_folder(&installed.folder)? {
            let mode = installed.folder.metadata().map_err(StepError::read(&installed.folder))?.mode() & 0o7777;
            Folder::make(&installed.folder, own)?.set_owner_and_mode(mode, ids)?;
        }
        installed.manifest.user = ids.user;
        Ok(())
    }

    /// A folder that the host had keeps its mode: it may be `/usr/local`.
    fn set_own_mode(&mut self) -> Result<(), StepError> {
        let installed = &mut self.installed;
        let mode_of = |path: &Path| path.metadata().map(|found| found.mode() & 0o7777).map_err(StepError::read(path));
        let mode = mode_of(&self.source)?;
        if installed.manifest.folder_mode.replace(mode).unwrap_or(FOLDER_MODE) == mode {
            return Ok(());
        }
        if Ledger::on(installed.machine).has_created_folder(&installed.folder)? {
            set_folder_mode(&installed.folder, mode)?;
        } else if mode_of(&installed.folder)? & !mode & 0o007 != 0 {
            installed
                .machine
                .warn(format!("{} keeps its mode, although the archive has {mode:04o}", installed.folder.display()));
        }
        Ok(())
    }

    /// Decides whose the path is, and saves what would be lost. Returns whether it has to be written.
    fn prepare(&self, name: &Name, entry: &mut Entry) -> Result<bool, StepError> {
        let installed = &self.installed;
        let path = installed.path(name);
        let known = installed.manifest.entries.get(name);
        entry.original = known.and_then(|known| known.original.clone());
        entry.had_version = known.is_some_and(Entry::is_taken_over);
        if self.ignored.contains(&installed.machine.path_on_node(&path)) {
            entry.is_own = known.is_some_and(|known| known.is_own);
            return Ok(false);
        }
        // What is the same in both versions stays as it is on the node, like the configuration file of a package.
        let is_same = |known: &&Entry| {
            !known.is_obsolete && (self.is_repair || known.content.is_same(&entry.content) && known.mode == entry.mode)
        };
        if let Some(known) = known.filter(is_same)
            && installed.damage(name, known)?.is_none()
        {
            entry.clone_from(known);
            return Ok(false);
        }
        let Some(found) = Content::hashed(&path)? else { return Ok(true) };
        let own = known.filter(|known| known.is_own);

        if entry.content == Content::Folder {
            entry.is_own = own.is_some();
            if entry.is_own && found == Content::Folder {
                set_folder_mode(&path, entry.mode)?;
            }
            return if path.is_dir() {
                Ok(false)
            } else {
                Err(StepError::write(&path)(io::ErrorKind::NotADirectory.into()))
            };
        }
        match own {
            // The host's folder may have lost its files to this commit.
            _ if found == Content::Folder && installed.manifest.is_exact && undo_folder(&path) => {}
            _ if found == Content::Folder => return Err(StepError::Folder { path }),
            Some(own) if own.content.is_at(&path)? || found.is_same(&entry.content) => {}
            Some(_) => installed.save_edited(name)?,
            None if found.is_same(&entry.content) && !installed.manifest.is_exact => {
                *entry = Entry::new(&path, found, false)?;
                return Ok(false);
            }
            // It is probably the former version, which must not return.
            None if installed.manifest.has_unrecorded => drop(save(installed.machine, &path, &path)?),
            None => {
                copy(&path, &installed.backup_path(name))?;
                if !found.is_same(&entry.content) {
                    let (path, saved) = (path.display(), installed.backup_path(name));
                    installed.machine.warn(format!("{path} is replaced; the host's version is {}", saved.display()));
                }
                entry.original = Some(found);
            }
        }
        Ok(true)
    }

    fn place(&self, name: &Name, entry: &Entry) -> Result<(), StepError> {
        let path = self.installed.path(name);
        if entry.content != Content::Folder {
            return move_into_place(&self.source.join(name.path()), &path);
        }
        let spot = SafePath::make(&path, Ids::own())?;
        spot.folder.add(&spot.name, entry.mode, Ids::own()).map(drop)
    }
}

fn set_folder_mode(path: &Path, mode: u32) -> Result<(), StepError> {
    Folder::make(path, Ids::own())?.set_owner_and_mode(mode, Ids::UNCHANGED).map(drop)
}

fn list(source: &Path) -> Result<Entries, StepError> {
    let mut entries = Entries::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for found in fs_err::read_dir(source.join(&folder)).map_err(StepError::read(source))? {
            let name = folder.join(found.map_err(StepError::read(source))?.file_name());
            let path = source.join(&name);
            let Some(content) = Content::hashed(&path)? else { continue };
            folders.extend((content == Content::Folder).then(|| name.clone()));
            entries.insert(Name::of(&name), Entry::new(&path, content, true)?);
        }
    }
    Ok(entries)
}

/// A target may go up only at its beginning, since `..` after another link leads anywhere.
fn check_links(entries: &Entries) -> Result<(), StepError> {
    for (name, entry) in entries {
        let Content::Link(target) = &entry.content else { continue };
        let (name, target) = (name.path(), target.path());
        let parts: Vec<Component<'_>> = target.components().filter(|part| *part != Component::CurDir).collect();
        let ups = parts.iter().take_while(|part| **part == Component::ParentDir).count();
        if ups >= name.iter().count() || !parts[ups..].iter().all(|part| matches!(part, Component::Normal(_))) {
            return Err(StepError::LinkOutside { name, target });
        }
    }
    Ok(())
}
