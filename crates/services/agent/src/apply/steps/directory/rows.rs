//! Splits `/etc/passwd` and similar files into their entries, and indexes these.

use std::collections::{BTreeMap, HashMap, HashSet};

/// The field with the members, in `group` and in `gshadow`.
pub(in crate::apply::steps) const MEMBERS: usize = 3;
/// The field with the id, in `passwd` and in `group`.
pub(in crate::apply::steps) const NUMBER: usize = 2;

/// A file with more changed lines is parsed anew.
const CHANGES_MAX: usize = 64;
const BLOCK_BYTES: usize = 256;

pub(in crate::apply::steps) type Row = Vec<Vec<u8>>;

/// A line before and after, without its line break. The first is empty for a line that was added at the end.
pub(super) type LineChange<'a> = (&'a [u8], &'a [u8]);

/// The entries of a file as it was read, which all its tables share.
#[derive(Debug, Default)]
pub(in crate::apply::steps) struct Rows {
    pub(in crate::apply::steps) all: Vec<Row>,
    /// The first entry with each name, and with each id.
    pub(in crate::apply::steps) names: HashMap<Vec<u8>, usize>,
    numbers: HashMap<Vec<u8>, usize>,
    has_outdated_numbers: bool,
    /// The text of each entry.
    lines: Vec<Vec<u8>>,
    /// Each member with the position of its group.
    pub(in crate::apply::steps) members: HashSet<(usize, Vec<u8>)>,
    /// Whether the file exists.
    pub(in crate::apply::steps) exists: bool,
}

pub(in crate::apply::steps) fn members_of(row: &[Vec<u8>]) -> impl Iterator<Item = &[u8]> {
    row.get(MEMBERS).into_iter().flat_map(|list| list.split(|byte| *byte == b',')).filter(|member| !member.is_empty())
}

impl Rows {
    pub(in crate::apply::steps) fn parse(text: Option<&[u8]>) -> Self {
        let mut rows = Self { exists: text.is_some(), ..Self::default() };
        for line in text.unwrap_or_default().split_inclusive(|byte| *byte == b'\n') {
            rows.push(line.strip_suffix(b"\n").unwrap_or(line));
        }
        rows
    }

    fn push(&mut self, line: &[u8]) {
        let (at, row) = (self.all.len(), split(line));
        self.names.entry(row[0].clone()).or_insert(at);
        if let Some(number) = row.get(NUMBER) {
            self.numbers.entry(number.clone()).or_insert(at);
        }
        self.members.extend(members_of(&row).map(|member| (at, member.to_vec())));
        self.all.push(row);
        self.lines.push(line.to_vec());
    }

    /// Follows the usual changes of a file: new entries at its end, and edits of entries that keep their names and ids.
    /// Returns false for any other, and is then of no further use.
    pub(in crate::apply::steps) fn update(&mut self, former: &[u8], new: &[u8]) -> bool {
        let is_unique = self.names.len() == self.all.len();
        let Some(changes) = changed_lines(former, new).filter(|_| is_unique) else { return false };
        changes.into_iter().all(|(former, new)| {
            if former.is_empty() {
                self.push(new);
                return true;
            }
            self.replace(former, new)
        })
    }

    fn replace(&mut self, former: &[u8], line: &[u8]) -> bool {
        let row = split(line);
        let Some(&at) = self.names.get(&row[0]).filter(|at| self.lines[**at] == former) else { return false };
        let known = &self.all[at];
        if known.get(NUMBER) != row.get(NUMBER) {
            // In shadow, this field is a day.
            self.has_outdated_numbers = true;
        }
        let [before, after] = [known, &row].map(|row| row.get(MEMBERS).map(Vec::as_slice).unwrap_or_default());
        let added = after.strip_prefix(before).filter(|rest| rest.is_empty() || rest.starts_with(b","));
        if added.is_none() {
            for member in members_of(known) {
                self.members.remove(&(at, member.to_vec()));
            }
        }
        let added = added.unwrap_or(after).split(|byte| *byte == b',').filter(|member| !member.is_empty());
        self.members.extend(added.map(|member| (at, member.to_vec())));
        self.all[at] = row;
        self.lines[at] = line.to_vec();
        true
    }

    /// The first entry with this id.
    pub(in crate::apply::steps) fn with_number(&self, id: &[u8]) -> Option<&Row> {
        if self.has_outdated_numbers {
            return self.all.iter().find(|row| row.get(NUMBER).is_some_and(|number| number == id));
        }
        self.all.get(*self.numbers.get(id)?)
    }

    /// The file with these entries at their positions, which may follow its end.
    pub(in crate::apply::steps) fn text_with(&self, own: &BTreeMap<usize, Row>) -> Vec<u8> {
        let mut parts = Vec::new();
        let mut next = 0;
        for (&at, row) in own {
            parts.extend(self.lines.get(next..at).filter(|lines| !lines.is_empty()).map(|lines| lines.join(&b'\n')));
            parts.push(row.join(&b':'));
            next = at + 1;
        }
        parts.extend(self.lines.get(next..).filter(|lines| !lines.is_empty()).map(|lines| lines.join(&b'\n')));
        parts.push(Vec::new());
        parts.join(&b'\n')
    }
}

fn split(line: &[u8]) -> Row {
    line.split(|byte| *byte == b':').map(<[u8]>::to_vec).collect()
}

/// Compares line by line, and skips equal parts quickly. `None` if lines were removed, or if many differ.
pub(super) fn changed_lines<'a>(mut former: &'a [u8], mut new: &'a [u8]) -> Option<Vec<LineChange<'a>>> {
    let mut changes = Vec::new();
    while former != new {
        let blocks = former.chunks_exact(BLOCK_BYTES).zip(new.chunks_exact(BLOCK_BYTES));
        let mut same = BLOCK_BYTES * blocks.take_while(|(one, other)| one == other).count();
        same += former[same..].iter().zip(&new[same..]).take_while(|(one, other)| one == other).count();
        let start = former[..same].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);

        let line = |text: &'a [u8]| {
            let length = text[same..].iter().position(|byte| *byte == b'\n')?;
            Some((&text[start..same + length], &text[same + length + 1..]))
        };
        let (former_line, former_rest) = match line(former) {
            None if start == former.len() => (&former[start..], &former[start..]),
            found => found.filter(|(line, _)| !line.is_empty())?,
        };
        let (new_line, new_rest) = line(new).filter(|_| changes.len() < CHANGES_MAX)?;
        changes.push((former_line, new_line));
        (former, new) = (former_rest, new_rest);
    }
    Some(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_gives_the_same_as_parsing_anew() {
        let former = "root:x:0:\nlab:x:50:anna\nweb:x:51:anna,bob\n";
        for (new, is_followed) in [
            ("root:x:0:\nlab:x:50:anna\nweb:x:51:anna,bob\ncarl:x:52:\ndora:x:53:bob\n", true),
            ("root:x:0:bob\nlab:x:50:anna,bob\nweb:x:51:bob\n", true),
            ("root:x:0:\nlab:x:60:annabel\nweb:x:51:anna,bob\n", true),
            ("root:x:0:\nweb:x:51:anna,bob\n", false),
            ("root:x:0:\nweb:x:51:anna,bob\nlab:x:50:anna\n", false),
            ("root:x:0:\nlab:x:50:anna\nweb:x:51:anna,bob\nlast", false),
        ] {
            let mut rows = Rows::parse(Some(former.as_bytes()));
            assert_eq!(rows.update(former.as_bytes(), new.as_bytes()), is_followed, "{new}");
            let parsed = Rows::parse(Some(new.as_bytes()));
            if is_followed {
                assert_eq!((&rows.all, &rows.names, &rows.members), (&parsed.all, &parsed.names, &parsed.members));
                assert_eq!(rows.with_number(b"50"), parsed.with_number(b"50"));
                assert_eq!(rows.text_with(&BTreeMap::new()), new.as_bytes());
            }
        }
    }
}
