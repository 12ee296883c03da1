//! Invites a machine that the owner cannot reach to become a node.

use std::time::Duration;

use muster_api::{AGENT_PORT, BOOTSTRAP_VERSION, Bootstrap};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_engine::AgentLinks as _;
use muster_engine::vpn::{Invitation, Member, Network};
use muster_types::shell::quote;
use muster_types::{NodeName, Timestamp};
use muster_wireguard::{Config, OpenInvitation, PROGRAM_HASH, PrivateKey, Token};
use schemars::JsonSchema;
use serde::Serialize;

use super::status::ask;
use super::{OpenVpn, no_address, silent_hub};

const VALID_MAX: Duration = Duration::from_hours(30 * 24);

/// An invitation. Its command and its token are secret until they are used.
#[derive(Serialize, JsonSchema)]
pub struct Invited {
    version: Version,
    pub node: NodeName,
    pub expires_at: Timestamp,
    /// For a shell on the machine: downloads the program from a hub, and joins.
    pub command: String,
    /// The input of `muster vpn join`.
    pub token: String,
}

/// An invitation that no longer works.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Cancelled {
    version: Version,
    pub node: NodeName,
}

documents! {
    pub const DOCUMENTS:
    "vpn-invite" => Invited,
    "vpn-invite-cancel" => Cancelled,
}

/// Replaces an earlier invitation for the node.
pub async fn invite(node: &NodeName, valid_for: Duration, context: &Context) -> Result<Invited, Failure> {
    let open = OpenVpn::open(context).await?;
    let permit = open.admission(context).await?;
    check(&open, node, valid_for).await?;
    let (key, enrol_token, expires_at) =
        (PrivateKey::generate(), muster_pki::new_token()?, Timestamp::now() + valid_for);
    let (address, config) = open.update(&permit, |network| {
        let mut free = network.free_addresses();
        let node_address = network.members.get(node).map(|member| member.address).or_else(|| free.next_back());
        let (node_address, address) = node_address.zip(free.next_back()).ok_or_else(no_address)?;
        let new = Member { address: node_address, is_invited: true, tunnel: None, invitation: None };
        let open = OpenInvitation { key: key.public(), address, node_address, expires_at };
        let invitation = Invitation { open, enrol_token: enrol_token.clone() };
        network.members.entry(node.clone()).or_insert(new).invitation = Some(invitation);
        Ok((address, with_hubs_only(network, node)))
    })?;
    let failures = open.send_to_hubs(&permit).await;
    let mut ready = open.network.hubs().filter(|(hub, _)| failures.iter().all(|(failed, _)| failed != hub));
    let hub = ready.find_map(|(name, hub)| Some((name, hub.address, hub.tunnel.as_ref()?.endpoints.first()?)));
    let (Some((hub, hub_address, endpoint)), Some(config)) = (hub, config) else {
        open.update(&permit, |network| Ok(withdraw(network, node)))?;
        return Err(Failure::new("no hub answers", "`muster vpn status` shows why", ExitStatus::UNREACHABLE));
    };
    let hash = open.links.node(hub, hub_address.into()).ask(&PROGRAM_HASH, &()).await;
    let hash = hash.map_err(|error| silent_hub(hub, &error, "run the command again"))?;
    let bootstrap = Bootstrap {
        version: BOOTSTRAP_VERSION,
        cluster: open.opened.name.clone(),
        node: node.clone(),
        ca: open.opened.authority()?.trusted_pem().to_owned(),
        token_sha256: muster_pki::token_hash(enrol_token.expose()),
        port: AGENT_PORT,
    };
    let token = Token { key, address, expires_at, config, bootstrap }.encode().expose().clone();
    Ok(Invited { version: VERSION, node: node.clone(), expires_at, command: command(endpoint, &hash, &token), token })
}

async fn check(open: &OpenVpn, node: &NodeName, valid_for: Duration) -> Result<(), Failure> {
    if valid_for > VALID_MAX {
        return Err(Failure::usage(
            "an invitation lasts at most 30 days",
            "choose a shorter time, such as `--expires 2d`",
        ));
    }
    let mut of_group = open.network.members.iter().filter(|(other, _)| other.group() == node.group());
    if node.index().is_none_or(|index| index == 0) || of_group.any(|(_, member)| !member.is_invited) {
        let hint = "name a node of a group with `provider: invited`, such as `field-1`";
        return Err(Failure::usage(format!("{node} cannot be invited"), hint));
    }
    let joined = open.network.members.iter().filter(|(other, member)| *other == node && member.tunnel.is_some());
    if ask(open, joined).await.values().any(Result::is_ok) {
        let hint = format!("to give it another machine, first run `muster node replace {node}`");
        return Err(Failure::new(format!("{node} has a machine that answers"), hint, ExitStatus::FAILED));
    }
    Ok(())
}

/// The settings for a new machine, whose site is not known.
fn with_hubs_only(network: &Network, node: &NodeName) -> Option<Config> {
    let mut network = network.clone();
    network.members.get_mut(node)?.tunnel = None;
    network.config_for(node)
}

/// `echo` is built into shells, so the token is in no list of processes.
fn command(endpoint: &str, hash: &str, token: &str) -> String {
    let (url, sum) = (quote(&format!("http://{endpoint}/muster")), quote(&format!("{hash}  muster")));
    format!(
        "(d=$(mktemp -d) && trap 'rm -r \"$d\"' EXIT && cd \"$d\" && curl -gfsSO {url} && echo {sum} | sha256sum -c >/dev/null && \
         chmod +x muster && echo {token} | $([ \"$(id -u)\" = 0 ] || echo sudo) ./muster vpn join)"
    )
}

/// Returns whether the node had an invitation.
fn withdraw(network: &mut Network, node: &NodeName) -> bool {
    network.members.get_mut(node).is_some_and(|member| member.invitation.take().is_some())
}

/// A machine that has joined with the invitation loses its tunnel, unless `up` has made it a node.
pub async fn cancel(node: &NodeName, context: &Context) -> Result<Cancelled, Failure> {
    let open = OpenVpn::open(context).await?;
    let permit = open.revocation()?;
    if !open.network.members.get(node).is_some_and(|member| member.is_invited) {
        return Err(Failure::new(
            format!("{node} was not invited"),
            "`muster vpn status` lists the nodes",
            ExitStatus::FAILED,
        ));
    }
    open.update(&permit, |network| Ok(withdraw(network, node)))?;
    if let Some((hub, error)) = open.send_to_hubs(&permit).await.first() {
        return Err(silent_hub(hub, error, "it still accepts the invitation; run this command again when it answers"));
    }
    Ok(Cancelled { version: VERSION, node: node.clone() })
}
