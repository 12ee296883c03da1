//! Sends revocations to a node, and finds the owner's log-in, which they must spare.

use muster_api::{OwnerLogin, REVOKE, RevokeRequest};
use muster_doc::Tree;
use muster_store::NodeRecord;

use crate::EngineConfig;

/// `host`: the node's entry in the file, if it is an existing host.
pub(crate) async fn login_to(config: &EngineConfig, record: &NodeRecord, host: Option<&Tree>) -> OwnerLogin {
    let provider = record.machine.as_ref().map(|machine| config.providers.of(machine));
    let Some(hosts) = provider.as_ref().and_then(|provider| provider.capabilities().existing_hosts) else {
        return OwnerLogin::None;
    };
    let Some(host) = host else { return OwnerLogin::Unknown };
    match hosts.login_account(host).await {
        Some(account) => OwnerLogin::Account { name: account.name, key: hosts.accepted_key(host).await },
        None => OwnerLogin::Unknown,
    }
}

/// Returns why some access has not ended.
pub(crate) async fn send(config: &EngineConfig, record: &NodeRecord, request: &RevokeRequest) -> Vec<String> {
    let Some(address) = record.addresses.first() else { return vec!["it has no address".to_owned()] };
    let link = config.links.node(&record.name, *address);
    match tokio::time::timeout(config.limits.list, link.ask(&REVOKE, request)).await {
        Ok(Ok(revoked)) => revoked.problems,
        Ok(Err(error)) => vec![error.to_string()],
        Err(_) => vec!["no answer in time".to_owned()],
    }
}

pub(crate) async fn login_to_keep(config: &EngineConfig, record: &NodeRecord, host: Option<&Tree>) -> OwnerLogin {
    let login = login_to(config, record, host).await;
    let OwnerLogin::Account { name, key: None } = login else { return login };
    let offered = async {
        let provider = config.providers.of(record.machine.as_ref()?);
        let hosts = provider.capabilities().existing_hosts?;
        hosts.offered_keys(host?).await
    };
    offered.await.map_or(OwnerLogin::Unknown, |keys| OwnerLogin::Account { name, key: Some(keys.join("\n")) })
}
