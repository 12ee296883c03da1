//! Records the files and lines of a host that edits have deleted, and brings them back when the host leaves its cluster.
//! Nodes store these types, so later versions must be able to read them.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use muster_cloudinit::{Item, LineFile, RemovedLines, has_rules_of_postgresql};
use nix::fcntl::OFlag;
use serde::{Deserialize, Serialize};

use crate::apply::steps::files::{self, Ids};
use crate::apply::steps::kinds::software::installed::{Content, Name, copy, save};
use crate::apply::steps::safe_path::{SafePath, set_owner_and_mode};
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::undo::files::Found;
use crate::apply::steps::{Machine, StepError};

const KEY: &str = "set aside";

#[derive(Default, Serialize, Deserialize)]
pub(in crate::apply) struct SetAside {
    /// By their paths, without links at the end.
    files: BTreeMap<Name, DeletedFile>,
    /// The newest last.
    texts: Vec<DeletedText>,
}

/// What the host had at a path before the cluster.
pub(in crate::apply) enum HostVersion {
    /// `access` is its mode, user and group.
    File {
        backup: PathBuf,
        access: [u32; 3],
    },
    Link(PathBuf),
    /// It gave access that has ended, so it never returns.
    Ended,
}

#[derive(Serialize, Deserialize)]
struct DeletedFile {
    /// Its last mode, user and group, unless it was a link.
    access: Option<[u32; 3]>,
    original: Option<Original>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Original {
    File { copy: Name, access: [u32; 3] },
    Link(Name),
}

#[derive(Serialize, Deserialize)]
struct DeletedText {
    path: Name,
    /// The id of its rule, or the digest of the appended text.
    id: String,
    lines: RemovedLines,
}

impl SetAside {
    pub(in crate::apply) fn read(machine: &Machine) -> Result<Self, StepError> {
        Ok(Ledger::on(machine).record(KEY)?.unwrap_or_default())
    }

    /// Must precede the deletions.
    pub(in crate::apply) fn write(&self, machine: &Machine) -> Result<(), StepError> {
        Ledger::on(machine).put_record(KEY, self)
    }

    /// Saves the file or link at this path for good, and also the host's version.
    pub(in crate::apply) fn add_file(
        &mut self,
        machine: &Machine,
        path: &Path,
        version: HostVersion,
    ) -> Result<(), StepError> {
        let original = match version {
            _ if gave_access(machine, path) => None,
            HostVersion::File { backup, access } => {
                Some(Original::File { copy: Name::of(&save(machine, path, &backup)?), access })
            }
            HostVersion::Link(target) => Some(Original::Link(Name::of(&target))),
            HostVersion::Ended => None,
        };
        let found = path.symlink_metadata().ok();
        if found.is_some() {
            save(machine, path, path)?;
        }
        let access = found.filter(Metadata::is_file).map(|found| [found.mode() & 0o7777, found.uid(), found.gid()]);
        self.files.insert(Name::of(path), DeletedFile { access, original });
        Ok(())
    }

    /// Saves the file at this path for good, which is about to lose these lines.
    pub(in crate::apply) fn add_texts(
        machine: &Machine,
        path: &Path,
        texts: Vec<(String, RemovedLines)>,
    ) -> Result<(), StepError> {
        save(machine, path, path)?;
        let mut all = Self::read(machine)?;
        let path = Name::of(path);
        all.texts.retain(|known| known.path != path || texts.iter().all(|(id, _)| *id != known.id));
        all.texts.extend(texts.into_iter().map(|(id, lines)| DeletedText { path: path.clone(), id, lines }));
        all.write(machine)
    }

    pub(in crate::apply) fn has_file(&self, path: &Path) -> bool {
        self.files.contains_key(&Name::of(path))
    }

    /// The mode, user and group for a file that returns to the document.
    pub(in crate::apply) fn last_access(&self, path: &Path) -> Option<[u32; 3]> {
        self.files.get(&Name::of(path))?.access
    }

    /// The lines that have left this file, each with its id, in the order in which they have to return.
    pub(in crate::apply) fn texts_of(&self, path: &Path) -> impl Iterator<Item = (&str, &RemovedLines)> {
        let path = Name::of(path);
        let own = self.texts.iter().rev().filter(move |text| text.path == path);
        own.map(|text| (text.id.as_str(), &text.lines))
    }

    /// Does nothing unless the host's version has a copy, and nothing is at the path.
    pub(in crate::apply) fn bring_back(&self, path: &Path) -> Result<(), StepError> {
        let original = self.files.get(&Name::of(path)).and_then(|file| file.original.as_ref());
        match original {
            Some(_) if Content::at(path)?.is_some() => Ok(()),
            Some(Original::Link(target)) => files::put_link(&SafePath::make(path, Ids::own())?, &target.path()),
            Some(Original::File { copy: saved, access: [mode, user, group] }) => {
                copy(&saved.path(), path)?;
                let file = SafePath::find(path)?.map(|spot| spot.change(OFlag::O_RDONLY)).transpose()?.flatten();
                let ids = Ids { user: Some(*user), group: Some(*group) };
                file.map_or(Ok(()), |file| set_owner_and_mode(&file, path, *mode, ids).map(drop))
            }
            None => Ok(()),
        }
    }

    /// For a host that leaves. Other nodes decide about the files for which `is_needed` holds. Returns all paths, each with
    /// the reason if it is not as the host had it.
    pub(in crate::apply) fn restore(
        &self,
        machine: &Machine,
        is_needed: impl Fn(&Path) -> bool,
    ) -> Result<BTreeMap<PathBuf, Option<String>>, StepError> {
        let mut results = BTreeMap::new();
        for path in self.files.keys().chain(self.texts.iter().map(|text| &text.path)).map(Name::path) {
            if results.contains_key(&path) {
                continue;
            }
            let result = if is_needed(&path) {
                Ok(Some("other nodes use its shared file system"))
            } else {
                self.restore_one(machine, &path)
            };
            let reason = match result {
                Ok(reason) => reason.map(str::to_owned),
                // A full or read-only disk can be repaired.
                Err(error @ StepError::Write { .. }) => return Err(error),
                Err(error) => Some(error.one_line()),
            };
            let text = |reason| format!("what an edit has deleted does not return: {reason}; see /var/backups/muster");
            results.insert(path, reason.map(text));
        }
        Ok(results)
    }

    fn restore_one(&self, machine: &Machine, path: &Path) -> Result<Option<&'static str>, StepError> {
        let file = self.files.get(&Name::of(path));
        if gave_access(machine, path) || file.is_some_and(|file| file.original.is_none()) {
            return Ok(Some("it gave access"));
        }
        self.bring_back(path)?;
        let expected = match file.and_then(|file| file.original.as_ref()) {
            Some(Original::File { copy, .. }) => Content::hashed(&copy.path())?,
            Some(Original::Link(target)) => Some(Content::Link(target.clone())),
            None => return self.restore_texts(machine, path),
        };
        Ok(match expected.zip(Content::hashed(path)?) {
            Some((expected, found)) if found.is_same(&expected) => None,
            Some(_) => Some("another file is there now"),
            None => Some("its copy is gone"),
        })
    }

    fn restore_texts(&self, machine: &Machine, path: &Path) -> Result<Option<&'static str>, StepError> {
        let Some(found) = Found::at(path)? else { return Ok(Some("its file is gone")) };
        let mut file = LineFile::new(&found.content);
        for (_, lines) in self.texts_of(path) {
            lines.put_back(&mut file);
        }
        files::write(machine, path, &file.content(), (found.access()[0], Ids::UNCHANGED)).map(|_| None)
    }
}

fn gave_access(machine: &Machine, path: &Path) -> bool {
    let path = machine.path_on_node(path);
    has_rules_of_postgresql(&path) || Item::File(path).is_list_of_rights()
}
