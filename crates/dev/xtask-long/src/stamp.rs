//! The commit and the date that are written next to results.

use anyhow::Result;
use xtask::shell::{command, read};

/// The short id of the commit, with a `+` if there are uncommitted changes. Changes of the pages with results
/// do not count.
pub(crate) fn commit() -> Result<String> {
    let id = read(command("git", &["rev-parse", "--short=10", "HEAD"]))?;
    // Another soak may be writing the next version of its page.
    let figures = [":!docs/BENCH.md", ":!docs/development/soaks.md", ":!docs/development/.soaks.md.*", ":!docs/soaks"];
    let changed = read(command("git", &[&["status", "--porcelain", "--", "."][..], &figures].concat()))?;
    Ok(format!("{}{}", id.trim(), if changed.trim().is_empty() { "" } else { "+" }))
}

/// The current date in UTC, as 2026-01-31.
pub(crate) fn today() -> String {
    jiff::Timestamp::now().strftime("%Y-%m-%d").to_string()
}
