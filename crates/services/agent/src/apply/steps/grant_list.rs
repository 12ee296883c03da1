//! Defines the file with the access that documents have given: a line for each grant, and a last line with their checksum.
//!
//! Scripts of plans search its lines, so it is not JSON.

use std::collections::BTreeSet;

use muster_cloudinit::Grant;

use super::undo::digest;

pub(crate) fn text(grants: &BTreeSet<Grant>) -> String {
    let lines: String = grants.iter().map(|grant| grant.line() + "\n").collect();
    format!("{lines}{}", checksum_line(lines.as_bytes()))
}

/// `None` if the file is damaged.
pub(crate) fn parse(content: &[u8]) -> Option<BTreeSet<Grant>> {
    let last = content.split_inclusive(|byte| *byte == b'\n').next_back()?;
    let lines = content.strip_suffix(last)?;
    (last == checksum_line(lines).as_bytes()).then(|| whole_lines(lines))
}

/// The grants that are readable. A line that has lost its end could name another group.
pub(crate) fn whole_lines(content: &[u8]) -> BTreeSet<Grant> {
    let parse = |line: &[u8]| Grant::parse(str::from_utf8(line.strip_suffix(b"\n")?).ok()?);
    content.split_inclusive(|byte| *byte == b'\n').filter_map(parse).collect()
}

fn checksum_line(lines: &[u8]) -> String {
    format!("# sha256 {}\n", digest(lines))
}
