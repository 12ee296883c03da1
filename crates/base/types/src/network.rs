//! The addresses of a machine's interfaces, and how a cluster file chooses among them.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kernel's limit.
const INTERFACE_BYTES_MAX: usize = 15;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InterfaceAddress {
    pub interface: String,
    pub address: IpAddr,
    pub prefix: u8,
}

/// `10.1.0.0/16`, a single address, or `eth1`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum NetworkSelector {
    Subnet(IpNet),
    Interface(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    #[error("`{0}` is neither a network nor the name of an interface")]
    Syntax(String),
    #[error("other nodes cannot use `{0}`: it is loopback or link-local")]
    Local(String),
}

/// Whether other machines can use an address as it is.
pub fn is_announceable(address: IpAddr) -> bool {
    let needs_zone = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
    !(address.to_canonical().is_loopback() || address.is_unspecified() || needs_zone)
}

/// Parses `10.1.0.0/16`, or an address as a network of its own. Bits beyond the prefix are kept.
pub fn parse_network(text: &str) -> Option<IpNet> {
    // The parser of `IpNet` accepts `010.0.0.0/8`, which other programs read as octal.
    match text.split_once('/') {
        Some((address, prefix)) => IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok(),
        None => text.parse::<IpAddr>().ok().map(IpNet::from),
    }
}

impl InterfaceAddress {
    pub fn subnet(&self) -> IpNet {
        IpNet::new(self.address, self.prefix).map_or_else(|_| self.address.into(), |subnet| subnet.trunc())
    }
}

impl NetworkSelector {
    pub const HINT: &str =
        "write a network such as `10.1.0.0/16`, an interface such as `eth1`, or a list of alternatives";

    /// The address of the first alternative that has one. IPv4 is preferred. Addresses on `lo` and those without a subnet come
    /// last, because they usually belong to a service that moves between machines. Otherwise the kernel's order counts.
    pub fn choose<'a>(alternatives: &[Self], addresses: &'a [InterfaceAddress]) -> Option<&'a InterfaceAddress> {
        alternatives.iter().find_map(|selector| {
            let matching = addresses.iter().filter(|found| match selector {
                Self::Subnet(subnet) => subnet.contains(&found.address),
                Self::Interface(name) => *name == found.interface,
            });
            matching.filter(|found| is_announceable(found.address)).min_by_key(|found| {
                (found.address.is_ipv6(), found.interface == "lo", found.prefix == found.subnet().max_prefix_len())
            })
        })
    }

    /// `no address in 10.1.0.0/16; it has 10.0.0.7/24 on eth0`.
    pub fn describe_miss(alternatives: &[Self], addresses: &[InterfaceAddress]) -> String {
        let wanted: Vec<String> = alternatives.iter().map(ToString::to_string).collect();
        let found: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let found = if found.is_empty() { "none is known".to_owned() } else { format!("it has {}", found.join(", ")) };
        format!("no address in {}; {found}", wanted.join(" or "))
    }
}

impl FromStr for NetworkSelector {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Self, NetworkError> {
        let is_name = text.len() <= INTERFACE_BYTES_MAX
            && text.starts_with(|c: char| c.is_ascii_alphabetic())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        match text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)) {
            Ok(subnet) if subnet.prefix_len() == 0 || is_announceable(subnet.addr()) => Ok(Self::Subnet(subnet)),
            Err(_) if !is_name => Err(NetworkError::Syntax(text.to_owned())),
            Err(_) if text != "lo" => Ok(Self::Interface(text.to_owned())),
            _ => Err(NetworkError::Local(text.to_owned())),
        }
    }
}

impl TryFrom<String> for NetworkSelector {
    type Error = NetworkError;

    fn try_from(text: String) -> Result<Self, NetworkError> {
        text.parse()
    }
}

impl From<NetworkSelector> for String {
    fn from(selector: NetworkSelector) -> Self {
        selector.to_string()
    }
}

impl fmt::Display for NetworkSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Subnet(subnet) => subnet.fmt(f),
            Self::Interface(name) => name.fmt(f),
        }
    }
}

impl fmt::Display for InterfaceAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} on {}", self.address, self.prefix, self.interface)
    }
}
