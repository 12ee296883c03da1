//! Shortens lists of names for progress messages.

use std::collections::BTreeSet;

const NAMES_SHOWN_MAX: usize = 5;

/// Lists the first names; the rest are only counted.
pub(crate) fn some(names: &BTreeSet<impl std::fmt::Display>) -> String {
    let shown: Vec<String> = names.iter().take(NAMES_SHOWN_MAX).map(ToString::to_string).collect();
    let more = names.len() - shown.len();
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{}{more}", shown.join(", "))
}
