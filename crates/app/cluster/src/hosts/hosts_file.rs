//! Maintains the names of nodes in this machine's `/etc/hosts`.

use std::path::Path;

use muster_stdx::Section;
use muster_types::ClusterName;

pub const FILE: &str = "/etc/hosts";

pub fn keep(cluster: &ClusterName, lines: &str) -> std::io::Result<()> {
    let (begin, end) = (begin(cluster), format!("# muster: end of {cluster}"));
    Section { begin: &begin, end: &end }.keep(Path::new(FILE), lines, "")
}

fn begin(cluster: &ClusterName) -> String {
    format!("# muster: nodes of {cluster} (until `muster down {cluster}`)")
}

/// Removes the names of a cluster's nodes. Does not touch a file without them.
pub fn forget(cluster: &ClusterName) -> std::io::Result<()> {
    let has_some = fs_err::read_to_string(FILE).is_ok_and(|text| text.contains(&begin(cluster)));
    if has_some { keep(cluster, "") } else { Ok(()) }
}
