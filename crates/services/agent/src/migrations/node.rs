//! Gives migrations the files of the node, and keeps their originals for the former agent.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use muster_cloudinit::{Step, parse_document};
use muster_stdx::{create_private_dir, write_atomic};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::host_backups;
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Machine, StepError};
use crate::node::records;

const MARKER: &str = "migrated";
const ORIGINALS: &str = "before-migration";
/// The name of that folder while it is being deleted.
const ORIGINALS_DELETED: &str = "before-migration.deleted";

pub(super) const JOURNAL: &str = "apply/journal";
const JOURNAL_LENGTH: &str = "apply/journal.flushed";
/// The list of what has left the node's documents, with the origins of the current one.
pub(super) const REMOVED: &str = "apply/removed.json";

/// The content of the file `migrated`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Marker {
    /// The number of migrations that have finished.
    pub(super) finished: usize,
    /// Whether the files of the former agent are still there.
    pub(super) has_way_back: bool,
    /// The paths on the node that only the former agent needs.
    pub(super) obsolete_files: BTreeSet<String>,
}

pub(super) struct Node<'a> {
    pub(super) machine: &'a Machine,
    pub(super) state_dir: &'a Path,
    pub(super) marker: Marker,
    /// Whether the host leaves its cluster. Without its document, more files then count as changed by others, and are kept.
    pub(super) is_leaving: bool,
}

/// The document in the journal.
#[derive(Default)]
pub(super) struct Document {
    pub(super) text: String,
    pub(super) steps: Vec<Step>,
}

/// What all releases have written into the first line of the journal.
#[derive(Deserialize)]
struct JournalHead {
    document: String,
}

impl Marker {
    /// After damage, all migrations run again.
    pub(super) fn read(state_dir: &Path) -> Result<Self, StepError> {
        let path = state_dir.join(MARKER);
        let rebuild =
            |_: &[u8]| Ok(Some(Self { has_way_back: state_dir.join(ORIGINALS).try_exists()?, ..Self::default() }));
        let marker = records::read_or_repair(&path, records::parse_json, rebuild).map_err(StepError::read(&path))?;
        Ok(marker.unwrap_or_default())
    }

    pub(super) fn write(&self, state_dir: &Path) -> Result<(), StepError> {
        let path = state_dir.join(MARKER);
        let write = || {
            if !state_dir.exists() {
                create_private_dir(state_dir)?;
            }
            records::write(&path, self)
        };
        write().map_err(StepError::write(&path))
    }
}

impl Node<'_> {
    /// Whether no agent has stored anything here. Each one creates its journal when it starts.
    pub(super) fn is_new(&self) -> Result<bool, StepError> {
        Ok(!exists(&self.state_dir.join(JOURNAL))? && !exists(&host_backups::folder(self.machine))?)
    }

    /// The way back needs the folder of originals, even if it stays empty.
    pub(super) fn open_way_back(&mut self) -> Result<(), StepError> {
        self.marker.has_way_back = true;
        self.marker.write(self.state_dir)?;
        self.create_folder_for_originals(Path::new(""))
    }

    /// A migration or the former agent may make the journal shorter, which is no damage.
    pub(super) fn forget_length_of_journal(&self) -> Result<(), StepError> {
        let path = self.state_dir.join(JOURNAL_LENGTH);
        records::remove(&path).map_err(StepError::write(&path))
    }

    /// `name` is relative to the state folder.
    pub(super) fn read(&self, name: &str) -> Result<Option<Vec<u8>>, StepError> {
        read(&self.state_dir.join(name))
    }

    /// Leaves a damaged record to the agent, which reports it. Only an agent of this release can end access on the node.
    pub(super) fn read_json(&self, name: &str) -> Result<Option<Value>, StepError> {
        let read = records::read_or_repair(&self.state_dir.join(name), records::parse_json, |_| Ok(None));
        read.map_err(|error| self.unreadable(name, error))
    }

    /// Empty if the node has got none.
    pub(super) fn document(&self) -> Result<Document, StepError> {
        let journal = self.read(JOURNAL)?.unwrap_or_default();
        let Some(line) = journal.split_inclusive(|byte| *byte == b'\n').next() else { return Ok(Document::default()) };
        match parse_head(line) {
            Err(_) if self.is_leaving => Ok(Document::default()),
            parsed => parsed.map_err(|error| self.unreadable(JOURNAL, error)),
        }
    }

    /// Keeps the original of a file in the state folder, and then gives the file this content.
    pub(super) fn replace(&self, name: &str, content: &[u8]) -> Result<(), StepError> {
        self.keep_original(name)?;
        let path = self.state_dir.join(name);
        write_atomic(&path, content, 0o600).map_err(StepError::write(&path))
    }

    /// The way back deletes no files, so a missing one returns as an empty one.
    pub(super) fn keep_original(&self, name: &str) -> Result<(), StepError> {
        let copy = self.state_dir.join(ORIGINALS).join(name);
        if exists(&copy)? {
            return Ok(());
        }
        self.create_folder_for_originals(Path::new(name).parent().unwrap_or(Path::new("")))?;
        write_atomic(&copy, &self.read(name)?.unwrap_or_default(), 0o600).map_err(StepError::write(&copy))
    }

    /// Only an existing host flushes each record of its ledger, and a migration must not count as finished without them.
    pub(super) fn flush_ledger(&self) -> Result<(), StepError> {
        if Ledger::of(self.machine).is_some() {
            return Ok(());
        }
        let flush = || Ok(nix::unistd::syncfs(fs_err::File::open(self.state_dir)?.file())?);
        flush().map_err(StepError::write(self.state_dir))
    }

    /// `cp -a` gives each folder the mode of its copy.
    fn create_folder_for_originals(&self, relative: &Path) -> Result<(), StepError> {
        let copy = self.state_dir.join(ORIGINALS).join(relative);
        let create = || {
            create_private_dir(&copy)?;
            for folder in relative.ancestors() {
                let permissions = fs_err::metadata(self.state_dir.join(folder))?.permissions();
                fs_err::set_permissions(self.state_dir.join(ORIGINALS).join(folder), permissions)?;
            }
            Ok(())
        };
        create().map_err(StepError::write(&copy))
    }

    fn unreadable(&self, name: &str, error: io::Error) -> StepError {
        StepError::read(&self.state_dir.join(name))(error)
    }
}

/// A part of the originals must never return, so the folder loses its name first.
pub(super) fn delete_originals(state_dir: &Path) -> Result<(), StepError> {
    let (originals, deleted) = (state_dir.join(ORIGINALS), state_dir.join(ORIGINALS_DELETED));
    let delete = || match fs_err::remove_dir_all(&deleted) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(StepError::write(&deleted)),
    };
    delete()?;
    if exists(&originals)? {
        fs_err::rename(&originals, &deleted).map_err(StepError::write(&originals))?;
    }
    delete()
}

pub(super) fn exists(path: &Path) -> Result<bool, StepError> {
    path.try_exists().map_err(StepError::read(path))
}

fn read(path: &Path) -> Result<Option<Vec<u8>>, StepError> {
    match fs_err::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some).map_err(StepError::read(path)),
    }
}

fn parse_head(line: &[u8]) -> io::Result<Document> {
    let JournalHead { document: text } = serde_json::from_slice(line)?;
    let config = parse_document(&text).map_err(|findings| {
        let messages: Vec<&str> = findings.iter().map(|finding| finding.message.as_str()).collect();
        io::Error::other(format!("its document is not valid: {}", messages.join("; ")))
    })?;
    Ok(Document { text, steps: config.steps })
}
