//! Records and undoes changes of files, folders and links.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

use muster_cloudinit::{rights_in, without_rights};
use nix::fcntl::OFlag;

use super::change::{Addition, Change, FileChange, LinkValue, Setting, digest, link_key, remember};
use super::file_systems::FileSystems;
use super::file_user::FileUser;
use super::ledger::Ledger;
use super::takeover::have_same_settings;
use crate::apply::steps::StepError;
use crate::apply::steps::blocks::{Block, has_any, marked};
use crate::apply::steps::files::{Access, Ids, read_at_most, resolve, write};
use crate::apply::steps::kinds::software::packages::configuration::is_shipped;
use crate::apply::steps::safe_path::SafePath;

/// A larger file of an existing host is not changed.
pub(in crate::apply) const FILE_BYTES_MAX: u64 = 256 << 20;
/// Removed with the agent.
const OWN_FOLDERS: [&str; 2] = ["/var/lib/muster", "/usr/local/lib/muster"];
const KERNEL_FOLDERS: [&str; 2] = ["/proc", "/sys"];

/// How a step changes a file.
#[derive(Clone, Copy)]
pub(crate) enum Edit<'a> {
    Whole(&'a [u8]),
    Append(&'a [u8]),
    Block(&'a [String]),
    /// Lines that have records of their own.
    Lines,
}

pub(crate) struct Found {
    pub(crate) content: Vec<u8>,
    pub(super) metadata: Metadata,
}

impl Found {
    pub(crate) fn at(path: &Path) -> Result<Option<Self>, StepError> {
        let Some(metadata) = SafePath::find(path)?.map(|spot| spot.found()).transpose()?.flatten() else {
            return Ok(None);
        };
        Ok(read_at_most(path, FILE_BYTES_MAX)?.map(|content| Self { content, metadata }))
    }

    pub(super) fn access(&self) -> [u32; 3] {
        [self.metadata.mode() & 0o7777, self.metadata.uid(), self.metadata.gid()]
    }

    pub(crate) fn as_original(&self) -> (String, SystemTime) {
        (digest(&self.content), self.metadata.modified().unwrap_or(SystemTime::UNIX_EPOCH))
    }
}

impl Addition {
    pub(crate) fn to(text: &[u8], content: &[u8]) -> Self {
        let addition = Self { content: content.to_vec(), offset: text.len(), copies: 0 };
        Self { copies: addition.positions(text).len(), ..addition }
    }

    /// Where the text has it as whole lines: a line that somebody has commented out or extended is theirs.
    fn positions(&self, text: &[u8]) -> Vec<usize> {
        let starts = (0..text.len()).filter(|at| *at == 0 || *at == self.offset || text[at - 1] == b'\n');
        let is_whole = |rest: &[u8]| self.content.ends_with(b"\n") || rest.first().is_none_or(|next| *next == b'\n');
        starts.filter(|at| text[*at..].strip_prefix(&self.content[..]).is_some_and(is_whole)).collect()
    }
}

impl FileChange {
    /// Removes the cluster's block and additions from a text. Also returns whether they were as the cluster wrote them.
    pub(super) fn without_edits(&self, text: &[u8], is_shared: bool) -> (Vec<u8>, bool) {
        let (mut text, mut is_intact) = (text.to_vec(), true);
        if let Some(lines) = &self.block {
            let block = Block::find(&text);
            let others = block.other_than(lines);
            is_intact = if block.exists() { others.is_empty() } else { is_shared || !has_any(&text, lines) };
            // They may be keys of other nodes, which could not revoke them without the markers.
            text = block.replaced(&if is_shared { marked(&others) } else { others });
        }
        for addition in self.additions.iter().rev() {
            let positions = addition.positions(&text);
            let at = positions.iter().find(|at| **at == addition.offset).or(positions.last());
            match at.filter(|_| positions.len() > addition.copies) {
                Some(&at) => drop(text.drain(at..at + addition.content.len())),
                None => is_intact = false,
            }
        }
        (text, is_intact)
    }

    pub(super) fn is_original(&self, content: &[u8]) -> bool {
        self.original.as_ref().is_some_and(|(known, _)| *known == digest(content))
    }

    pub(super) fn is_written(&self, content: &[u8]) -> bool {
        self.written.as_ref().is_some_and(|written| written.contains(&digest(content)))
    }

    /// Whether the host had the file as the cluster then declared it.
    pub(crate) fn is_taken_over(&self) -> bool {
        self.original.is_some() && (self.found_written || self.found_similar)
    }

    /// The mode, user and group of the file without the changes of the cluster.
    pub(super) fn former_access(&self, found: &Found) -> [u32; 3] {
        let mut access = found.access();
        for (value, setting) in access.iter_mut().zip(&self.access) {
            *value = setting.as_ref().and_then(|setting| setting.undone(value).copied()).unwrap_or(*value);
        }
        access
    }

    /// Whether undoing it deletes the file.
    pub(super) fn is_new_and_unchanged(&self) -> bool {
        self.original.is_none() && matches!(Found::at(&self.path), Ok(Some(found)) if self.is_written(&found.content))
    }

    pub(crate) fn set_access(&mut self, found: &Found, access: Access) {
        let Ids { user, group } = access.ids.unwrap_or(Ids::UNCHANGED);
        for ((setting, old), new) in self.access.iter_mut().zip(found.access()).zip([access.mode, user, group]) {
            if let Some(new) = new.filter(|new| *new != old) {
                *setting = Some(Setting::after(setting.take(), old, new));
            }
        }
    }
}

pub(crate) fn has_entries(text: &[u8]) -> bool {
    text.split(|byte| *byte == b'\n').any(|line| line.trim_ascii().first().is_some_and(|first| *first != b'#'))
}

impl Ledger<'_> {
    fn is_below(&self, path: &Path, folders: [&str; 2]) -> bool {
        folders.iter().any(|folder| path.starts_with(self.machine.inside(folder)))
    }

    pub(crate) fn new_file(&self, path: &Path) -> FileChange {
        let mount_point = FileSystems::read(self.machine).mount_point(path);
        FileChange { path: path.to_owned(), mount_point, ..FileChange::default() }
    }

    pub(crate) fn file(&self, path: &Path) -> Result<Option<FileChange>, StepError> {
        Ok(if let Some(Change::File(file)) = self.get(&self.new_file(path).key())? { Some(*file) } else { None })
    }

    /// Whether an existing host had these whole lines by itself, and the cluster has added no copy.
    pub(crate) fn is_text_of_host(&self, path: &Path, text: &[u8], content: &[u8]) -> Result<bool, StepError> {
        // A brace or an empty line is no setting.
        if !self.is_existing_host || !content.ends_with(b"\n") || !content.iter().any(u8::is_ascii_alphanumeric) {
            return Ok(false);
        }
        let file = self.file(path)?.unwrap_or_default();
        let now = Addition::to(text, content).copies;
        let before = file.additions.iter().find(|known| known.content == content).map_or(now, |known| known.copies);
        Ok(file.written.is_none() && (1..=before).contains(&now))
    }

    pub(crate) fn has_block(&self, path: &Path) -> bool {
        matches!(self.file(path), Ok(Some(FileChange { block: Some(_), .. })))
    }

    /// After this node's block has left a shared file: if one returns, it is that of other nodes.
    pub(crate) fn forget_shared_block(&self, path: &Path) -> Result<(), StepError> {
        let Some(file) = self.file(path)?.filter(|_| self.is_shared(path)) else { return Ok(()) };
        self.put(Change::File(Box::new(FileChange { block: None, ..file })))
    }

    /// Records the missing folders above a path.
    pub(crate) fn record_folders(&self, path: &Path) -> Result<(), StepError> {
        let is_missing =
            |folder: &&Path| fs_err::symlink_metadata(folder).is_err() && !self.is_below(folder, OWN_FOLDERS);
        let missing: Vec<&Path> = path.ancestors().skip(1).take_while(is_missing).collect();
        missing.into_iter().rev().try_for_each(|folder| self.put(Change::Folder(folder.to_owned())))
    }

    pub(in crate::apply::steps) fn record_file(
        &self,
        path: &Path,
        edit: Edit<'_>,
        access: Access,
    ) -> Result<(), StepError> {
        if self.is_below(path, OWN_FOLDERS) {
            return Ok(());
        }
        if self.is_below(path, KERNEL_FOLDERS) {
            return self.record_remaining(format!("{}: its value, until the next boot", path.display()));
        }
        let found = match Found::at(path) {
            Err(StepError::Large { .. }) if !self.is_existing_host => return Ok(()),
            found => found?,
        };
        let mut file = match (self.file(path)?, &found) {
            (Some(file), Some(_)) => file,
            (Some(_), None) if !self.is_existing_host => self.new_file(path),
            (known, _) => {
                // Somebody has deleted it, so the original does not come back.
                if let Some(saved) = known.map(|known| self.save_original(&known)).transpose()?.flatten() {
                    self.record_remaining(format!("{}: {saved}", path.display()))?;
                }
                FileChange { original: found.as_ref().map(Found::as_original), ..self.new_file(path) }
            }
        };
        let text = found.as_ref().map_or(&[][..], |found| &found.content);
        match edit {
            Edit::Whole(content) => {
                found.iter().try_for_each(|found| self.keep_content(&mut file, found, content))?;
                remember(file.written.get_or_insert_default(), digest(content));
                file.declared_rights.extend(rights_in(&self.machine.path_on_node(path), content));
                (file.block, file.additions) = (None, Vec::new());
            }
            Edit::Append(content)
                if content.is_empty() || file.additions.iter().any(|known| known.content == content) => {}
            Edit::Append(content) => file.additions.push(Addition::to(text, content)),
            Edit::Block(lines) => {
                file.had_entries |= has_entries(&Block::find(text).replaced(b""));
                let known = file.block.get_or_insert_default();
                known.retain(|line| !lines.contains(line) && has_any(text, std::slice::from_ref(line)));
                known.extend_from_slice(lines);
            }
            Edit::Lines => {}
        }
        if let Some(found) = &found {
            file.set_access(found, access);
        }
        self.put(Change::File(Box::new(file)))
    }

    /// Keeps what others have written to a file that is about to get this content.
    fn keep_content(&self, file: &mut FileChange, found: &Found, content: &[u8]) -> Result<(), StepError> {
        let (theirs, _) = file.without_edits(&found.content, false);
        if file.written.is_none() && (file.original.is_some() || !theirs.is_empty()) {
            file.found_written = theirs == content;
            file.found_similar = have_same_settings(&theirs, content);
            file.is_of_package = is_shipped(self.machine, &file.path, &theirs);
            file.original = Some((digest(&theirs), found.as_original().1));
            return self.put_backup(&file.key(), &theirs);
        }
        let is_known = theirs.is_empty() || theirs == content || file.is_written(&theirs) || file.is_original(&theirs);
        if is_known || !self.is_existing_host { Ok(()) } else { self.save_edited(&file.path, &found.content) }
    }

    pub(super) fn save_edited(&self, path: &Path, content: &[u8]) -> Result<(), StepError> {
        self.report_saved(path, &self.save(path, content)?)
    }

    pub(in crate::apply) fn report_saved(&self, path: &Path, saved: &Path) -> Result<(), StepError> {
        self.machine.warn(format!(
            "{} was changed on the host; that version is now {}",
            path.display(),
            saved.display()
        ));
        let folder = saved.parent().unwrap_or(saved).display();
        self.record_remaining(format!("{folder}: edited versions that the cluster has overwritten"))
    }

    /// Returns a text that says where the backup is now, if there is one.
    pub(super) fn save_original(&self, file: &FileChange) -> Result<Option<String>, StepError> {
        let Some(backup) = self.original_of(file)? else { return Ok(None) };
        let saved = self.save(&file.path, &backup)?;
        Ok(Some(format!("the version from before the cluster is {}", saved.display())))
    }

    /// What a file had before the cluster replaced all of its content.
    pub(in crate::apply) fn original_content(&self, path: &Path) -> Result<Option<Vec<u8>>, StepError> {
        self.file(path)?.map_or(Ok(None), |file| self.original_of(&file))
    }

    fn original_of(&self, file: &FileChange) -> Result<Option<Vec<u8>>, StepError> {
        if file.original.is_none() || file.written.is_none() {
            return Ok(None);
        }
        Ok(Some(self.backup(&file.key())?).filter(|backup| file.is_original(backup)))
    }

    /// The rights of a file that the cluster has taken over, as the host had it.
    pub(super) fn rights_taken_over(&self, file: &FileChange) -> BTreeSet<String> {
        let original = self.original_of(file).ok().flatten().filter(|_| file.is_taken_over());
        rights_in(&self.machine.path_on_node(&file.path), &original.unwrap_or_default())
    }

    /// The `original` of a file without the rights that the cluster has declared, and that its `current` content lacks.
    fn without_ended_rights(&self, file: &FileChange, original: &[u8], current: &[u8]) -> Vec<u8> {
        let path = self.machine.path_on_node(&file.path);
        let declared = &file.declared_rights | &self.rights_taken_over(file);
        without_rights(&path, original, &(&declared - &rights_in(&path, current)))
    }

    /// The newest addition has taken the place of the one with this digest.
    pub(crate) fn replace_addition(&self, path: &Path, sha256: &str) -> Result<(), StepError> {
        let Some(mut file) = self.file(path)? else { return Ok(()) };
        let text = Found::at(path)?.map(|found| found.content).unwrap_or_default();
        // Another step may have got that text meanwhile.
        let is_replaced = |old: &Addition| digest(&old.content) == sha256 && old.positions(&text).len() <= old.copies;
        if let Some(at) = file.additions.iter().position(is_replaced) {
            let old = file.additions.swap_remove(at);
            if let Some(new) = file.additions.get_mut(at) {
                new.offset = old.offset;
            }
        }
        self.put(Change::File(Box::new(file)))
    }

    /// Moves lines that others have put into our block out of it, before it gets the `wanted` lines. If they may be revoked keys
    /// of another node or an earlier cluster, the file is saved instead.
    pub(crate) fn rescue_from_block(
        &self,
        path: &Path,
        text: Vec<u8>,
        wanted: &[String],
    ) -> Result<Vec<u8>, StepError> {
        let (known, block) = (self.file(path)?.and_then(|file| file.block), Block::find(&text));
        let others = block.other_than(&[known.as_deref().unwrap_or_default(), wanted].concat());
        if others.is_empty() {
            Ok(text)
        } else if known.is_some() && !self.is_shared(path) {
            Ok(block.replaced(&others))
        } else {
            self.save_edited(path, &text).map(|()| text)
        }
    }

    /// The same as `undo_file`, whatever packages have brought since.
    pub(super) fn restore_file(&self, file: &FileChange, is_shared: bool) -> Result<Option<&'static str>, StepError> {
        let path = &file.path;
        let _user = FileUser::if_root_is_denied(path, None);
        if self.new_file(path).mount_point != file.mount_point {
            return Ok(Some("its file system is no longer mounted there"));
        }
        let (Some(spot), Some(found)) = (SafePath::find(path)?, Found::at(path)?) else {
            let had_original = file.original.is_some() && !(is_shared && file.found_written);
            return Ok((had_original && file.written.is_some()).then_some("somebody has deleted it"));
        };
        let (mut content, is_intact) = file.without_edits(&found.content, is_shared);
        // The file of keys may be the target of a link, with any name.
        let is_hosts = resolve(self.machine, "/etc/hosts").is_ok_and(|hosts| hosts == *path);
        if !is_hosts && file.had_entries && has_entries(&found.content) && !has_entries(&content) {
            return Ok(Some("the cluster's keys, because all others have been removed"));
        }
        let mut access = found.access();
        let is_written = file.is_written(&content);
        let is_changed = file.written.is_some() && !is_written && !file.is_original(&content);
        if file.original.is_none() && !is_changed && (is_written || content.is_empty()) {
            return spot.folder.remove(&spot.name).map(|()| None).map_err(StepError::write(path));
        }
        let mut has_lost_rights = false;
        if is_written && !(is_shared && file.found_written) {
            let original = self.backup(&file.key())?;
            if !file.is_original(&original) {
                return Ok(Some("the backup of its earlier content is damaged"));
            }
            content = self.without_ended_rights(file, &original, &content);
            has_lost_rights = content != original;
        }
        // What remains of the cluster's content may be secret.
        if !is_changed && (is_intact || file.is_original(&content)) {
            access = file.former_access(&found);
        }
        let ids = Ids { user: Some(access[1]), group: Some(access[2]) };
        if write(self.machine, path, &content, (access[0], ids))?
            && let Some((_, time)) = file.original.as_ref().filter(|_| file.is_original(&content))
            && let Some(opened) = spot.change(OFlag::O_RDONLY)?
        {
            opened.set_modified(*time).map_err(StepError::write(path))?;
        }
        if has_lost_rights {
            // This is the host's version from now on.
            let original = file.original.as_ref().map(|(_, time)| (digest(&content), *time));
            self.put_backup(&file.key(), &content)?;
            self.put(Change::File(Box::new(FileChange { original, ..file.clone() })))?;
        }
        let was_there = file.found_written || file.additions.iter().any(|addition| addition.copies > 0);
        Ok(match () {
            () if is_changed && file.written.as_ref().is_some_and(Vec::is_empty) => {
                Some("what the cluster wrote is not recorded")
            }
            () if is_changed => Some("it was changed after the cluster wrote it"),
            () if is_shared && was_there => Some("another host may have written it"),
            () if is_intact && file.original.is_none() && file.block.is_none() && !is_shared => {
                Some("a file that the cluster has created, with the lines of others")
            }
            () if is_intact || file.is_original(&content) => None,
            () => Some("somebody has changed the cluster's lines in it"),
        })
    }

    pub(crate) fn record_link(&self, path: &Path, target: &Path) -> Result<(), StepError> {
        let known = if let Some(Change::Link { value, .. }) = self.get(&link_key(path))? { Some(value) } else { None };
        let value = Setting::after(known, link_value(path)?, LinkValue::Link(target.to_owned()));
        self.put(Change::Link { path: path.to_owned(), value })
    }
}

pub(super) fn link_value(path: &Path) -> Result<LinkValue, StepError> {
    match fs_err::read_link(path) {
        Ok(target) => Ok(LinkValue::Link(target)),
        Err(_) => Ok(Found::at(path)?.map_or(LinkValue::Missing, |found| LinkValue::File(found.content))),
    }
}

/// A link that somebody has changed since has nothing of the cluster any more.
pub(super) fn undo_link(path: &Path, value: &Setting<LinkValue>) -> Result<(), StepError> {
    let result = match value.undone(&link_value(path)?) {
        None => Ok(()),
        Some(LinkValue::Missing) => fs_err::remove_file(path),
        Some(LinkValue::File(content)) => muster_stdx::write_atomic(path, content, 0o644),
        Some(LinkValue::Link(target)) => {
            let temporary = path.with_extension(format!("muster-{}", std::process::id()));
            fs_err::os::unix::fs::symlink(target, &temporary).and_then(|()| fs_err::rename(&temporary, path))
        }
    };
    result.map_err(StepError::write(path))
}

/// Removes a folder if it is empty. Returns whether it is gone.
pub(in crate::apply) fn undo_folder(path: &Path) -> bool {
    let _user = FileUser::if_root_is_denied(path, None);
    let remove = |spot: SafePath| fs_err::remove_dir(spot.folder.inside(&spot.name)).err();
    SafePath::find(path)
        .is_ok_and(|spot| spot.and_then(remove).is_none_or(|error| error.kind() == io::ErrorKind::NotFound))
}
