//! Ends the whole files and the appended texts that an existing host had before the cluster declared them.

use std::ops::Range;

use muster_cloudinit::host::places::is_vital;
use muster_cloudinit::{RemovedLines, find_addition, gives_access, only_grants_access, rights_in, without_rights};

use super::Undoer;
use crate::apply::steps::StepError;
use crate::apply::steps::files::{Ids, write};
use crate::apply::steps::safe_path::SafePath;
use crate::apply::steps::undo::change::{FileChange, digest};
use crate::apply::steps::undo::files::Found;
use crate::apply::steps::undo::takeover::{HostVersion, STAYS, SetAside, Verdict};

impl Undoer<'_> {
    /// `None` if the file becomes what it had replaced. A file of rights never does, since that would give access.
    pub(super) fn verdict_on_file(&self, path: &str, found: &Found, file: &FileChange) -> Option<Verdict> {
        if file.original.is_none() || file.is_of_package || file.is_origin_unknown {
            return None;
        }
        let grants_access = only_grants_access(path, &found.content);
        let is_taken_over = file.is_taken_over() && !self.is_of_other_host(file);
        if !(is_taken_over || grants_access) || !self.ends_takeover_of(path) {
            return None;
        }
        let verdict = Verdict::of_file(self.machine, &file.path, grants_access);
        (is_taken_over || verdict == Verdict::Delete).then_some(verdict)
    }

    pub(super) fn delete_file_of_host(&self, found: &Found, file: &FileChange) -> Result<(), StepError> {
        let version = if only_grants_access(&self.machine.path_on_node(&file.path), &found.content) {
            HostVersion::Ended
        } else {
            HostVersion::File { backup: self.ledger().backup_path(&file.key()), access: file.former_access(found) }
        };
        let mut set_aside = SetAside::read(self.machine)?;
        set_aside.add_file(self.machine, &file.path, version)?;
        set_aside.write(self.machine)?;

        self.remove_temporary_files(&file.path);
        let Some(spot) = SafePath::find(&file.path)? else { return Ok(()) };
        spot.folder.remove(&spot.name).map_err(StepError::write(&file.path))
    }

    /// A file of rights that has to stay, without the rights that the cluster has declared. `None` if it has none.
    pub(super) fn without_declared_rights(&self, found: &Found, file: &FileChange) -> Option<Vec<u8>> {
        let path = self.machine.path_on_node(&file.path);
        let mut declared = file.declared_rights.clone();
        if self.occasion.ends_takeover(self.machine) {
            declared.extend(self.ledger().rights_taken_over(file));
        } else {
            let original = self.ledger().original_content(&file.path).ok()?.unwrap_or_default();
            declared = &declared - &rights_in(&path, &original);
        }
        let content = without_rights(&path, &found.content, &declared);
        (content != found.content && gives_access(&path) && !is_vital(&path)).then_some(content)
    }

    /// The place of appended text that the host had by itself, with the verdict on it.
    pub(super) fn addition_of_host(
        &self,
        found: &Found,
        file: &FileChange,
        sha256: &str,
    ) -> Result<Option<(Range<usize>, Verdict)>, StepError> {
        let ledger = self.ledger();
        let addition = file.additions.iter().find(|addition| digest(&addition.content) == sha256);
        let Some(text) = addition.map(|addition| &addition.content[..]) else { return Ok(None) };
        if !self.occasion.ends_takeover(self.machine)
            || ledger.is_shared(&file.path)
            || !ledger.is_text_of_host(&file.path, &found.content, text)?
        {
            return Ok(None);
        }
        let path = self.machine.path_on_node(&file.path);
        let may_be_needed = is_vital(&path) && !only_grants_access(&path, text);
        let verdict = if may_be_needed { Verdict::Stay(STAYS) } else { Verdict::Delete };
        Ok(find_addition(&found.content, text.len(), None, |candidate| candidate == text).map(|range| (range, verdict)))
    }

    pub(super) fn delete_text_of_host(
        &self,
        found: &Found,
        file: &FileChange,
        range: Range<usize>,
    ) -> Result<(), StepError> {
        let text = &found.content;
        let removed = (digest(&text[range.clone()]), RemovedLines::in_text(text, range.clone()));
        SetAside::add_texts(self.machine, &file.path, vec![removed])?;
        let content = [&text[..range.start], &text[range.end..]].concat();
        write(self.machine, &file.path, &content, (found.access()[0], Ids::UNCHANGED)).map(drop)
    }
}
