//! Lists and rotates the keys that encrypt the gossip.

use muster_api::{KeysReply, KeysRequest};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::agents::gossip::GossipClient;
use muster_pki::{Authority, token_hash};
use muster_types::Redacted;

/// Length of a key's name.
const NAME_LENGTH: usize = 12;

/// Returns the name of the new key, and the number of nodes.
///
/// New nodes get all keys in the owner's file, so that nodes that join during the rotation can decrypt all messages.
pub async fn rotate(peers: &GossipClient) -> Result<(String, usize), Failure> {
    let authority = peers.opened.authority()?;
    if authority.rotation().is_some() {
        let hint = "run `muster access rotate` again, which also replaces the key of the gossip";
        return Err(Failure::new("a rotation of the cluster's keys is not finished", hint, ExitStatus::FAILED));
    }
    let mut keys = authority.gossip_keys()?;
    if keys.len() == 1 {
        keys.push(Authority::new_gossip_key()?);
        authority.store_gossip_keys(&keys)?;
    }
    // An interrupted rotation continues with its new key.
    let new = keys.last().cloned().unwrap_or_else(|| keys[0].clone());
    change(peers, "installed the new key", KeysRequest::Install(new.clone())).await?;
    change(peers, "switched to the new key", KeysRequest::Use(new.clone())).await?;
    authority.store_gossip_keys(std::slice::from_ref(&new))?;
    let known = send(peers, KeysRequest::List).await?;
    for old in known.keys.into_iter().filter(|known| known.key != new) {
        change(peers, "removed the old key", KeysRequest::Remove(old.key)).await?;
    }
    Ok((key_name(&new), known.members))
}

/// A hash that identifies the key, but does not reveal it.
pub fn key_name(key: &Redacted<String>) -> String {
    token_hash(key.expose())[..NAME_LENGTH].to_owned()
}

pub async fn send(peers: &GossipClient, request: KeysRequest) -> Result<KeysReply, Failure> {
    peers
        .ask(|agent| {
            let request = request.clone();
            async move { agent.keys(&request).await }
        })
        .await
}

/// Applies a step to all nodes. Fails if one is missing, so that the next step does not start.
async fn change(peers: &GossipClient, step: &str, request: KeysRequest) -> Result<(), Failure> {
    let reply = send(peers, request).await?;
    if reply.failures.is_empty() && reply.responses == reply.members {
        return Ok(());
    }
    let reasons: Vec<String> = reply.failures.iter().map(|(node, reason)| format!("{node}: {reason}")).collect();
    let reasons = if reasons.is_empty() { String::new() } else { format!(" ({})", reasons.join("; ")) };
    let good = reply.responses.saturating_sub(reply.failures.len());
    let message = format!("{good} of {} nodes {step}{reasons}; all nodes can still communicate", reply.members);
    Err(Failure::new(
        message,
        "find missing nodes with `muster gossip members`, then run `muster gossip keys rotate` again",
        ExitStatus::PARTLY,
    ))
}
