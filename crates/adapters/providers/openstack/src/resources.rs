//! Finds the resources besides servers: floating IPs, ports, volumes and security groups.
//!
//! They carry a label in their description, since most clouds accept tags only in a second request.

use std::fmt;
use std::net::IpAddr;

use futures_util::future::try_join_all;
use muster_cloud::{NAME_TAG, SCOPE_TAG, TOKEN_TAG};
use muster_provider::Tags;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api::{Api, ApiError, Service, unless};
use crate::servers::Server;

/// The key in the metadata of a volume that outlives its server.
pub(crate) const PERSIST_KEY: &str = "muster.persist";
/// The keys in the metadata of a volume that was added to a running server: the id of that, and the name of the disk.
pub(crate) const SERVER_KEY: &str = "muster.server";
pub(crate) const DISK_KEY: &str = "muster.disk";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) enum Kind {
    FloatingIp,
    #[default]
    Port,
    Volume,
    SecurityGroup,
}

/// Names the owner of a resource. Node and token are empty for what the whole cluster shares.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Label {
    pub(crate) scope: String,
    pub(crate) node: String,
    pub(crate) token: String,
}

/// A resource of any kind, with the fields that we use.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Item {
    #[serde(skip)]
    pub(crate) kind: Kind,
    pub(crate) id: String,
    pub(crate) description: Option<String>,
    pub(crate) created_at: String,
    pub(crate) revision_number: Option<u64>,
    pub(crate) status: String,
    // Ports.
    pub(crate) device_id: String,
    pub(crate) fixed_ips: Vec<FixedIp>,
    // Floating IPs.
    pub(crate) floating_ip_address: String,
    pub(crate) floating_network_id: String,
    pub(crate) port_id: Option<String>,
    // Volumes.
    pub(crate) size: u64,
    pub(crate) metadata: Tags,
    // Security groups.
    pub(crate) security_group_rules: Vec<Value>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct FixedIp {
    ip_address: IpAddr,
}

/// How the API and our messages name a kind.
pub(crate) struct Names {
    pub(crate) noun: &'static str,
    pub(crate) service: Service,
    pub(crate) path: &'static str,
    pub(crate) key: &'static str,
    pub(crate) create: &'static str,
}

impl Kind {
    /// In the order in which they can be removed.
    pub(crate) const ALL: [Self; 4] = [Self::FloatingIp, Self::Port, Self::Volume, Self::SecurityGroup];

    pub(crate) fn names(self) -> Names {
        let (noun, path, key, create) = match self {
            Self::FloatingIp => ("floating IP", "floatingips", "floatingip", "allocate a floating IP"),
            Self::Port => ("port", "ports", "port", "create the port"),
            Self::Volume => ("volume", "volumes", "volume", "create the volume"),
            Self::SecurityGroup => ("security group", "security-groups", "security_group", "create the security group"),
        };
        let service = if self == Self::Volume { Service::Cinder } else { Service::Neutron };
        Names { noun, service, path, key, create }
    }

    /// The kinds that belong to one server. Servers without a volume must not depend on Cinder.
    pub(crate) fn of_server(has_volume: bool) -> &'static [Self] {
        if has_volume { &[Self::FloatingIp, Self::Port, Self::Volume] } else { &[Self::FloatingIp, Self::Port] }
    }
}

impl Label {
    pub(crate) fn of_server(server: &Server) -> Option<Self> {
        let get = |key| server.get(key).map(str::to_owned);
        Some(Self { scope: get(SCOPE_TAG)?, node: get(NAME_TAG)?, token: get(TOKEN_TAG)? })
    }

    /// The name of its resources, for people.
    pub(crate) fn name(&self) -> String {
        format!("muster-{}-{}", self.scope, self.node).trim_end_matches('-').to_owned()
    }

    fn parse(text: &str) -> Option<Self> {
        let text = text.strip_prefix("muster scope=")?;
        let (text, token) = text.split_once(" token=").unwrap_or((text, ""));
        let (scope, node) = text.split_once(" node=").unwrap_or((text, ""));
        Some(Self { scope: scope.to_owned(), node: node.to_owned(), token: token.to_owned() })
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "muster scope={}", self.scope)?;
        if self.token.is_empty() { Ok(()) } else { write!(f, " node={} token={}", self.node, self.token) }
    }
}

impl Item {
    pub(crate) fn label(&self) -> Option<Label> {
        Label::parse(self.description.as_deref()?)
    }

    /// The id of the server that has this volume as an additional disk.
    pub(crate) fn added_to(&self) -> Option<&str> {
        self.metadata.get(SERVER_KEY).map(String::as_str)
    }

    pub(crate) fn persists(&self) -> bool {
        self.metadata.contains_key(PERSIST_KEY)
    }

    /// The address of a port; IPv4 if it has both.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.fixed_ips.iter().map(|fixed| fixed.ip_address).min_by_key(IpAddr::is_ipv6)
    }
}

/// Lists the project's resources of these kinds: all of them, or those with the label.
pub(crate) async fn list(api: &Api, kinds: &[Kind], label: Option<&Label>) -> Result<Vec<Item>, ApiError> {
    Ok(try_join_all(kinds.iter().map(|kind| list_kind(api, *kind, label))).await?.concat())
}

pub(crate) async fn of_scope(api: &Api, kinds: &[Kind], scope: &str) -> Result<Vec<Item>, ApiError> {
    let all = list(api, kinds, None).await?;
    Ok(all.into_iter().filter(|item| item.label().is_some_and(|label| label.scope == scope)).collect())
}

async fn list_kind(api: &Api, kind: Kind, label: Option<&Label>) -> Result<Vec<Item>, ApiError> {
    let Names { service, path, key, .. } = kind.names();
    let session = api.session().await?;
    let call = match kind {
        Kind::Volume if !session.urls.contains_key(&service) => return Ok(Vec::new()),
        Kind::Volume => api.call(service, "list volumes", &[path, "detail"]),
        _ => api.call(service, "list network resources", &[path]).query("project_id", &session.location.project_id),
    };
    let call = match label {
        Some(label) if kind == Kind::Volume => call.query("name", &label.name()),
        Some(label) => call.query("description", &label.to_string()),
        None => call,
    };
    // Every cloud has ports; the other kinds may be switched off or forbidden.
    let absent: &[u16] = if kind == Kind::Port { &[] } else { &[403, 404] };
    let items: Vec<Item> = unless(absent, call.list(&format!("{key}s")).await)?.unwrap_or_default();
    let items = items.into_iter().filter(|item| label.is_none() || item.label().as_ref() == label);
    Ok(items.map(|item| Item { kind, ..item }).collect())
}
