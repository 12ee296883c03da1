//! Records who has worked with the state of a cluster directly, and so may have a copy of its keys.
//!
//! Each name has the number of the newest key that it has held, so a rotation needs to delete nothing.

use std::collections::BTreeMap;

use muster_app::env::CALLER;
use muster_app::error::Failure;
use muster_pki::Authority;
use muster_types::{ClusterName, Timestamp};
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::state::author;

/// Next to the keys.
pub(crate) const NAME: &str = "key-holders";
/// Jobs whose host names change have many names.
const HOLDERS_MAX: usize = 500;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Stored {
    pub(crate) holders: BTreeMap<String, Held>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Held {
    pub(crate) key: usize,
    pub(crate) since: Option<Timestamp>,
}

/// Notes the user of this process. A failure must not prevent the repair of a cluster.
pub(crate) fn note_user(cluster: &ClusterName, context: &Context) {
    let note = || {
        let Some(user) = user(context) else { return Ok(()) };
        crate::context::conversion::convert_state(context)?;
        let pki = context.pki(cluster);
        let newest = *Authority::accepted_keys(&pki)?.end();
        let stored: Stored = pki.json(NAME)?.unwrap_or_default();
        if stored.has(&user, newest) { Ok(()) } else { update(cluster, context) }
    };
    if let Err(failure) = note() {
        tracing::warn!(error = failure.message(), "cannot record who holds the keys");
    }
}

/// Notes an operator who gets a backup of the whole state.
pub(crate) async fn note_backup(operator: &str, context: &Context) -> Result<(), Failure> {
    for cluster in context.store()?.clusters().await? {
        record(&cluster.name, operator, context)?;
    }
    Ok(())
}

/// Records that the user of this process holds the newest key.
pub(crate) fn update(cluster: &ClusterName, context: &Context) -> Result<(), Failure> {
    user(context).map_or(Ok(()), |user| record(cluster, &user, context))
}

fn record(cluster: &ClusterName, holder: &str, context: &Context) -> Result<(), Failure> {
    let pki = context.pki(cluster);
    if !Authority::exists(&pki)? {
        return Ok(());
    }
    let held = Held { key: *Authority::accepted_keys(&pki)?.end(), since: Some(Timestamp::now()) };
    Ok(pki.update_json(NAME, |stored: &mut Stored| stored.add(holder, held))?)
}

/// The commands of a controller's operators give them no keys. Contexts may drop their caller, so the environment decides.
fn user(context: &Context) -> Option<String> {
    std::env::var_os(CALLER).is_none().then(|| author::of(context))
}

impl Stored {
    fn has(&self, name: &str, key: usize) -> bool {
        self.holders.get(name).is_some_and(|held| held.key >= key)
    }

    pub(crate) fn add(&mut self, name: &str, held: Held) {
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
}
