//! The addresses of a VPN, and the networks of a machine that they must not overlap.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use ipnet::{IpNet, Ipv4Net};
use muster_types::parse_network;
use serde::{Deserialize, Serialize};

/// One bit for each address must fit into a packet.
const PREFIX_MIN: u8 = 19;
const PREFIX_MAX: u8 = 28;
/// Shorter routes are halves of a default route, as other VPNs add them.
const ROUTE_PREFIX_MIN: u8 = 8;

/// Prints the input of `networks_in`.
pub const NETWORKS_SCRIPT: &str = "cat /proc/net/route /etc/resolv.conf 2>/dev/null; exit 0";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Range(Ipv4Net);

#[derive(Debug, thiserror::Error)]
#[error("`{0}` is not an IPv4 network from /{PREFIX_MIN} to /{PREFIX_MAX}")]
pub struct RangeError(String);

impl Range {
    pub fn network(self) -> Ipv4Net {
        self.0
    }

    pub fn contains(self, address: Ipv4Addr) -> bool {
        self.0.contains(&address)
    }

    pub fn overlaps(self, other: Ipv4Net) -> bool {
        self.0.contains(&other.network()) || other.contains(&self.0.network())
    }

    /// The position of an address in the range.
    pub(crate) fn index(self, address: Ipv4Addr) -> Option<usize> {
        self.contains(address).then(|| (address.to_bits() - self.0.network().to_bits()) as usize)
    }

    /// A network of this machine that a route to the range would hide.
    pub fn overlap_here(self) -> Option<Ipv4Net> {
        let text = ["/proc/net/route", "/etc/resolv.conf"].map(|path| fs_err::read(path).unwrap_or_default());
        networks_in(&String::from_utf8_lossy(&text.concat())).into_iter().find(|network| self.overlaps(*network))
    }
}

/// The routes and name servers of a machine, without our own route.
pub fn networks_in(text: &str) -> Vec<Ipv4Net> {
    let address = |word: &str| Some(Ipv4Addr::from(u32::from_str_radix(word, 16).ok()?.to_le_bytes()));
    let network = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["nameserver", server, ..] => server.parse::<Ipv4Addr>().ok().map(Ipv4Net::from),
        [interface, destination, _, _, _, _, _, mask, ..] if interface != crate::INTERFACE => {
            Ipv4Net::with_netmask(address(destination)?, address(mask)?).ok()
        }
        _ => None,
    };
    text.lines().filter_map(network).filter(|network| network.prefix_len() >= ROUTE_PREFIX_MIN).collect()
}

impl FromStr for Range {
    type Err = RangeError;

    fn from_str(text: &str) -> Result<Self, RangeError> {
        let is_usable = |first: Ipv4Addr| !(first.is_loopback() || first.is_multicast() || first.is_unspecified());
        match parse_network(text.trim()).map(|network| network.trunc()) {
            Some(IpNet::V4(network))
                if (PREFIX_MIN..=PREFIX_MAX).contains(&network.prefix_len()) && is_usable(network.addr()) =>
            {
                Ok(Self(network))
            }
            _ => Err(RangeError(text.to_owned())),
        }
    }
}

impl TryFrom<String> for Range {
    type Error = RangeError;

    fn try_from(text: String) -> Result<Self, RangeError> {
        text.parse()
    }
}

impl From<Range> for String {
    fn from(range: Range) -> Self {
        range.to_string()
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_and_name_servers_count_but_default_routes_do_not() {
        let text = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
                    eth0\t00000000\t0101A8C0\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
                    tun0\t00000080\t00000000\t0001\t0\t0\t0\t00000080\t0\t0\t0\n\
                    eth0\t0000000A\t0101A8C0\t0003\t0\t0\t0\t000000FF\t0\t0\t0\n\
                    muster0\t00F01CAC\t00000000\t0001\t0\t0\t0\t00FCFFFF\t0\t0\t0\n\
                    # generated\nnameserver 100.100.2.136\nnameserver ::1\n";
        let networks = networks_in(text);
        let overlaps = |range: &str| networks.iter().any(|network| range.parse::<Range>().unwrap().overlaps(*network));
        assert_eq!(["10.9.0.0/24", "100.100.0.0/22", "172.28.240.0/22"].map(overlaps), [true, true, false]);
    }

    #[test]
    fn a_range_is_a_small_ipv4_network() {
        assert_eq!("10.9.0.1/24".parse::<Range>().unwrap().to_string(), "10.9.0.0/24");
        for wrong in ["100.64.0.0/10", "10.0.0.0/30", "fd00::/24", "127.0.0.0/24", "10.9.0.0", ""] {
            assert!(wrong.parse::<Range>().is_err(), "{wrong}");
        }
    }
}
