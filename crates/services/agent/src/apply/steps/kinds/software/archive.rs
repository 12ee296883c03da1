//! Downloads a tar archive, unpacks it aside, and moves its files into place one by one.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;

use async_trait::async_trait;
use muster_api::Difference;
use muster_cloudinit::Archive;
use muster_types::host_facts::{HostFacts as _, Selinux};
use tokio::task::yield_now;

use super::installed::{Content, Entries, Entry, Installed, Name, Stage, copy, move_into_place, sha256_of};
use super::{blocking, download, take_over};
use crate::apply::journal::StepDetails;
use crate::apply::steps::files::{Ids, make_folders};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation};
use crate::apply::steps::safe_path::{Folder, SafePath};
use crate::apply::steps::undo::{Ledger, digest};
use crate::apply::steps::{Applied, Context, Machine, StepError, files, labels};
use crate::apply::subprocess;

/// The agent's folder with the archives that were used last, so that a repair or revert needs no server.
const DOWNLOADS: &str = "downloads";
const KEPT_BYTES_MAX: u64 = 512 << 20;
const FOLDER_MODE: u32 = 0o755;

#[async_trait]
impl Applies for Archive {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        if done.is_none() {
            let url = self.url.expose().trim();
            let name = url.split(['?', '#']).next().and_then(|path| path.rsplit('/').next()).unwrap_or_default();
            return Ok(vec![Difference::new(
                &self.folder,
                format!("gets the files of {name}, SHA-256 {:.12}", self.sha256),
            )]);
        }
        Installed::read(machine, &self.item(), &self.folder)?.differences(&self.overridden)
    }

    fn forecast(&self, _: &Machine) -> Forecast {
        Forecast::default()
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        take_over(context)?;
        let mut installed = Installed::read(machine, &self.item(), &self.folder)?;
        let ignored = [&self.overridden[..], &context.memo.adjusted_paths].concat();
        if installed.is_of(context.step) && installed.differences(&ignored)?.is_empty() {
            return Ok(Applied { memo: context.memo.clone(), ..Applied::default() });
        }

        let file = fetch(self, context).await?;
        let is_repair = installed.begin(context.step)?;
        let ignored = if is_repair { ignored } else { self.overridden.clone() };
        installed.manifest.folder_mode.take_if(|_| !installed.folder.exists());
        make_folders(machine, &installed.folder.join("x"), Ids::own())?;
        let staging = installed.staging_path();
        let mut update = Update { installed, source: staging.join("files"), ignored, is_repair };
        let result = update.run(self, &file, context).await;
        files::remove_tree(&staging)?;
        result?;

        forget_downloads(&file).map_err(StepError::write(&file))?;
        update.installed.complete(context.step).await?;
        Ok(Applied::changed(true))
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "steps: [{kind: archives, name: /srv/app, url: 'file://$PWD/1.tar', sha256: $(sha256sum < 1.tar | cut -c-64)}]",
                "steps: [{kind: archives, name: /srv/app, url: 'file://$PWD/2.tar', sha256: $(sha256sum < 2.tar | cut -c-64)}]",
            ],
            setup:
                "real curl tar; mkdir -p 1/lib 2; echo '#!one' > 1/run; touch 1/lib/old; echo '#!two' > 2/run; ln -s run 2/lib
                chmod +x */run; for v in 1 2; do tar cf $v.tar --mtime=@0 -C $v .; done",
            existing: "mkdir srv/app; echo theirs > srv/app/run; touch srv/app/.upload",
            by_hand: "echo edited > srv/app/run; rm srv/app/lib",
            probe: "cd srv/app && find * && cat run",
            shows: ["lib lib/old run #!one", "lib run #!two"],
            kept: &[],
        }
    }
}

struct Update<'a> {
    installed: Installed<'a>,
    /// The folder into which the archive is unpacked.
    source: PathBuf,
    /// The paths that other steps or commands decide.
    ignored: Vec<String>,
    is_repair: bool,
}

impl Update<'_> {
    async fn run(&mut self, archive: &Archive, file: &Path, context: &mut Context<'_>) -> Result<(), StepError> {
        files::remove_tree(&self.source)?;
        muster_stdx::create_private_dir(&self.source).map_err(StepError::write(&self.source))?;
        set_folder_mode(&self.source, FOLDER_MODE)?;
        let strip = format!("--strip-components={}", archive.strip);
        let [folder, file] = [self.source.as_path(), file].map(Path::to_string_lossy);
        subprocess::succeed(
            context,
            "tar",
            &["--extract", "--no-same-owner", &strip, "--directory", &folder, "--file", &file],
        )
        .await?;

        self.set_own_mode()?;

        let source = self.source.clone();
        let mut new = blocking(move || list(&source)).await?;
        let is_folder = |entry: &Entry| entry.content == Content::Folder;
        self.installed.delete(|name, old| new.get(name).is_none_or(|new| is_folder(new) != is_folder(old))).await?;

        let mut due = Vec::new();
        for (name, entry) in &mut new {
            if self.prepare(name, entry)? {
                due.push(name.clone());
            }
            yield_now().await;
        }
        self.installed.manifest.pending = new;
        self.installed.write(Stage::Changing)?;

        let new = std::mem::take(&mut self.installed.manifest.pending);
        for name in &due {
            self.place(name, &new[name])?;
            yield_now().await;
        }
        self.installed.replace_entries(new);
        // The files have the labels of the place where they were unpacked.
        for names in due.chunks(500).filter(|_| self.installed.machine.facts().selinux() != Selinux::Disabled) {
            labels::restore(names.iter().map(|name| self.installed.path(name)).collect(), context).await?;
        }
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
            _ if found == Content::Folder => return Err(StepError::Folder { path }),
            Some(own) if own.content.is_at(&path)? || found.is_same(&entry.content) => {}
            Some(_) => installed.save_edited(name)?,
            None if found.is_same(&entry.content) => {
                *entry = Entry::new(&path, found, false)?;
                return Ok(false);
            }
            // It is probably the former version, which must not return.
            None if installed.manifest.has_unrecorded => drop(installed.save(&path, &path)?),
            None => {
                copy(&path, &installed.backup_path(name))?;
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

/// Returns the archive, with the right checksum.
async fn fetch(archive: &Archive, context: &mut Context<'_>) -> Result<PathBuf, StepError> {
    let wanted = archive.sha256.trim().to_ascii_lowercase();
    let folder = context.scratch.with_file_name(DOWNLOADS);
    let file = folder.join(digest(wanted.as_bytes()));
    let checksum = |file: PathBuf| blocking(move || sha256_of(&file));
    if file.exists() && checksum(file.clone()).await? == wanted {
        return Ok(file);
    }

    muster_stdx::create_private_dir(&folder).map_err(StepError::write(&folder))?;
    let error = match download(context, archive.url.expose(), &file, &[]).await {
        Ok(()) => match checksum(file.clone()).await? {
            found if found == wanted => return Ok(file),
            found => StepError::Checksum { folder: archive.folder.clone(), found, wanted },
        },
        Err(error) => error,
    };
    // The first error is the one to report.
    fs_err::remove_file(&file).ok();
    Err(error)
}

fn forget_downloads(current: &Path) -> io::Result<()> {
    fs_err::File::open(current)?.file().set_modified(SystemTime::now())?;
    let mut downloads = Vec::new();
    for entry in fs_err::read_dir(current.with_file_name(""))? {
        let entry = entry?;
        let found = entry.metadata()?;
        downloads.push((found.modified()?, found.len(), entry.path()));
    }
    downloads.sort();
    let mut room = KEPT_BYTES_MAX;
    for (_, size, path) in downloads.into_iter().rev() {
        match room.checked_sub(size) {
            Some(left) => room = left,
            None => fs_err::remove_file(path)?,
        }
    }
    Ok(())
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

/// `hash`: that of the step, if the script has unpacked this very archive. Only builders of images leave a `listing`.
pub(super) fn adopt(
    machine: &Machine,
    archive: &Archive,
    hash: Option<String>,
    listing: Option<&[u8]>,
) -> Result<(), StepError> {
    let mut installed = Installed::read(machine, &archive.item(), &archive.folder)?;
    if installed.manifest.stage != Stage::New {
        return Ok(());
    }
    installed.manifest.has_unrecorded = listing.is_none();
    for line in listing.iter().flat_map(|listing| listing.split(|byte| *byte == b'\n')) {
        let parts = Path::new(OsStr::from_bytes(line)).components();
        let listed: PathBuf = parts.filter(|part| matches!(part, Component::Normal(_))).collect();
        installed.add_existing(&listed, true)?;
    }
    if listing.is_some() {
        Ledger::on(machine).record_own_folder(&installed.folder)?;
    }
    installed.write(hash.map_or(Stage::Changing, Stage::Complete))
}
