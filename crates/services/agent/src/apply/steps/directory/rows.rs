//! Splits `/etc/passwd` and similar files into their entries, and indexes these.

use std::collections::{HashMap, HashSet};

/// The field with the members, in `group` and in `gshadow`.
pub(in crate::apply::steps) const MEMBERS: usize = 3;
/// The field with the id, in `passwd` and in `group`.
pub(in crate::apply::steps) const NUMBER: usize = 2;

pub(in crate::apply::steps) type Row = Vec<Vec<u8>>;

/// The entries of a file as it was read, which all its tables share.
#[derive(Debug, Default)]
pub(in crate::apply::steps) struct Rows {
    pub(in crate::apply::steps) all: Vec<Row>,
    /// The first entry with each name, and with each id.
    pub(in crate::apply::steps) names: HashMap<Vec<u8>, usize>,
    pub(in crate::apply::steps) numbers: HashMap<Vec<u8>, usize>,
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
        for (at, line) in text.unwrap_or_default().split_inclusive(|byte| *byte == b'\n').enumerate() {
            let line = line.strip_suffix(b"\n").unwrap_or(line);
            let row: Row = line.split(|byte| *byte == b':').map(<[u8]>::to_vec).collect();
            rows.names.entry(row[0].clone()).or_insert(at);
            if let Some(number) = row.get(NUMBER) {
                rows.numbers.entry(number.clone()).or_insert(at);
            }
            rows.members.extend(members_of(&row).map(|member| (at, member.to_vec())));
            rows.all.push(row);
        }
        rows
    }
}
