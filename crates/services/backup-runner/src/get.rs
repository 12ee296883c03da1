//! Restores one file or folder of a backup into another folder of the node.

use std::path::{Component, Path, PathBuf};

use muster_backup::{Fault, Message, shown_time};
use muster_types::Timestamp;
use rustix::fs::{CWD, RenameFlags};

use crate::Node;
use crate::files::{below, examine, remove_all, require_room};
use crate::folder::Folder;
use crate::manifest::Manifest;
use crate::restic::Restic;
use crate::restore::owners::IdMap;

/// Backups leave it out.
const STAGING: &str = ".muster-restore-get";

impl Node<'_> {
    /// Overwrites nothing.
    pub(crate) fn get(&self, key: &str, path: &str, at: Option<Timestamp>, folder: &str) -> Result<(), Fault> {
        let restic = Restic::of_source(self)?;
        let catalog = restic.catalog()?;
        let record = catalog.choose(key, &self.settings.node, at)?.record;
        let manifest = restic.manifest(record)?;
        let stored = path_in_snapshot(&manifest, path)?;
        // The folder may be a user's, who could put a link in place of the one that root writes to.
        let remedy = "name another folder with `--to`";
        let folder = Folder::open(Path::new(folder)).map_err(|error| Fault::new(error.to_string(), remedy))?;
        let name = stored.file_name().unwrap_or_default();
        let (target, shown) = (folder.entry(name), folder.path.join(name));
        if examine(&target)?.is_some() {
            return Err(Fault::new(format!("{} exists", shown.display()), remedy));
        }
        let bytes = restic.bytes_below(&record.snapshot, &stored)?;
        require_room(&folder.path, manifest.room_for(bytes), remedy)?;

        remove_all(&folder.entry(STAGING))?;
        let staging = folder.private_child(STAGING.as_ref())?;
        let files = staging.entry("files");

        let fetch = || {
            restic.restore(&record.snapshot, Some(&stored), &files, &format!("restoring {path}"))?;
            let restored = below(&files, &stored);
            if examine(&restored)?.is_none() {
                let cause = format!("the backup of {} has no {path}", shown_time(record.time));
                return Err(Fault::new(cause, "check the path, or name another time with `--at`"));
            }
            if !self.data(key)?.keeps_numbers {
                IdMap::new(&manifest.accounts, &self.accounts()?).translate(&restored)?;
            }
            // File systems of servers may lack that flag.
            match rustix::fs::renameat_with(CWD, &restored, CWD, &target, RenameFlags::NOREPLACE) {
                Err(rustix::io::Errno::INVAL) => Ok(fs_err::rename(&restored, &target)?),
                result => Ok(result.map_err(std::io::Error::from)?),
            }
        };
        let result = fetch();
        remove_all(&folder.entry(STAGING))?;
        result?;
        self.say(Message::Backup(record.listed()));
        self.notice(format!("restored {}", shown.display()));
        Ok(())
    }
}

/// A relative path starts in the result of `save`, or else in the only copied path.
fn path_in_snapshot(manifest: &Manifest, path: &str) -> Result<PathBuf, Fault> {
    let wanted: PathBuf = Path::new(path).components().filter(|part| *part != Component::CurDir).collect();
    let only = manifest.paths.values().next().filter(|_| manifest.paths.len() == 1);
    let found = if wanted.is_relative() {
        manifest.saved.as_ref().or(only).map(|folder| folder.join(&wanted))
    } else {
        let mut places = manifest.paths.iter();
        places.find_map(|(declared, real)| {
            Some(real.join(wanted.strip_prefix(declared).or(wanted.strip_prefix(real)).ok()?))
        })
    };
    let found = found.filter(|found| found.components().all(|part| part != Component::ParentDir));
    found.map(|found| found.components().collect()).ok_or_else(|| {
        let mut places: Vec<String> = manifest.paths.keys().map(|path| format!("a path at or below {path}")).collect();
        places.extend(manifest.saved.iter().map(|_| "`.` for the saved files".to_owned()));
        Fault::new(format!("{path} is not part of this data"), format!("name {}", places.join(", or ")))
    })
}
