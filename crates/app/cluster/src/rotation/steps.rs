//! The calls by which a node gets the new keys of its cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_api::rotation::{GOSSIP_KEY, GossipKeyOrder, GossipKeyUse, TRUST, TrustOrder};
use muster_app::error::Failure;
use muster_engine::{AgentLink, LinkError, NodeScript, Output, Providers};
use muster_failover::Catalog;
use muster_stdx::Backoff;
use muster_store::NodeRecord;
use muster_types::{NodeName, Redacted};

use crate::context::Context;
use crate::open::Opened;
use crate::services::ServiceClient;

/// How long a node that has answered may be silent.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) async fn patiently<T, F>(call: impl Fn() -> F) -> Result<T, LinkError>
where
    F: Future<Output = Result<T, LinkError>>,
{
    let mut backoff = Backoff::from_millis(200, 2000).within(PATIENCE);
    loop {
        match call().await {
            Err(error) if error.is_temporary() && backoff.wait().await => {}
            result => return result,
        }
    }
}

pub(super) async fn trust(
    link: &(dyn AgentLink + 'static),
    authorities: &str,
    closes_connections: bool,
) -> Result<(), LinkError> {
    link.ask(&TRUST, &TrustOrder { authorities: authorities.to_owned(), closes_connections }).await
}

pub(super) async fn gossip_key(
    link: &(dyn AgentLink + 'static),
    key: &Redacted<String>,
    usage: GossipKeyUse,
) -> Result<(), LinkError> {
    link.ask(&GOSSIP_KEY, &GossipKeyOrder { key: key.clone(), usage }).await
}

/// Publishes the catalog with the current key: an agent that restarts checks its signature. Returns the holder of the
/// catalog's lock, and the nodes that have not stored it.
pub(super) async fn sign_services<'a>(
    opened: &'a Opened,
    context: &'a Context,
) -> Result<(ServiceClient<'a>, BTreeMap<NodeName, String>), Failure> {
    let mut client = ServiceClient::change_all(opened, context).await?;
    let Some(catalog) = client.catalog.clone() else { return Ok((client, BTreeMap::new())) };
    context.reporter.notice(&format!("{}: the list of services is signed again", opened.name));
    let serial = client.next_serial();
    client.publish(Catalog { serial, ..catalog }).await?;

    let mut records = opened.nodes().await?;
    records
        .retain(|it| it.machine.is_some() && client.answers.get(it.name.as_str()).is_none_or(|it| it.serial < serial));
    let reason = "it has not confirmed the list of services";
    Ok((client, records.into_iter().map(|record| (record.name, reason.to_owned())).collect()))
}

/// The scripts that replace the keys with which providers log in, by provider.
pub(super) struct LoginScripts<'a> {
    providers: &'a Providers,
    scripts: BTreeMap<String, String>,
}

impl<'a> LoginScripts<'a> {
    /// Each key of the CA has its own keys.
    pub(super) async fn new(opened: &'a Opened, ends_sessions: bool) -> Result<Self, Failure> {
        let rotation = muster_transport::fingerprint(opened.authority()?.ca_der());
        let mut scripts = BTreeMap::new();
        for provider in opened.providers.each() {
            if let Some(key) = provider.capabilities().login_key {
                scripts.insert(provider.name().to_owned(), key.replace_key(&rotation, ends_sessions).await?);
            }
        }
        Ok(Self { providers: &opened.providers, scripts })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.scripts.is_empty()
    }

    pub(super) fn run(
        &self,
        record: &NodeRecord,
        link: Arc<dyn AgentLink>,
    ) -> impl Future<Output = Result<(), LinkError>> + use<> {
        let script = record.machine.as_ref().and_then(|id| self.scripts.get(self.providers.of(id).name()).cloned());
        async move {
            let Some(script) = script else { return Ok(()) };
            match NodeScript::new(&script, PATIENCE).output(&*link).await {
                Ok(Output { code: 0, .. }) => Ok(()),
                Ok(Output { last_line, .. }) => {
                    Err(LinkError::Untrusted { reason: format!("it keeps the old SSH key: {last_line}") })
                }
                Err(error) => Err(error.into()),
            }
        }
    }
}

pub(super) fn forget_login_keys(opened: &Opened) -> Result<(), Failure> {
    for provider in opened.providers.each() {
        provider.capabilities().login_key.into_iter().try_for_each(muster_provider::LoginKey::forget_former_keys)?;
    }
    Ok(())
}
