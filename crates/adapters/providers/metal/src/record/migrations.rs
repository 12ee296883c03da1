//! Completes the records of version 0.3. That needs the settings of the provider, so no migration of the state can do it.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use muster_provider::ProviderError;
use serde::{Deserialize, Serialize};

use crate::file::definition::Mode;
use crate::file::settings::Settings;
use crate::node_network::NodeNetwork;
use crate::record::Record;

/// A record names the program that its machine boots. That of version 0.3 reads this instead of the files of the network.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StaticAddress {
    pub(crate) address: Ipv4Addr,
    pub(crate) prefix: u8,
    pub(crate) gateway: Option<Ipv4Addr>,
    pub(crate) dns: Vec<Ipv4Addr>,
}

pub(crate) fn static_address(record: &Record, settings: &Settings) -> Option<StaticAddress> {
    settings.subnet.filter(|_| !settings.proxy).map(|subnet| StaticAddress {
        address: record.address,
        prefix: subnet.prefix_len(),
        gateway: settings.gateway,
        dns: settings.dns.clone(),
    })
}

/// The recorded network, or else what version 0.3 has written. `subnet`: the one of that time, if it is known.
pub(crate) fn network_of(
    record: &Record,
    settings: &Settings,
    subnet: Option<Ipv4Net>,
) -> Result<NodeNetwork, ProviderError> {
    if record.network.is_some() || record.mode == Mode::Installer {
        return Ok(record.network.clone().unwrap_or_default());
    }
    let mut former = Settings::default();
    (former.subnet, former.proxy) = (subnet.or(settings.subnet), settings.proxy);
    (former.gateway, former.dns) = (record.boot.gateway, record.boot.dns.clone());
    NodeNetwork::new(&former, record.mac, record.address)
}
