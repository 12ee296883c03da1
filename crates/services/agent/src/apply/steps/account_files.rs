//! Reads and writes `/etc/passwd` and similar files: one entry per line, fields separated by colons. The C library's
//! functions cannot be used, because the program is linked statically.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use super::StepError;
use super::directory::rows::{MEMBERS, NUMBER, Row, Rows, members_of};
use super::files::{Ids, write};
use crate::apply::steps::context::Machine;

/// One file; lines in another format or encoding are kept unchanged.
#[derive(Debug)]
pub(super) struct Table {
    /// Its path on the node.
    pub(super) file: String,
    path: PathBuf,
    found: Arc<Rows>,
    /// The entries that were changed or added, by their positions.
    own: BTreeMap<usize, Row>,
    /// Of existing entries, since the file was loaded.
    pub(super) edits: Vec<TableEdit>,
    changed: bool,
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
    /// The file is read again only if it has changed.
    pub(super) fn load(machine: &Machine, file: &str, mode: u32) -> Result<Self, StepError> {
        let path = super::files::resolve(machine, file)?;
        let found = machine.account_files.get(&path, || super::files::read(&path), Rows::parse, Rows::update)?;
        Ok(Self { file: file.to_owned(), path, found, own: BTreeMap::new(), edits: Vec::new(), changed: false, mode })
    }

    pub(super) fn exists(&self) -> bool {
        self.found.exists
    }

    pub(super) fn changed(&self) -> bool {
        self.changed
    }

    fn position(&self, name: &str) -> Option<usize> {
        let added = || self.own.iter().find(|(_, row)| row[0] == name.as_bytes()).map(|(at, _)| *at);
        self.found.names.get(name.as_bytes()).copied().or_else(added)
    }

    fn at(&self, at: usize) -> Option<&Row> {
        self.own.get(&at).or_else(|| self.found.all.get(at))
    }

    fn rows(&self) -> impl Iterator<Item = &Row> {
        (0..).map_while(|at| self.at(at))
    }

    pub(super) fn row(&self, name: &str) -> Option<&[Vec<u8>]> {
        self.at(self.position(name)?).map(Vec::as_slice)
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
        let at = self.position(name)?;
        if self.bytes(name, index) == Some(value) {
            return None;
        }
        let row = self.own.entry(at).or_insert_with(|| self.found.all[at].clone());
        row.resize(row.len().max(index + 1), Vec::new());
        self.changed = true;
        Some(std::mem::replace(&mut row[index], value.to_vec()))
    }

    pub(super) fn add(&mut self, fields: &[&str]) {
        let end = self.own.last_key_value().map_or(0, |(at, _)| at + 1).max(self.found.all.len());
        self.own.insert(end, fields.iter().map(|&field| field.into()).collect());
        self.changed = true;
    }

    fn members(&self, group: &str) -> Vec<&[u8]> {
        members_of(self.row(group).unwrap_or_default()).collect()
    }

    pub(super) fn has_member(&self, group: &str, user: &str) -> bool {
        match self.position(group) {
            Some(at) if !self.own.contains_key(&at) => self.found.members.contains(&(at, user.as_bytes().to_vec())),
            _ => self.members(group).contains(&user.as_bytes()),
        }
    }

    pub(super) fn add_member(&mut self, group: &str, user: &str) {
        if self.row(group).is_some() && !self.has_member(group, user) {
            let listed = self.bytes(group, MEMBERS).unwrap_or_default();
            let is_complete = listed.is_empty() || listed.ends_with(b",");
            let members = [listed, if is_complete { b"" } else { b"," }, user.as_bytes()].concat();
            self.replace(group, MEMBERS, &members);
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
        let row = if self.own.is_empty() {
            self.found.with_number(id.as_bytes())
        } else {
            self.rows().find(|row| row.get(NUMBER).is_some_and(|number| number == id.as_bytes()))
        };
        row.map_or(id, |row| String::from_utf8_lossy(&row[0]).into_owned())
    }

    pub(super) fn has_number(&self, id: u32) -> bool {
        if self.own.is_empty() {
            self.found.with_number(id.to_string().as_bytes()).is_some()
        } else {
            self.numbers().contains(&id)
        }
    }

    pub(super) fn numbers(&self) -> BTreeSet<u32> {
        self.rows().filter_map(|row| std::str::from_utf8(row.get(NUMBER)?).ok()?.parse().ok()).collect()
    }

    pub(super) fn save(&mut self, machine: &Machine) -> Result<(), StepError> {
        if !self.changed {
            return Ok(());
        }
        let text = self.found.text_with(&self.own);
        // An existing file keeps its owner: on some systems, shadow belongs to its own group.
        let mode = fs_err::metadata(&self.path).map_or(self.mode, |found| found.mode() & 0o7777);
        write(machine, &self.path, &text, (mode, Ids::UNCHANGED))?;
        self.changed = false;
        Ok(())
    }
}
