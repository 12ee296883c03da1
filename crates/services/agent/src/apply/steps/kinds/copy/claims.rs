//! Finds the step of a document that wants a path: a copy, or an entry of `write_files`.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::Arc;

use muster_cloudinit::content::{self, EntryKind, Manifest};
use muster_cloudinit::{Copied, FileStep, Step, StepKind};

use super::record::{Entry, Kind, top};
use crate::apply::steps::kinds::software::installed::Name;
use crate::apply::steps::undo::files::FILE_BYTES_MAX;
use crate::apply::steps::{Machine, StepError};

/// An entry as its step declares it.
pub(super) struct Wanted {
    pub(super) name: Name,
    pub(super) kind: Kind,
    pub(super) mode: Option<u32>,
}

pub(super) enum Claim<'a> {
    Copy(&'a Copied, Wanted),
    /// It is in a tree whose manifest the node lacks, so nothing may be concluded.
    Unknown,
    File(&'a Step, &'a FileStep),
}

/// The manifest of a tree, once it has been needed.
type LazyManifest = OnceCell<Option<Arc<Manifest>>>;

pub(super) struct Claims<'a> {
    machine: &'a Machine,
    copies: BTreeMap<&'a OsStr, (&'a Copied, LazyManifest)>,
    files: BTreeMap<&'a OsStr, (&'a Step, &'a FileStep)>,
}

impl<'a> Claims<'a> {
    pub(super) fn new(machine: &'a Machine, steps: impl IntoIterator<Item = &'a Step>) -> Self {
        let mut claims = Self { machine, copies: BTreeMap::new(), files: BTreeMap::new() };
        for step in steps {
            match &step.kind {
                StepKind::Copy(copy) => claims.copies.extend([(OsStr::new(&copy.path), (copy, OnceCell::new()))]),
                StepKind::File(file) if !file.append => claims.files.extend([(OsStr::new(&file.path), (step, file))]),
                _ => {}
            }
        }
        claims
    }

    /// `path` is absolute, as documents name it.
    pub(super) fn of(&self, path: &Path) -> Option<Claim<'a>> {
        let around = path.ancestors().filter_map(|above| self.copies.get(above.as_os_str()));
        for (copy, lazy) in around.filter(|(copy, _)| copy.covers(path)) {
            let relative = path.strip_prefix(&copy.path).ok()?.as_os_str();
            if relative.is_empty() {
                return Some(Claim::Copy(copy, itself(copy)));
            }
            let Some(listed) = lazy.get_or_init(|| manifest(self.machine, copy).ok()) else {
                return Some(Claim::Unknown);
            };
            if let Some(entry) = listed.get(relative.as_bytes()) {
                return Some(Claim::Copy(copy, wanted(copy, entry)));
            }
        }
        self.files.get(path.as_os_str()).map(|&(step, file)| Claim::File(step, file))
    }

    pub(super) fn wants_no_folder_at(&self, path: &Path) -> bool {
        match self.of(path) {
            Some(Claim::Copy(_, wanted)) => wanted.kind != Kind::Folder,
            Some(Claim::File(..)) => true,
            Some(Claim::Unknown) | None => false,
        }
    }

    /// The step that wants a path, if it can continue this recorded entry. Otherwise the entry has left the document.
    pub(super) fn of_entry(&self, path: &Path, entry: &Entry) -> Option<Claim<'a>> {
        let fits_ledger = |kind: &Kind| matches!(kind, Kind::File(content) if content.size <= FILE_BYTES_MAX);
        self.of(path).filter(|claim| match claim {
            Claim::Copy(_, wanted) => (wanted.kind == Kind::Folder) == entry.is_folder(),
            Claim::Unknown => true,
            Claim::File(..) => fits_ledger(&entry.kind) && entry.original().is_none_or(|it| fits_ledger(&it.kind)),
        })
    }
}

/// Whether a step may want something at or below this path, or decides about a folder there.
pub(super) fn concerns(step: &Step, path: &str) -> bool {
    let own = match &step.kind {
        StepKind::Copy(copy) => &copy.path,
        StepKind::File(file) => &file.path,
        StepKind::Folder(folder) => &folder.0.path,
        _ => return false,
    };
    own.starts_with(path) || path.starts_with(own.as_str())
}

/// All entries of a step, each folder before its content.
pub(super) fn entries(machine: &Machine, copy: &Copied) -> Result<Vec<Wanted>, StepError> {
    let mut all = vec![itself(copy)];
    if copy.is_tree() {
        let is_covered = |entry: &&content::Entry| {
            copy.except.is_empty() || copy.covers(&Path::new(&copy.path).join(OsStr::from_bytes(&entry.path)))
        };
        all.extend(manifest(machine, copy)?.entries().iter().filter(is_covered).map(|entry| wanted(copy, entry)));
    }
    Ok(all)
}

fn manifest(machine: &Machine, copy: &Copied) -> Result<Arc<Manifest>, StepError> {
    let hash = copy.content.hash;
    let path = machine.content.path(hash);
    let listed = match machine.sent_manifests.get(&hash) {
        Some(sent) => Some(Arc::clone(sent)),
        None => machine.content.manifest(hash).map_err(StepError::read(&path))?.map(Arc::new),
    };
    let listed = listed.ok_or_else(|| StepError::LostContent { path: copy.path.clone().into() })?;
    copy.entries_of(listed).map_err(std::io::Error::other).map_err(StepError::read(&path))
}

fn itself(copy: &Copied) -> Wanted {
    if copy.is_tree() {
        Wanted { name: top(), kind: Kind::Folder, mode: None }
    } else {
        Wanted { name: top(), kind: Kind::File(copy.content), mode: copy.mode }
    }
}

fn wanted(copy: &Copied, entry: &content::Entry) -> Wanted {
    let name = |bytes: &[u8]| Name::of(Path::new(OsStr::from_bytes(bytes)));
    let (kind, mode) = match &entry.kind {
        EntryKind::Folder => (Kind::Folder, None),
        EntryKind::Link(target) => (Kind::Link(name(target)), None),
        EntryKind::File { content, is_program } => (Kind::File(*content), copy.mode_of(*is_program)),
    };
    Wanted { name: name(&entry.path), kind, mode }
}
