//! Stores whose access to a cluster has ended, and tells a node before it is configured.

use muster_api::OwnerLogin;
use muster_api::access::{END_ACCESS, ENDED_ACCESS, EndAccess, Endings};
use muster_doc::Tree;
use muster_store::{Documents, NodeRecord, StoreError};

use super::missed::revocation::{entry_of, login_to};
use crate::compile::Compiled;
use crate::inspect::foreign_data::host_of;
use crate::node::context::NodeRun;
use crate::run::fault::{Fault, Stop};
use crate::{AgentLink, Engine, EngineConfig, EngineError, LinkError};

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

impl Engine {
    /// The owner's log-in, with all keys that it may be using.
    pub async fn login_to_keep(&self, record: &NodeRecord, file: Option<&Compiled>) -> OwnerLogin {
        login_to_keep(&self.config, record, entry_of(record, file).as_ref()).await
    }
}

async fn login_to_keep(config: &EngineConfig, record: &NodeRecord, host: Option<&Tree>) -> OwnerLogin {
    let login = login_to(config, record, host).await;
    let OwnerLogin::Account { name, key: None } = login else { return login };
    let offered = async {
        let provider = config.providers.of(record.machine.as_ref()?);
        let hosts = provider.capabilities().existing_hosts?;
        hosts.offered_keys(host?).await
    };
    offered.await.map_or(OwnerLogin::Unknown, |keys| OwnerLogin::Account { name, key: Some(keys.join("\n")) })
}

/// The configuration may still name these people. What remains of their access is reported at the end of the run.
pub(crate) async fn provide(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let config = node.run.config;
    let endings = config.links.endings().map_err(EngineError::store("read whose access has ended"))?;
    if endings.0.is_empty() {
        return Ok(());
    }
    let link = node.link()?;
    let sending = async {
        // Restored homes may have the keys again.
        if node.is_restored || missing(&*link, &endings).await?.is_some() {
            let login = login_to_keep(config, &node.record, node.desired.and_then(host_of)).await;
            link.ask(&END_ACCESS, &EndAccess { endings: endings.clone(), login, sessions: Vec::new() }).await?;
        }
        Ok::<(), LinkError>(())
    };
    let failed =
        |error| Fault::new(format!("it cannot be told whose access has ended: {error}"), "run `muster up` again");
    Ok(sending.await.map_err(failed)?)
}
