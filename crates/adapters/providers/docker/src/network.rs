//! Creates, finds and removes the network of a scope: one bridge, on which containers have fixed addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use hyper::StatusCode;
use ipnet::{IpNet, Ipv4Net};
use muster_containers::{Call, ContainerError, Engine};
use muster_stdx::percent_encode;
use muster_types::parse_network;
use serde::Deserialize;
use serde_json::json;

use crate::machine::SCOPE;
use crate::scope::Scope;

/// Networks are allocated from this range, which neither engine uses by default: 1024 networks with 1021 addresses each.
const POOL: Ipv4Addr = Ipv4Addr::new(10, 112, 0, 0);
const POOL_PREFIX: u8 = 12;
const PREFIX: u8 = 22;
/// For machines whose routes cover the pool, as those of a VPN may.
const FALLBACKS: [(Ipv4Addr, u8); 2] = [(Ipv4Addr::new(172, 24, 0, 0), 13), (Ipv4Addr::new(192, 168, 128, 0), 17)];
/// The number of networks to try if the first ones are in use.
const TRIES_MAX: u32 = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Subnet(Ipv4Net);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Network {
    pub(crate) id: String,
    pub(crate) subnet: Subnet,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected {
    id: String,
    #[serde(rename = "IPAM")]
    ipam: Ipam,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Ipam {
    config: Vec<IpamConfig>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct IpamConfig {
    subnet: String,
}

impl Subnet {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let IpNet::V4(net) = parse_network(text)? else { return None };
        ((16..=29).contains(&net.prefix_len()) && net.addr().is_private() && net == net.trunc()).then_some(Self(net))
    }

    /// The subnet that was chosen for a scope in which a container has this address.
    pub(crate) fn around(address: Ipv4Addr) -> Self {
        Self(Ipv4Net::new_assert(address, PREFIX).trunc())
    }

    pub(crate) fn contains(self, address: IpAddr) -> bool {
        IpNet::V4(self.0).contains(&address)
    }

    fn overlaps(self, other: Self) -> bool {
        self.0.contains(&other.0) || other.0.contains(&self.0)
    }

    /// The engine's own address on the bridge.
    pub(crate) fn gateway(self) -> Ipv4Addr {
        Ipv4Addr::from(u32::from(self.0.network()) + 1)
    }

    /// The first free address for a container.
    pub(crate) fn free(self, taken: &BTreeSet<Ipv4Addr>) -> Option<Ipv4Addr> {
        self.0.hosts().skip(1).find(|address| !taken.contains(address))
    }
}

impl std::fmt::Display for Subnet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

pub(crate) async fn find(engine: &Engine, scope: &Scope) -> Result<Option<Network>, ContainerError> {
    const WHAT: &str = "look at a network";
    match engine.ask::<Inspected>(Call::get(WHAT, format!("/networks/{}", scope.shared_name()))).await {
        Err(error) if error.is_missing() => Ok(None),
        found => {
            let Inspected { id, ipam } = found?;
            let subnet = ipam.config.first().and_then(|config| Subnet::parse(&config.subnet));
            Ok(Some(Network { id, subnet: subnet.ok_or(ContainerError::Answer(WHAT))? }))
        }
    }
}

/// Finds the network, or creates it: with the wanted subnet, or else with the first free one.
pub(crate) async fn ensure(engine: &Engine, scope: &Scope, wanted: Option<Subnet>) -> Result<Network, ContainerError> {
    if let Some(found) = find(engine, scope).await? {
        return Ok(found);
    }
    let routes = if engine.host().is_local() { routes() } else { Vec::new() };
    let candidates: Vec<Subnet> = match wanted {
        Some(wanted) => vec![wanted],
        None => unrouted(&scope.id, &routes),
    };
    let message = "this machine has routes to all private networks; name one with `docker: { subnet: … }`".to_owned();
    let mut refusal = ContainerError::Refused { status: StatusCode::CONFLICT, message };
    for subnet in candidates {
        let wanted = json!({
            "Name": scope.shared_name(),
            "CheckDuplicate": true,
            "Driver": "bridge",
            "Labels": { SCOPE: scope.id },
            "IPAM": { "Config": [{ "Subnet": subnet.to_string() }] },
        });
        match engine.order(Call::post("make a network", "/networks/create").json(&wanted)).await {
            // Another process has just created it.
            Err(error) if is_there(&error) => {}
            Err(error) if is_overlap(&error) => {
                refusal = error;
                continue;
            }
            result => result?,
        }
        return find(engine, scope).await?.ok_or(ContainerError::Answer("make a network"));
    }
    Err(refusal)
}

/// Also removes a second network with the same name, which another process may have created at the same time.
pub(crate) async fn remove(engine: &Engine, scope: &Scope) -> Result<(), ContainerError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Found {
        id: String,
    }
    let filters = json!({ "label": [format!("{SCOPE}={}", scope.id)] }).to_string();
    let path = format!("/networks?filters={}", percent_encode(&filters));
    for network in engine.ask::<Vec<Found>>(Call::get("list networks", path)).await? {
        match engine.order(Call::delete("remove a network", format!("/networks/{}", network.id))).await {
            Err(error) if error.is_missing() => {}
            result => result?,
        }
    }
    Ok(())
}

fn is_there(error: &ContainerError) -> bool {
    error.to_string().contains("already exists") || error.is_taken() && error.to_string().contains("name")
}

fn is_overlap(error: &ContainerError) -> bool {
    let said = error.to_string();
    said.contains("overlaps") || said.contains("is already used on the host")
}

/// Starts at a different subnet for each scope, so that collisions between clusters are rare.
fn candidates(id: &str) -> impl Iterator<Item = Subnet> {
    let count = 1u32 << (PREFIX - POOL_PREFIX);
    let start = u32::from_str_radix(id.rsplit('-').next().unwrap_or_default(), 16).unwrap_or_default();
    (0..TRIES_MAX).map(move |index| {
        let number = start.wrapping_add(index) % count;
        Subnet(Ipv4Net::new_assert(Ipv4Addr::from(u32::from(POOL) + (number << (32 - u32::from(PREFIX)))), PREFIX))
    })
}

/// The subnets to try, in order.
fn unrouted(id: &str, routes: &[Subnet]) -> Vec<Subnet> {
    let pools =
        FALLBACKS.into_iter().flat_map(|(address, prefix)| Ipv4Net::new_assert(address, prefix).subnets(PREFIX));
    let all = candidates(id).chain(pools.flatten().map(Subnet));
    all.filter(|subnet| !routes.iter().any(|route| route.overlaps(*subnet))).collect()
}

/// The networks that this machine has a route to, except the default route.
fn routes() -> Vec<Subnet> {
    parse_routes(&fs_err::read_to_string("/proc/net/route").unwrap_or_default())
}

/// The file has addresses in the machine's byte order.
fn parse_routes(text: &str) -> Vec<Subnet> {
    let route = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |index: usize| u32::from_str_radix(words.get(index)?, 16).ok().map(u32::from_be);
        let net = Ipv4Net::with_netmask(number(1)?.into(), number(7)?.into()).ok()?;
        (net.prefix_len() > 0).then_some(Subnet(net))
    };
    text.lines().skip(1).filter_map(route).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_free_address_is_behind_the_engine_s() {
        let subnet = Subnet::parse("10.112.0.0/29").unwrap();
        let addresses = |last: std::ops::Range<u8>| last.map(|last| Ipv4Addr::new(10, 112, 0, last)).collect();
        assert_eq!(subnet.gateway(), Ipv4Addr::new(10, 112, 0, 1));
        assert_eq!(subnet.free(&BTreeSet::new()), Some(Ipv4Addr::new(10, 112, 0, 2)));
        assert_eq!(subnet.free(&addresses(2..6)), Some(Ipv4Addr::new(10, 112, 0, 6)));
        assert_eq!(subnet.free(&addresses(2..7)), None);
        for bad in ["10.112.0.1/22", "8.8.8.0/24", "10.0.0.0/8", "10.0.0.0/30", "x"] {
            assert_eq!(Subnet::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn networks_of_this_machine_are_left_alone() {
        let table = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\n\
                     eth0\t00000000\t0100000A\t0003\t0\t0\t0\t00000000\n\
                     wg0\t0000700A\t00000000\t0001\t0\t0\t0\t0000F0FF\n";
        let routes = parse_routes(table);
        assert_eq!(routes, [Subnet("10.112.0.0/12".parse().unwrap())]);
        assert!(candidates("demo-000003ff").all(|subnet| subnet.overlaps(routes[0])));
        assert_eq!(unrouted("demo-000003ff", &routes)[0].to_string(), "172.24.0.0/22");
        let first: Vec<String> = candidates("demo-000003ff").take(2).map(|subnet| subnet.to_string()).collect();
        assert_eq!(first, ["10.127.252.0/22", "10.112.0.0/22"]);
    }
}
