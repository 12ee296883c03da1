//! Stands in for the files and trees of a version or an upload that are not on the disk, but known by their hashes.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_compile::files::{ContentSource, Scan};

pub struct KnownCopies {
    /// By their paths on the author's machine, without the first `/`.
    pub scans: BTreeMap<String, Scan>,
    pub source: Arc<dyn ContentSource>,
}

impl KnownCopies {
    /// The names in a folder that are copies, or lead to some. A name may be repeated.
    pub(crate) fn names_in(&self, folder: &str) -> impl Iterator<Item = &str> + use<'_> {
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let below = self.scans.range(prefix.clone()..).map_while(move |(path, _)| path.strip_prefix(prefix.as_str()));
        below.filter_map(|rest| rest.split('/').next())
    }
}
