//! Stores whose access to a cluster has ended, and asks an agent which of these endings it lacks.

use muster_api::access::{ENDED_ACCESS, Endings};
use muster_store::{Documents, StoreError};

use crate::{AgentLink, LinkError};

/// Next to the keys.
const NAME: &str = "ended-access";

pub fn read(pki: &Documents) -> Result<Endings, StoreError> {
    Ok(pki.json(NAME)?.unwrap_or_default())
}

/// Never replaces a later decision.
pub fn add(pki: &Documents, endings: &Endings) -> Result<(), StoreError> {
    pki.update_json(NAME, |stored: &mut Endings| stored.merge(endings)).map(drop)
}

/// What a node lacks of these endings, if anything.
pub async fn missing(link: &(dyn AgentLink + 'static), endings: &Endings) -> Result<Option<String>, LinkError> {
    let found = link.ask(&ENDED_ACCESS, &()).await?;
    let later = endings.later_than(&found.endings).map(|(name, ending)| {
        format!("the access of {name} {}", if ending.is_lifted { "is still barred" } else { "has not ended" })
    });
    let reasons: Vec<String> = later.chain(found.problems.clone()).collect();
    Ok((!reasons.is_empty()).then(|| reasons.join("; ")))
}
