//! Exchanges the content of one path for restored content. A folder itself stays, since it may be mounted or exported.
//! Each step can be repeated after a crash, and deletes nothing that was there.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::files::{below, copy_metadata, examine, is_folder, names_in, relocate, remove_all};
use crate::folder::Folder;
use crate::mounts::Mounts;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Place {
    pub(super) path: PathBuf,
    /// Its path in the snapshot.
    stored: PathBuf,
    /// It is on the same file system, and has the two private folders of these names.
    pub(super) base: PathBuf,
    staging: String,
    aside: String,
    /// The paths below it that stay although the backup lacks them.
    pub(super) spared: BTreeSet<PathBuf>,
    stamp: String,
}

/// The folders of one step of an exchange.
#[derive(Clone, Copy)]
struct Level<'a> {
    present: &'a Folder,
    staged: &'a Path,
    aside: &'a Folder,
}

impl Place {
    pub(super) fn new(path: PathBuf, stored: &Path, stamp: &str) -> io::Result<Self> {
        let (parent, name) =
            path.parent().zip(path.file_name()).ok_or_else(|| io::Error::other("/ cannot be restored"))?;
        fs_err::create_dir_all(parent)?;
        let device = fs_err::metadata(parent)?.dev();
        let is_top =
            Mounts::read()?.is_point(&path) || examine(&path)?.is_some_and(|it| it.is_dir() && it.dev() != device);
        let (base, name) = if is_top { (&*path, String::new()) } else { (parent, name.display().to_string()) };
        Ok(Self {
            base: base.to_owned(),
            staging: format!(".muster-restore{}{name}", if is_top { "" } else { "-" }),
            aside: format!("{name}.before-restore-{stamp}"),
            path,
            stored: stored.to_owned(),
            spared: BTreeSet::new(),
            stamp: stamp.to_owned(),
        })
    }

    /// Where what was there ends up.
    pub(super) fn aside(&self) -> PathBuf {
        self.base.join(&self.aside)
    }

    /// Returns the empty folder for the restored content.
    pub(super) fn begin(&self) -> io::Result<Folder> {
        remove_all(&Folder::open(&self.base)?.entry(&self.staging))?;
        Ok(self.open()?.0)
    }

    /// Creates the folders for the restored content and for what was there.
    fn open(&self) -> io::Result<(Folder, Folder)> {
        let base = Folder::open(&self.base)?;
        Ok((base.private_child(self.staging.as_ref())?, base.private_child(self.aside.as_ref())?))
    }

    /// Where restic has to restore to.
    pub(super) fn target_in(staging: &Folder) -> PathBuf {
        staging.entry("files")
    }

    fn staged_in(&self, staging: &Folder) -> PathBuf {
        below(&Self::target_in(staging), &self.stored)
    }

    fn parent(&self) -> io::Result<(Folder, &OsStr)> {
        Ok((Folder::open(self.path.parent().unwrap_or(&self.path))?, self.path.file_name().unwrap_or_default()))
    }

    /// Moves aside what the backup lacks.
    pub(super) fn clear(&self) -> io::Result<()> {
        let ((staging, aside), (parent, name)) = (self.open()?, self.parent()?);
        let staged = self.staged_in(&staging);
        match parent.child(name)? {
            Some(present) if is_folder(&staged)? => {
                self.clear_folder(&Mounts::read()?, Level { present: &present, staged: &staged, aside: &aside })
            }
            _ => Ok(()),
        }
    }

    /// Moves the restored entries in, each in exchange for the present one.
    pub(super) fn fill(&self) -> io::Result<()> {
        let ((staging, aside), (parent, name)) = (self.open()?, self.parent()?);
        let staged = self.staged_in(&staging);
        if examine(&staged)?.is_none() {
            return Ok(());
        }
        match parent.child(name)? {
            Some(present) if is_folder(&staged)? => {
                self.fill_folder(&Mounts::read()?, Level { present: &present, staged: &staged, aside: &aside })
            }
            _ => {
                move_aside(&parent.entry(name), &aside)?;
                relocate(&staged, &parent.entry(name))
            }
        }
    }

    pub(super) fn finish(&self) -> io::Result<()> {
        let base = Folder::open(&self.base)?;
        let aside = base.entry(&self.aside);
        if is_folder(&aside)? && names_in(&aside)?.is_empty() {
            fs_err::remove_dir(&aside)?;
        }
        remove_all(&base.entry(&self.staging))
    }

    fn clear_folder(&self, mounts: &Mounts, level: Level<'_>) -> io::Result<()> {
        for name in names_in(&level.present.itself())?.into_iter().filter(|name| !is_own(name)) {
            let (path, staged) = (level.present.path.join(&name), level.staged.join(&name));
            if self.spared.contains(&path) || mounts.is_foreign(&path) {
                continue;
            }
            // The staged files are a user's, and may be links.
            let is_restored = is_folder(level.staged)? && examine(&staged)?.is_some();
            if let Some((present, aside)) = self.staying(mounts, level, &name)? {
                let staged = if is_restored { &staged } else { Path::new("") };
                self.clear_folder(mounts, Level { present: &present, staged, aside: &aside })?;
                remove_if_empty(&aside);
            } else if !is_restored {
                move_aside(&level.present.entry(&name), level.aside)?;
            }
        }
        Ok(())
    }

    fn fill_folder(&self, mounts: &Mounts, level: Level<'_>) -> io::Result<()> {
        for name in names_in(level.staged)?.into_iter().filter(|name| name != ".muster-partial") {
            let (path, staged) = (level.present.path.join(&name), level.staged.join(&name));
            if self.spared.contains(&path) || mounts.is_foreign(&path) {
                continue;
            }
            match self.staying(mounts, level, &name)? {
                Some((present, aside)) if is_folder(&staged)? => {
                    self.fill_folder(mounts, Level { present: &present, staged: &staged, aside: &aside })?;
                    remove_if_empty(&aside);
                }
                _ => {
                    move_aside(&level.present.entry(&name), level.aside)?;
                    relocate(&staged, &level.present.entry(&name))?;
                }
            }
        }
        copy_metadata(level.staged, &level.present.itself())
    }

    /// For a folder of which only the entries can be exchanged: that folder, and the one for what it has now.
    fn staying(&self, mounts: &Mounts, level: Level<'_>, name: &OsStr) -> io::Result<Option<(Folder, Folder)>> {
        let path = level.present.path.join(name);
        let stays = mounts.is_within(&path) || self.spared.iter().any(|spared| spared.starts_with(&path));
        let Some(folder) = stays.then(|| level.present.child(name)).transpose()?.flatten() else { return Ok(None) };
        // Another file system keeps its own files.
        let aside = if mounts.is_point(&path) {
            folder.private_child(format!(".before-restore-{}", self.stamp).as_ref())?
        } else {
            level.aside.private_child(name)?
        };
        Ok(Some((folder, aside)))
    }
}

fn remove_if_empty(folder: &Folder) {
    fs_err::remove_dir(&folder.path).ok();
}

fn is_own(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    name == "lost+found" || name.starts_with(".muster-restore") || name.starts_with(".before-restore-")
}

fn move_aside(path: &Path, aside: &Folder) -> io::Result<()> {
    if examine(path)?.is_none() {
        return Ok(());
    }
    let mut target = aside.entry(path.file_name().unwrap_or_default());
    while examine(&target)?.is_some() {
        target.as_mut_os_string().push("~");
    }
    relocate(path, &target)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(folder: &Path, names: &[&str], text: &str) {
        for path in names.iter().map(|name| folder.join(name)) {
            fs_err::create_dir_all(path.parent().unwrap()).unwrap();
            fs_err::write(path, text).unwrap();
        }
    }

    #[test]
    fn an_exchange_continues_after_each_rename_and_deletes_nothing() {
        for renames in 0..3 {
            let root = tempfile::tempdir().unwrap();
            let mut place = Place::new(root.path().join("homes"), Path::new("/homes"), "now").unwrap();
            let (staging, aside) = place.open().unwrap();
            let staged = place.staged_in(&staging);
            place.spared.insert(place.path.join("team/late"));
            write(&place.path, &["ada/page", "surplus", "team/late/key", "team/surplus"], "present");
            write(&staged, &["ada/page", "bob/page", "team/eve"], "restored");
            let folder = fs_err::metadata(&place.path).unwrap().ino();

            place.clear().unwrap();
            place.clear().unwrap();
            if renames > 0 {
                move_aside(&place.path.join("ada"), &aside).unwrap();
            }
            if renames > 1 {
                relocate(&staged.join("ada"), &place.path.join("ada")).unwrap();
            }
            place.fill().unwrap();
            place.fill().unwrap();
            place.finish().unwrap();

            let read = |folder: &Path, name: &str| fs_err::read_to_string(folder.join(name)).unwrap_or_default();
            let now =
                ["ada/page", "bob/page", "team/eve", "team/late/key", "surplus"].map(|name| read(&place.path, name));
            assert_eq!(now, ["restored", "restored", "restored", "present", ""]);
            assert_eq!(["ada/page", "surplus", "team/surplus"].map(|name| read(&place.aside(), name)), ["present"; 3]);
            assert_eq!(fs_err::metadata(&place.path).unwrap().ino(), folder);
            assert!(!staging.path.exists());
        }
    }
}
