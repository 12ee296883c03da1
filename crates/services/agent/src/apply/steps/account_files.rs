//! Reads and writes `/etc/passwd` and similar files: one entry per line, fields separated by colons. The C library's
//! functions cannot be used, because the program is linked statically.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use super::StepError;
use super::files::{Ids, write};
use crate::apply::steps::context::Machine;

/// The field with the members, in `group` and in `gshadow`.
const MEMBERS: usize = 3;

/// One file; lines in another format or encoding are kept unchanged.
#[derive(Debug)]
pub(super) struct Table {
    /// Its path on the node.
    pub(super) file: String,
    path: PathBuf,
    rows: Vec<Vec<Vec<u8>>>,
    /// Of existing entries, since the file was loaded.
    pub(super) edits: Vec<TableEdit>,
    changed: bool,
    /// Whether the file exists.
    exists: bool,
    mode: u32,
}

#[derive(Debug)]
pub(super) enum TableEdit {
    Field { name: String, index: usize, old: Vec<u8>, new: Vec<u8> },
    Member { group: String, user: String },
}

/// Whether the password field of shadow allows a log-in.
pub(super) fn is_usable(hash: &[u8]) -> bool {
    !matches!(hash.first(), Some(b'!' | b'*'))
}

impl Table {
    pub(super) fn load(machine: &Machine, file: &str, mode: u32) -> Result<Self, StepError> {
        let path = super::files::resolve(machine, file)?;
        let found = super::files::read(&path)?;
        let lines = found.iter().flat_map(|text| text.split_inclusive(|byte| *byte == b'\n'));
        let lines = lines.map(|line| line.strip_suffix(b"\n").unwrap_or(line));
        let rows = lines.map(|line| line.split(|byte| *byte == b':').map(<[u8]>::to_vec).collect()).collect();
        Ok(Self { file: file.to_owned(), path, rows, edits: Vec::new(), changed: false, exists: found.is_some(), mode })
    }

    pub(super) fn exists(&self) -> bool {
        self.exists
    }

    pub(super) fn changed(&self) -> bool {
        self.changed
    }

    pub(super) fn row(&self, name: &str) -> Option<&[Vec<u8>]> {
        self.rows.iter().find(|row| row[0] == name.as_bytes()).map(Vec::as_slice)
    }

    pub(super) fn bytes(&self, name: &str, index: usize) -> Option<&[u8]> {
        self.row(name)?.get(index).map(Vec::as_slice)
    }

    pub(super) fn field(&self, name: &str, index: usize) -> Option<&str> {
        std::str::from_utf8(self.bytes(name, index)?).ok()
    }

    /// Sets a field of an existing entry.
    pub(super) fn set(&mut self, name: &str, index: usize, value: &str) {
        if let Some(old) = self.replace(name, index, value.as_bytes()) {
            self.edits.push(TableEdit::Field { name: name.to_owned(), index, old, new: value.into() });
        }
    }

    /// The same without an entry in `edits`. Returns the old value if it was different.
    pub(super) fn replace(&mut self, name: &str, index: usize, value: &[u8]) -> Option<Vec<u8>> {
        let row = self.rows.iter_mut().find(|row| row[0] == name.as_bytes())?;
        if row.get(index).is_some_and(|found| found == value) {
            return None;
        }
        row.resize(row.len().max(index + 1), Vec::new());
        self.changed = true;
        Some(std::mem::replace(&mut row[index], value.to_vec()))
    }

    pub(super) fn add(&mut self, fields: &[&str]) {
        self.rows.push(fields.iter().map(|&field| field.into()).collect());
        self.changed = true;
    }

    fn members(&self, group: &str) -> Vec<&[u8]> {
        let list = self.bytes(group, MEMBERS).unwrap_or_default();
        list.split(|byte| *byte == b',').filter(|member| !member.is_empty()).collect()
    }

    pub(super) fn has_member(&self, group: &str, user: &str) -> bool {
        self.members(group).contains(&user.as_bytes())
    }

    pub(super) fn add_member(&mut self, group: &str, user: &str) {
        let mut members = self.members(group);
        if self.row(group).is_some() && !members.contains(&user.as_bytes()) {
            members.push(user.as_bytes());
            self.replace(group, MEMBERS, &members.join(&b','));
            self.edits.push(TableEdit::Member { group: group.to_owned(), user: user.to_owned() });
        }
    }

    pub(super) fn remove_member(&mut self, group: &str, user: &str) {
        let mut members = self.members(group);
        members.retain(|member| *member != user.as_bytes());
        self.replace(group, MEMBERS, &members.join(&b','));
    }

    /// The name of the entry with this id, or else the id.
    pub(super) fn name_of(&self, id: u32) -> String {
        let id = id.to_string();
        let row = self.rows.iter().find(|row| row.get(2).is_some_and(|number| number == id.as_bytes()));
        row.map_or(id, |row| String::from_utf8_lossy(&row[0]).into_owned())
    }

    pub(super) fn numbers(&self) -> BTreeSet<u32> {
        self.rows.iter().filter_map(|row| std::str::from_utf8(row.get(2)?).ok()?.parse().ok()).collect()
    }

    pub(super) fn save(&mut self, machine: &Machine) -> Result<(), StepError> {
        if !self.changed {
            return Ok(());
        }
        let text: Vec<u8> = self.rows.iter().flat_map(|row| row.join(&b':').into_iter().chain(*b"\n")).collect();
        // An existing file keeps its owner: on some systems, shadow belongs to its own group.
        let mode = fs_err::metadata(&self.path).map_or(self.mode, |found| found.mode() & 0o7777);
        write(machine, &self.path, &text, (mode, Ids::UNCHANGED))?;
        self.changed = false;
        Ok(())
    }
}
