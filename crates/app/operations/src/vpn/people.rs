//! Adds, lists and removes the profiles with which people connect to a hub.

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_engine::vpn::{Network, Person};
use muster_types::{NodeName, Timestamp, fold_names};
use muster_wireguard::{PrivateKey, Profile, PublicKey};
use schemars::JsonSchema;
use serde::Serialize;

use super::status::{Reports, ask, seen_by_hubs};
use super::{OpenVpn, no_address, silent_hub};

const NAME_BYTES_MAX: usize = 64;

pub struct AddRequest {
    pub name: String,
    /// `None` for the first one.
    pub hub: Option<NodeName>,
    /// `None`: a key is generated, and appears only in the profile.
    pub key: Option<PublicKey>,
    pub owner: Option<String>,
    pub expires_at: Option<Timestamp>,
}

/// A profile that was just created.
#[derive(Serialize, JsonSchema)]
pub struct NewProfile {
    version: Version,
    pub name: String,
    pub address: String,
    /// The file for WireGuard, with the private key.
    pub profile: String,
}

/// The people who have a profile.
#[derive(Debug, Serialize, JsonSchema)]
pub struct People {
    version: Version,
    pub people: Vec<ListedPerson>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ListedPerson {
    pub name: String,
    pub address: String,
    pub hub: NodeName,
    pub public_key: String,
    pub added_at: Timestamp,
    /// To whom it belongs, if that was given.
    pub person: Option<String>,
    pub expires_at: Option<Timestamp>,
    pub handshake_age_ms: Option<u64>,
    pub public_address: Option<String>,
    pub problem: Option<String>,
}

documents! {
    pub const DOCUMENTS:
    "vpn-peer-add" => NewProfile,
    "vpn-peer-ls" | "vpn-peer-rm" => People,
}

/// Names differ by more than their case.
pub fn check_name(text: &str) -> Result<String, String> {
    let is_plain =
        text.starts_with(char::is_alphanumeric) && text.chars().all(|c| c.is_alphanumeric() || "._-@".contains(c));
    if is_plain && text.len() <= NAME_BYTES_MAX {
        return Ok(text.to_lowercase());
    }
    Err(format!("use up to {NAME_BYTES_MAX} letters, digits and `._-@`, as in `alice-phone`"))
}

pub async fn add(request: AddRequest, context: &Context) -> Result<NewProfile, Failure> {
    let AddRequest { name, hub, key, owner, expires_at } = request;
    let open = OpenVpn::open(context).await?;
    let permit = open.admission(context).await?;
    let hub = match hub {
        Some(name) => Some(open.opened.node_called(name.as_str()).await?),
        None => None,
    };
    let mut hubs = open.network.hubs().filter(|(name, _)| hub.as_ref().is_none_or(|hub| hub == name.as_str()));
    let found = hubs.find_map(|(name, member)| Some((name, member.tunnel.as_ref()?)));
    let Some((hub, tunnel, endpoint)) = found.and_then(|(hub, tunnel)| Some((hub, tunnel, tunnel.endpoints.first()?)))
    else {
        let hubs = fold_names(open.network.hubs().map(|(name, _)| name.as_str()));
        let hint = if hubs.is_empty() { "run `muster up`".to_owned() } else { format!("the hubs are {hubs}") };
        return Err(Failure::usage("there is no such hub", hint));
    };
    let private = PrivateKey::generate();
    let (private, key) = key.map_or_else(|| (Some(private.clone()), private.public()), |key| (None, key));
    let address = open.update(&permit, |network| {
        check_new(network, &name, key)?;
        let (address, added_at) = (network.free_addresses().next_back().ok_or_else(no_address)?, Timestamp::now());
        let person = Person {
            address,
            key,
            hub: hub.clone(),
            hub_key: tunnel.key,
            endpoint: Some(endpoint.clone()),
            added_at,
            is_removed: false,
            is_admitted: false,
            owner: owner.clone(),
            expires_at,
        };
        network.people.insert(name.clone(), person);
        Ok(address)
    })?;
    if let Err(error) = open.send(&permit, hub).await {
        open.update(&permit, |network| Ok(network.people.remove(&name)))?;
        return Err(silent_hub(hub, &error, "run the command again when it is back, or choose another with `--hub`"));
    }
    open.update(&permit, |network| {
        if let Some(person) = network.people.get_mut(&name).filter(|person| person.key == key) {
            person.is_admitted = true;
        }
        Ok(())
    })?;
    let (range, mtu) = (open.network.settings.range, open.network.settings.mtu);
    let profile = Profile { key: private, address, range, mtu, hub_key: tunnel.key, endpoint: endpoint.clone() };
    Ok(NewProfile { version: VERSION, name, address: address.to_string(), profile: profile.text().expose().clone() })
}

fn check_new(network: &Network, name: &str, key: PublicKey) -> Result<(), Failure> {
    if network.people.contains_key(name) {
        let hint = format!("give each device a name of its own, or first run `muster vpn peer rm {name}`");
        return Err(Failure::new(format!("{name} has a profile already"), hint, ExitStatus::FAILED));
    }
    let of_nodes = network.members.values().filter_map(|member| Some(member.tunnel.as_ref()?.key));
    if network.people.values().map(|person| person.key).chain(of_nodes).any(|used| used == key) {
        return Err(Failure::usage("this key is in use", "create a new one with `wg genkey`"));
    }
    Ok(())
}

pub async fn list(context: &Context) -> Result<People, Failure> {
    let open = OpenVpn::find_any(context).await?.ok_or_else(super::no_vpn)?;
    Ok(People { version: VERSION, people: listed(&open.network, &ask(&open, open.network.hubs()).await) })
}

pub(super) fn listed(network: &Network, reports: &Reports<'_>) -> Vec<ListedPerson> {
    let listed = network.people.iter().map(|(name, person)| {
        let seen = seen_by_hubs(network, reports, person.address);
        let hub = network.members.get(&person.hub).and_then(|hub| hub.tunnel.as_ref());
        let endpoint = hub.and_then(|hub| hub.endpoints.first());
        let moved = endpoint.filter(|new| {
            person.endpoint.as_ref().is_some_and(|old| old != *new)
                && seen.is_none_or(|it| it.handshake_age_ms.is_none())
        });
        let problem = match () {
            () if person.is_removed => Some("its hub has not confirmed the removal"),
            () if person.expires_at.is_some_and(|end| end <= Timestamp::now()) => Some("it has expired"),
            () if hub.map(|hub| hub.key) != Some(person.hub_key) || !network.is_hub(&person.hub) => {
                Some("its hub was replaced; it needs a new profile")
            }
            () if matches!(reports.get(&person.hub), Some(Ok(report)) if person.is_dropped_by(report)) => {
                Some("its hub has removed it")
            }
            () if matches!(reports.get(&person.hub), Some(Err(_))) => Some("its hub does not answer"),
            () => None,
        };
        ListedPerson {
            name: name.clone(),
            address: person.address.to_string(),
            hub: person.hub.clone(),
            public_key: person.key.to_string(),
            added_at: person.added_at,
            person: person.owner.clone(),
            expires_at: person.expires_at,
            handshake_age_ms: seen.and_then(|seen| seen.handshake_age_ms),
            public_address: seen.and_then(|seen| Some(seen.endpoint?.to_string())),
            problem: problem
                .map(str::to_owned)
                .or_else(|| moved.map(|new| format!("its hub has moved; it needs `Endpoint = {new}`"))),
        }
    });
    listed.collect()
}

/// Succeeds when the hub has dropped the key, and with it all connections. Returns those who remain.
pub async fn remove(name: &str, context: &Context) -> Result<People, Failure> {
    let open = OpenVpn::find_any(context).await?.ok_or_else(super::no_vpn)?;
    let permit = open.revocation()?;
    let hub = open.update(&permit, |network| {
        let hint = "`muster vpn peer ls` lists the profiles";
        let unknown = || Failure::new(format!("{name} has no profile"), hint, ExitStatus::FAILED);
        let person = network.people.get_mut(name).ok_or_else(unknown)?;
        person.is_removed = true;
        Ok(person.hub.clone())
    })?;
    // A node that is no hub any more may have missed that.
    if open.network.members.get(&hub).is_some_and(|member| member.tunnel.is_some()) {
        let hint =
            format!("{name} keeps access while that hub runs; when it answers, run this command again or `muster up`");
        open.send(&permit, &hub).await.map_err(|error| silent_hub(&hub, &error, hint))?;
    }
    let people = open.update(&permit, |network| {
        network.people.retain(|other, person| other != name || !person.is_removed);
        Ok(listed(network, &Reports::new()))
    })?;
    Ok(People { version: VERSION, people })
}
