//! Records who has worked with the state of a cluster directly, and so may have a copy of its keys.
//!
//! Each name has the number of the newest key that it has held, so a rotation needs to delete nothing.

use std::collections::BTreeMap;

use muster_app::env::CALLER;
use muster_app::error::Failure;
use muster_pki::Authority;
use muster_types::{ClusterName, NodeName, Timestamp};
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::file::origin;
use crate::open::Opened;
use crate::state::versions::{History, Version};

/// Next to the keys.
const NAME: &str = "key-holders";
/// Jobs whose host names change have many names.
const HOLDERS_MAX: usize = 500;
/// Stands for the authors of versions before 0.4.
const UNRECORDED: &str = "(no name recorded)";

/// Somebody whose copy of the keys some nodes accept.
pub struct Holder {
    /// As the author of a version.
    pub name: String,
    /// When that name first held those keys.
    pub since: Option<Timestamp>,
    /// Set if only the nodes that have missed a rotation accept them.
    pub only_on: Vec<NodeName>,
}

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    holders: BTreeMap<String, Held>,
    /// The last version whose author was examined.
    imported: u64,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Held {
    key: usize,
    since: Option<Timestamp>,
}

pub async fn list(opened: &Opened, context: &Context) -> Result<Vec<Holder>, Failure> {
    let accepted = Authority::accepted_keys(&opened.pki)?;
    let mut stored: Stored = opened.pki.json(NAME)?.unwrap_or_default();
    stored.import(&versions(&opened.name, context).await, *accepted.end());

    let (authority, records) = (opened.authority()?, opened.nodes().await?);
    let missed = records.into_iter().filter(|record| authority.has_missed_rotation(&record.name, &record.token));
    let missed: Vec<NodeName> = missed.map(|record| record.name).collect();
    let holder = |(name, Held { key, since }): (String, Held)| {
        let is_current = key >= *accepted.start();
        let only_on = if is_current { Vec::new() } else { missed.clone() };
        (is_current || !missed.is_empty()).then_some(Holder { name, since, only_on })
    };
    Ok(stored.holders.into_iter().filter_map(holder).collect())
}

/// Notes the user of this process. A failure must not prevent the repair of a cluster.
pub(crate) async fn note_user(cluster: &ClusterName, context: &Context) {
    let noting = async {
        let Some(user) = user(context) else { return Ok(()) };
        let pki = context.pki(cluster);
        let newest = *Authority::accepted_keys(&pki)?.end();
        let stored: Stored = pki.json(NAME)?.unwrap_or_default();
        if stored.has(&user, newest) { Ok(()) } else { update(cluster, context).await }
    };
    if let Err(failure) = Box::pin(noting).await {
        tracing::warn!(error = failure.message(), "cannot record who holds the keys");
    }
}

/// Notes an operator who gets a backup of the whole state.
pub(crate) async fn note_backup(operator: &str, context: &Context) -> Result<(), Failure> {
    for cluster in context.store()?.clusters().await? {
        record(&cluster.name, Some(operator), context).await?;
    }
    Ok(())
}

/// Records that the user of this process, and the authors that older programs have left, hold the newest key.
pub(super) async fn update(cluster: &ClusterName, context: &Context) -> Result<(), Failure> {
    record(cluster, user(context).as_deref(), context).await
}

async fn record(cluster: &ClusterName, holder: Option<&str>, context: &Context) -> Result<(), Failure> {
    let pki = context.pki(cluster);
    if !Authority::exists(&pki)? {
        return Ok(());
    }
    let key = *Authority::accepted_keys(&pki)?.end();
    let versions = versions(cluster, context).await;
    Ok(pki.update_json(NAME, |stored: &mut Stored| {
        stored.import(&versions, key);
        if let Some(holder) = holder {
            stored.add(holder, Held { key, since: Some(Timestamp::now()) });
        }
    })?)
}

/// A damaged history must not keep access from ending.
async fn versions(cluster: &ClusterName, context: &Context) -> Vec<Version> {
    let reading = async {
        let store = context.store()?;
        History::of(cluster, &*store, context).await
    };
    match reading.await {
        Ok(history) => history.index.versions,
        Err(failure) => {
            context
                .reporter
                .warning(&format!("{cluster}: the authors of its versions are unknown: {}", failure.message()));
            Vec::new()
        }
    }
}

/// The commands of a controller's operators give them no keys. Contexts may drop their caller, so the environment decides.
fn user(context: &Context) -> Option<String> {
    std::env::var_os(CALLER).is_none().then(|| origin::author(context))
}

impl Stored {
    fn has(&self, name: &str, key: usize) -> bool {
        self.holders.get(name).is_some_and(|held| held.key >= key)
    }

    fn add(&mut self, name: &str, held: Held) {
        if !self.has(name, held.key) {
            self.holders.insert(name.to_owned(), held);
        }
        if self.holders.len() > HOLDERS_MAX
            && let Some((oldest, _)) = self.holders.iter().min_by_key(|(_, held)| (held.key, held.since))
        {
            let oldest = oldest.clone();
            self.holders.remove(&oldest);
        }
    }

    /// Programs before 0.5 have recorded only the authors of versions.
    fn import(&mut self, versions: &[Version], key: usize) {
        let imported = self.imported;
        for version in versions.iter().filter(|version| version.number > imported) {
            let is_older = version.program.as_ref().is_none_or(|program| program.starts_with("0.4."));
            if is_older && !is_of_operator(version, versions) {
                self.add(version.author.as_deref().unwrap_or(UNRECORDED), Held { key, since: version.at });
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
        let mut stored = Stored::default();
        stored.import(&versions, 0);
        stored.import(&versions, 1);
        let holders: Vec<_> = stored.holders.iter().map(|(name, held)| (name.as_str(), held.key)).collect();
        assert_eq!(holders, [(UNRECORDED, 0), ("ann@desk", 0)]);
    }
}
