//! Compares the files of two versions.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_engine::{Redactor, unified_diff};
use schemars::JsonSchema;
use serde::Serialize;

use super::history::History;
use super::masking::Masking;
use crate::versions::listing::Listing;

/// Larger files are only named.
const BYTES_MAX: u64 = 256 << 10;
/// So are all further files when so many bytes have been compared.
const ALL_BYTES_MAX: u64 = 16 << 20;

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
    let new = history.listing(to)?;
    let old = from.map(|from| history.listing(from)).transpose()?.unwrap_or_default();
    let masking = Masking::new([&old.whole, &new.whole], redactor);
    let stored = history.content();

    let mut compared_bytes = 0;
    let mut text = |listing: &Listing, name: &str| {
        let size = listing.contents.get(name).map_or(0, |content| content.size);
        if size > BYTES_MAX {
            return Err("too large");
        }
        compared_bytes += size;
        if compared_bytes > ALL_BYTES_MAX {
            return Err("too many changes");
        }
        match listing.bytes(name, &stored) {
            Some(Ok(bytes)) => masking.text(name, &bytes),
            Some(Err(_)) => Err("its copy in the state cannot be read"),
            None => Ok(String::new()),
        }
    };
    let names: BTreeSet<&String> = old.contents.keys().chain(new.contents.keys()).collect();
    let changed = names.into_iter().filter(|name| old.contents.get(*name) != new.contents.get(*name));
    let files = changed.map(|name| {
        let diff = text(&old, name).and_then(|before| Ok(unified_diff(&before, &text(&new, name)?)));
        difference(name, &old, &new, diff)
    });

    let secrets = history.version(to)?.secrets.iter().map(|name| FileDifference {
        path: format!("(secret {name})"),
        summary: format!("changed by version {to}"),
        diff: String::new(),
    });
    Ok(files.chain(secrets).collect())
}

/// The error of `diff` says why the content is not shown.
fn difference(name: &str, old: &Listing, new: &Listing, diff: Result<String, &str>) -> FileDifference {
    let (old, new) = (old.contents.get(name), new.contents.get(name));
    let verb = match (old, new) {
        (None, _) => "new",
        (_, None) => "removed",
        _ => "changed",
    };
    let summary = match &diff {
        Ok(diff) if diff.is_empty() && old.and(new).is_some() => {
            "changed in hidden values, comments or layout".to_owned()
        }
        Ok(_) => verb.to_owned(),
        Err(reason) => format!("{verb}; not shown: {reason}"),
    };
    FileDifference { path: name.to_owned(), summary, diff: diff.unwrap_or_default() }
}
