//! Lists the people whose copies of a cluster's keys some nodes still accept.

use muster_app::error::Failure;
use muster_pki::Authority;
use muster_types::{NodeName, Timestamp};

use crate::open::Opened;
use crate::state::key_holders::{Held, NAME, Stored};

/// Somebody whose copy of the keys some nodes accept.
pub struct Holder {
    /// As the author of a version.
    pub name: String,
    /// When that name first held those keys.
    pub since: Option<Timestamp>,
    /// Set if only the nodes that have missed a rotation accept them.
    pub only_on: Vec<NodeName>,
}

pub async fn list(opened: &Opened) -> Result<Vec<Holder>, Failure> {
    let accepted = Authority::accepted_keys(&opened.pki)?;
    let stored: Stored = opened.pki.json(NAME)?.unwrap_or_default();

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
