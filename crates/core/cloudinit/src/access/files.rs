//! Reads the lines of files that give or end access: SSH keys, sudo rules, logins of web servers, and NFS exports.

use super::formats::{Format, format_of};
use super::{Access, Entry};
use crate::FileStep;

/// The lines of such a file, each with its meaning. Other files have none.
pub(crate) fn lines_of(file: &FileStep) -> Vec<(String, Option<Entry>)> {
    let Some(format) = format_of(&file.path) else { return Vec::new() };
    let mut lines: Vec<String> = Vec::new();
    for line in String::from_utf8_lossy(&file.content).split_inclusive('\n') {
        match lines.last_mut().filter(|last| last.ends_with("\\\n")) {
            Some(continued) => continued.push_str(line),
            None => lines.push(line.to_owned()),
        }
    }
    lines.iter().map(|line| (line.clone(), entry_of(format, &file.path, line))).collect()
}

/// Whether a program would fail without the file, even if it is empty.
pub(crate) fn is_required(file: &FileStep) -> bool {
    !matches!(format_of(&file.path), Some(Format::Sudo | Format::Keys))
}

/// Appends a line, unless the file has it.
pub(crate) fn add_line(file: &mut FileStep, line: &str) {
    if String::from_utf8_lossy(&file.content).lines().any(|known| known.trim() == line) {
        return;
    }
    if file.content.last().is_some_and(|last| *last != b'\n') {
        file.content.push(b'\n');
    }
    file.content.extend(line.bytes());
    file.content.push(b'\n');
}

fn entry_of(format: Format, path: &str, line: &str) -> Option<Entry> {
    let first = line.split_whitespace().next().filter(|word| !word.starts_with(['#', '@']))?;
    let has_key_type = ["ssh-", "ecdsa-"].iter().any(|kind| line.contains(kind));
    let is_key = has_key_type && line.contains(" AAAA");
    let path = path.to_owned();
    let line = line.trim().to_owned();

    let access = match format {
        Format::Keys => has_key_type.then_some(Access::KeyInFile { path, line })?,
        Format::PossibleKeys => is_key.then_some(Access::KeyInFile { path, line })?,
        Format::RevokedKeys => is_key.then_some(Access::RevokedKey { path, line })?,
        // Muster's own exports list the nodes, which need them again after a revert.
        Format::Exports if path.starts_with("/etc/exports.d/muster") => return None,
        Format::Exports => Access::Export { path, line },
        Format::Logins => return Some(Entry::of(first.split_once(':')?.0, Access::Login { path, line })),
        Format::Sudo => {
            // Other rules need the aliases, and would allow more without a line that only forbids.
            let forbids = line.contains('!') && !line.contains(',');
            let is_rule = !first.starts_with("Defaults") && !first.ends_with("_Alias") && !forbids;
            let is_user = first.starts_with(|letter: char| letter.is_ascii_lowercase()) && !first.contains(',');
            let user = is_user.then(|| first.to_owned());
            return is_rule.then_some(Entry { user, access: Access::SudoInFile { path, line } });
        }
    };
    Some(Entry { user: None, access })
}
