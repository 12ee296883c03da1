//! Records the authors of versions as holders of a cluster's keys. Programs before 0.5 have recorded no holders.

use muster_app::error::Failure;
use muster_pki::Authority;
use muster_store_sql::migrations::StoredCluster;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::state::key_holders::{Held, NAME, Stored};
use crate::versions::{History, Version};

/// Stands for the authors of versions before 0.4.
const UNRECORDED: &str = "(no name recorded)";

#[derive(Default, Serialize, Deserialize)]
struct Importing {
    #[serde(flatten)]
    stored: Stored,
    /// The last version whose author was examined, also by version 0.5.
    #[serde(default)]
    imported: u64,
}

pub(super) fn add_authors(cluster: &mut StoredCluster, context: &Context) -> Result<(), Failure> {
    let name = &cluster.record.name;
    let pki = context.pki(name);
    if !Authority::exists(&pki)? {
        return Ok(());
    }
    let key = *Authority::accepted_keys(&pki)?.end();
    let versions = match History::read(&cluster.record, context) {
        Ok(history) => history.index.versions,
        // A damaged history must not keep access from ending.
        Err(failure) => {
            context
                .reporter
                .warning(&format!("{name}: the authors of its versions are unknown: {}", failure.message()));
            return Ok(());
        }
    };
    Ok(pki.update_json(NAME, |holders: &mut Importing| holders.import(&versions, key))?)
}

impl Importing {
    fn import(&mut self, versions: &[Version], key: usize) {
        let imported = self.imported;
        for version in versions.iter().filter(|version| version.number > imported) {
            let is_older = version.program.as_ref().is_none_or(|program| program.starts_with("0.4."));
            if is_older && !is_of_operator(version, versions) {
                self.stored.add(version.author.as_deref().unwrap_or(UNRECORDED), Held { key, since: version.at });
            }
            self.imported = version.number;
        }
    }
}

/// The last checkout of a version is that of its author. A rollback has none, so the author's other versions decide.
fn is_of_operator(version: &Version, all: &[Version]) -> bool {
    let Some(author) = &version.author else { return false };
    let start = format!("operator {author}:");
    match version.checkouts.last() {
        Some(checkout) => checkout.starts_with(&start),
        None => all.iter().flat_map(|other| &other.checkouts).any(|checkout| checkout.starts_with(&start)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn version(number: u64, author: Option<&str>, program: Option<&str>, checkouts: &[&str]) -> Version {
        let mut fields = json!(Version::default());
        for (name, value) in [
            ("number", json!(number)),
            ("author", json!(author)),
            ("program", json!(program)),
            ("checkouts", json!(checkouts)),
        ] {
            fields[name] = value;
        }
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn authors_of_older_programs_hold_the_key_of_their_time_unless_they_were_operators() {
        let versions = [
            version(1, None, None, &[]),
            version(2, Some("ann@desk"), Some("0.4.0"), &["operator bob:/a", "host desk:/a"]),
            version(3, Some("bob"), Some("0.4.0"), &["host desk:/a", "operator bob:/a"]),
            version(4, Some("bob"), Some("0.4.0"), &[]),
            version(5, Some("eva"), Some("0.5.0"), &[]),
        ];
        let mut importing = Importing::default();
        importing.import(&versions, 0);
        importing.import(&versions, 1);
        let holders: Vec<_> = importing.stored.holders.iter().map(|(name, held)| (name.as_str(), held.key)).collect();
        assert_eq!(holders, [(UNRECORDED, 0), ("ann@desk", 0)]);
    }
}
