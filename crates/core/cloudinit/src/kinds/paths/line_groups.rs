//! Fills the groups of a regular expression into a line, which refers to them as in Python: `\1` and `\g<NAME>`.

use std::sync::LazyLock;

use regex::bytes::{Captures, Regex};

static REFERENCE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\\(?:([1-9][0-9]?)|g<(\w+)>|\\)").expect("the expression is valid"));

/// `None` if the source does not match.
pub(super) fn expand(pattern: &str, text: &str, source: &[u8]) -> Option<Vec<u8>> {
    let found = Regex::new(pattern).ok()?.captures(source)?;
    let replacement = |reference: &Captures<'_>| {
        let Some(name) = name_of(reference) else { return b"\\".to_vec() };
        let group = name.parse().map_or_else(|_| found.name(name), |number| found.get(number));
        group.map(|group| group.as_bytes().to_vec()).unwrap_or_default()
    };
    Some(REFERENCE.replace_all(text.as_bytes(), replacement).into_owned())
}

/// The first group that the text refers to, and that the expression lacks.
pub(super) fn unknown_group(pattern: &str, text: &str) -> Option<String> {
    let pattern = Regex::new(pattern).ok()?;
    let is_known = |name: &str| match name.parse::<usize>() {
        Ok(number) => number < pattern.captures_len(),
        Err(_) => pattern.capture_names().any(|known| known == Some(name)),
    };
    let mut names = REFERENCE.captures_iter(text.as_bytes()).filter_map(|reference| name_of(&reference));
    names.find(|name| !is_known(name)).map(str::to_owned)
}

fn name_of<'t>(reference: &Captures<'t>) -> Option<&'t str> {
    str::from_utf8(reference.get(1).or_else(|| reference.get(2))?.as_bytes()).ok()
}
