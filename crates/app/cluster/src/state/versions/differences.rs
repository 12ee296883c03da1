//! Compares the files of two versions.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_engine::{Redactor, unified_diff};
use schemars::JsonSchema;
use serde::Serialize;

use super::history::History;
use super::masking::Masking;
use crate::file::bundle::NamedFiles;

/// Larger files are only named.
const BYTES_MAX: usize = 256 << 10;

/// How one file differs between two versions.
#[derive(Debug, Serialize, JsonSchema)]
pub struct FileDifference {
    /// The path from the folder of the cluster file, or `(cluster file)`, `(options)` or `(secret NAME)`.
    pub path: String,
    /// For people: `new`, `changed` or `removed`, and why the content is not shown.
    pub summary: String,
    /// The hunks of a unified diff; empty if the content is not shown.
    pub diff: String,
}

/// Without `from`, all files are new.
pub fn between(
    history: &History,
    from: Option<u64>,
    to: u64,
    redactor: Redactor,
) -> Result<Vec<FileDifference>, Failure> {
    let new = history.bundle(to)?.named_files();
    let old = match from {
        Some(from) => history.bundle(from)?.named_files(),
        None => NamedFiles::new(),
    };
    let masking = Masking::new([&old, &new], redactor);

    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let changed = names.into_iter().filter(|name| old.get(*name) != new.get(*name));
    let files = changed.map(|name| compare(name, old.get(name), new.get(name), &masking));

    let secrets = history.version(to)?.secrets.iter().map(|name| FileDifference {
        path: format!("(secret {name})"),
        summary: format!("changed by version {to}"),
        diff: String::new(),
    });
    Ok(files.chain(secrets).collect())
}

fn compare(name: &str, old: Option<&Vec<u8>>, new: Option<&Vec<u8>>, masking: &Masking) -> FileDifference {
    let verb = match (old, new) {
        (None, _) => "new",
        (_, None) => "removed",
        _ => "changed",
    };
    let text = |content: Option<&Vec<u8>>| match content {
        Some(content) if content.len() > BYTES_MAX => Err("too large"),
        Some(content) => masking.text(name, content),
        None => Ok(String::new()),
    };

    let diff = text(old).and_then(|old| Ok(unified_diff(&old, &text(new)?)));
    let summary = match &diff {
        Ok(diff) if diff.is_empty() && old.and(new).is_some() => {
            "changed in hidden values, comments or layout".to_owned()
        }
        Ok(_) => verb.to_owned(),
        Err(reason) => format!("{verb}; not shown: {reason}"),
    };
    FileDifference { path: name.to_owned(), summary, diff: diff.unwrap_or_default() }
}
