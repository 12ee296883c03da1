//! Compares the files of a configuration with their current content. Pure.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_api::{EarlierAddition, FoundFile};
use muster_cloudinit::{FileStep, place_addition};
use similar::TextDiff;

use super::literal_secrets::{has_private_key, mask, names_secret};
use crate::Redactor;
use crate::planning::hazards::readable_files::{MODE_DEFAULT, READABLE_BY_ALL};

/// Larger files are not read completely.
const BYTES_MAX: usize = FoundFile::BYTES_MAX;
/// After this time, the result is correct but may be longer than necessary.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);
const UNKNOWN: &str = "<known later>";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct File {
    pub(super) mode: u32,
    /// User and group, each by name and by number.
    owner: [(String, String); 2],
    pub(super) content: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Difference {
    pub(super) summary: String,
    pub(super) diff: String,
}

pub(super) fn decode(FoundFile { mode, owner, content }: FoundFile) -> Option<File> {
    Some(File { mode, owner, content: STANDARD.decode(content.expose()).ok()? })
}

fn of_root() -> [(String, String); 2] {
    [(); 2].map(|()| ("root".to_owned(), "0".to_owned()))
}

/// The file after a step. On an existing host, it keeps the mode and the owner that the step does not mention.
pub(super) fn written(
    before: Option<File>,
    step: &FileStep,
    earlier: Option<&EarlierAddition>,
    is_existing_host: bool,
) -> File {
    let private_mode = step.mode_if_private(before.as_ref().map(|before| before.mode));
    let mut file = before.unwrap_or_else(|| File { mode: MODE_DEFAULT, owner: of_root(), content: Vec::new() });
    let keeps = step.append || is_existing_host || private_mode.is_some();
    file.mode = step.mode.or(private_mode).unwrap_or(if keeps { file.mode } else { MODE_DEFAULT });
    let wanted = match &step.owner {
        Some(owner) => [owner.user.as_deref(), owner.group.as_deref()],
        None => [(!keeps).then_some("root"); 2],
    };
    for (found, wanted) in file.owner.iter_mut().zip(wanted) {
        if let Some(wanted) = wanted.filter(|wanted| found.0 != *wanted && found.1 != *wanted) {
            *found = (wanted.to_owned(), String::new());
        }
    }
    if !step.append {
        file.content.clone_from(&step.content);
    } else if let Some(earlier) = earlier {
        let range = place_addition(&file.content, &step.content, earlier.content.expose(), earlier.offset);
        file.content.splice(range, step.content.iter().copied());
    } else {
        file.content.extend(&step.content);
    }
    file
}

/// Merges two renderings with different guesses for unknown values, and marks the words that depend on them.
pub(super) fn mark_unknown(one: &[u8], other: &[u8]) -> Vec<u8> {
    if one == other {
        return one.to_vec();
    }
    let (one, other) = (String::from_utf8_lossy(one), String::from_utf8_lossy(other));
    let is_separator = |letter: char| letter.is_whitespace() || "=,;()\"'".contains(letter);
    let [one, other] = [&one, &other].map(|text| text.split_inclusive(is_separator).collect::<Vec<_>>());
    if one.len() != other.len() {
        return format!("{UNKNOWN}\n").into_bytes();
    }
    let words = one.into_iter().zip(other).flat_map(|(one, other)| {
        if one == other { [one, ""] } else { [UNKNOWN, one.trim_start_matches(|letter| !is_separator(letter))] }
    });
    words.collect::<String>().into_bytes()
}

/// `None` if nothing changes.
pub(super) fn compare(path: &str, old: Option<&File>, new: &File, redactor: &Redactor) -> Option<Difference> {
    let is_too_large = old.is_some_and(|old| old.content.len() > BYTES_MAX);
    let changed = if is_too_large { "too large to compare" } else { "changed" };
    let summary = match old {
        None => format!("new, mode {:04o}", new.mode),
        Some(old) if old == new => return None,
        Some(old) if old.mode == new.mode => changed.to_owned(),
        Some(old) => format!("{changed}, mode {:04o} to {:04o}", old.mode, new.mode),
    };
    let owner = |File { owner: [(user, _), (group, _)], .. }: &File| format!("{user}:{group}");
    let summary = match old.filter(|old| old.owner != new.owner) {
        Some(old) => format!("{summary}, owner {} to {}", owner(old), owner(new)),
        None => summary,
    };
    if is_too_large {
        return Some(Difference { summary, diff: String::new() });
    }
    let texts =
        text(path, new, redactor).and_then(|new| Ok((old.map_or(Ok(""), |old| text(path, old, redactor))?, new)));
    Some(match texts {
        Ok((old, new)) => Difference { summary, diff: masked(&unified_diff(old, new)) },
        Err(reason) => Difference { summary: format!("{summary}; not shown: {reason}"), diff: String::new() },
    })
}

/// The hunks without a header; empty if the texts are equal.
pub fn unified_diff(old: &str, new: &str) -> String {
    TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(old, new).unified_diff().to_string()
}

/// Lines are masked after the comparison, so that a changed password still shows as a changed line.
fn masked(diff: &str) -> String {
    let mut masked = String::new();
    for line in diff.split_inclusive('\n') {
        let (sign, text) = line.split_at_checked(1).unwrap_or(("", line));
        masked.push_str(sign);
        masked.push_str(&mask(text));
    }
    masked
}

/// The content, or why it is not shown. Redacting is not enough, because the secrets that are being replaced are not known.
fn text<'a>(path: &str, file: &'a File, redactor: &Redactor) -> Result<&'a str, &'static str> {
    let name = path.rsplit('/').next().unwrap_or(path);
    match std::str::from_utf8(&file.content) {
        _ if file.mode & READABLE_BY_ALL == 0 => Err("not readable by all users"),
        Ok(text) if redactor.cleaned(text) != text => Err("contains a secret"),
        Ok(text) if names_secret(name) || has_private_key(text) => Err("may contain a secret"),
        Ok(text) if !text.contains('\0') => Ok(text),
        _ => Err("not UTF-8 text"),
    }
}

#[cfg(test)]
mod tests {
    use muster_types::Redacted;

    use super::*;

    #[test]
    fn content_that_may_be_secret_is_not_shown() {
        let file = |mode, text: &str| File { mode, owner: of_root(), content: text.into() };
        let redactor = Redactor::new(vec![Redacted::new("the new password".to_owned())]);
        let diff = |old: File, new: File| compare("/etc/app.conf", Some(&old), &new, &redactor).unwrap().diff;
        assert_eq!(diff(file(0o644, "a\n"), file(0o644, "b\n")), "@@ -1 +1 @@\n-a\n+b\n");
        assert_eq!(diff(file(0o600, "a\n"), file(0o644, "b\n")), "");
        assert_eq!(diff(file(0o644, "the old password"), file(0o644, "the new password")), "");
        let masked = "@@ -1 +1 @@\n-password = <secret>\n+password = <secret>\n";
        assert_eq!(diff(file(0o644, "password = one\n"), file(0o644, "password = two\n")), masked);
    }

    #[test]
    fn only_words_that_depend_on_guesses_are_marked() {
        assert_eq!(
            mark_unknown(b"head(192.0.2.1) CPUs=2\n", b"head(198.51.100.2) CPUs=64\n"),
            b"head(<known later>) CPUs=<known later>\n"
        );
    }
}
