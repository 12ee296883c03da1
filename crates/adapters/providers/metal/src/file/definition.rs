//! The definition of one machine: what it is, and how it is booted and switched.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use muster_bmc::BmcAddress;
use muster_doc::Tree;
use muster_provider::{ListedMachine, ListedMachines, ProviderError};
use muster_types::Mac;
use serde::{Deserialize, Serialize};

use crate::file::settings::{BootMode, FILE_KEYS, Settings};
use crate::node_network::NodeNetwork;

/// The image of machines that an installer sets up. It provides only the loaders.
pub(crate) const INSTALLER_IMAGE: &str = "installer";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    Disk,
    Diskless,
    Installer,
}

/// What can change without a new installation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BootSettings {
    pub(crate) bmc: Option<BmcAddress>,
    pub(crate) bmc_user: Option<String>,
    /// As the file names it.
    pub(crate) disk: Option<String>,
    pub(crate) loader: String,
    pub(crate) console: String,
    pub(crate) verify_console: bool,
    pub(crate) arguments: String,
    pub(crate) boot_from: Option<String>,
    pub(crate) boot_interface: Option<String>,
    pub(crate) power_from_head: bool,
    pub(crate) http_port: Option<u16>,
    pub(crate) gateway: Option<Ipv4Addr>,
    #[serde(default)]
    pub(crate) dns: Vec<Ipv4Addr>,
    pub(crate) boot_mode: Option<BootMode>,
    /// `None` if they were not recorded.
    pub(crate) drivers: Option<Vec<String>>,
}

#[derive(Debug, Clone)]
pub(crate) struct Definition {
    pub(crate) mac: Mac,
    pub(crate) address: Option<Ipv4Addr>,
    pub(crate) mode: Mode,
    pub(crate) boot: BootSettings,
    pub(crate) settings: Settings,
}

impl Mode {
    fn of(settings: &Settings) -> Self {
        if settings.preseed.is_some() || settings.kickstart.is_some() {
            Self::Installer
        } else if settings.diskless {
            Self::Diskless
        } else {
            Self::Disk
        }
    }
}

impl Definition {
    pub(crate) fn new(cluster: Option<&Tree>, own: Option<&Tree>) -> Result<Self, ProviderError> {
        let settings = Settings::merged(cluster, own);
        let Some(entry) = settings.machine.clone() else {
            return Err(ProviderError::permanent("create", "it is not one of the `hosts` of its group")
                .hint("list the machines with their MAC addresses"));
        };
        let boot = BootSettings {
            bmc: entry.bmc,
            bmc_user: settings.bmc_user.clone(),
            disk: entry.disk.or_else(|| settings.disk.map(str::to_owned)),
            boot_mode: settings.boot_mode,
            drivers: Some(settings.drivers.clone()),
            loader: entry.loader.or_else(|| settings.loader.clone()).unwrap_or_else(|| "auto".to_owned()),
            console: settings.console.clone().unwrap_or_else(|| "ttyS0,115200".to_owned()),
            verify_console: settings.verify_console,
            arguments: settings.arguments.clone().unwrap_or_default(),
            boot_from: settings.boot_from.as_ref().and_then(Tree::as_str).map(str::to_owned),
            boot_interface: settings.boot_interface.clone(),
            power_from_head: settings.power_from_head,
            http_port: settings.http_port,
            gateway: settings.gateway,
            dns: settings.dns.clone(),
        };
        Ok(Self { mac: entry.mac, address: entry.address, mode: Mode::of(&settings), boot, settings })
    }

    /// Empty for an installer, whose template configures the network.
    pub(crate) fn network(&self, address: Ipv4Addr) -> Result<NodeNetwork, ProviderError> {
        if self.mode == Mode::Installer {
            Ok(NodeNetwork::default())
        } else {
            NodeNetwork::new(&self.settings, self.mac, address)
        }
    }
}

impl BootSettings {
    /// The keys in which they differ.
    pub(crate) fn differences(&self, other: &Self) -> Vec<String> {
        let [own, other] = [self, other].map(|settings| serde_json::json!(settings));
        let entries = own.as_object().into_iter().flatten();
        entries.filter(|(key, value)| other[key.as_str()] != **value).map(|(key, _)| format!("`{key}`")).collect()
    }
}

/// The value of `ListedMachine::definition`. Its hash is stored.
pub(crate) fn text(settings: &Settings, mac: Option<Mac>, subnet: Option<Ipv4Net>, image: Option<&str>) -> String {
    let mode = Mode::of(settings);
    // A diskless machine takes its image at its next boot.
    let written = (mode == Mode::Disk).then_some(image.unwrap_or(muster_images::DEBIAN_12));
    serde_json::json!([mac, mode, written, (subnet.map(|subnet| subnet.to_string()), settings.proxy)]).to_string()
}

pub(crate) fn subnet_in(text: &str) -> Option<Ipv4Net> {
    serde_json::from_str::<serde_json::Value>(text).ok()?[3][0].as_str()?.parse().ok()
}

pub(crate) struct Listed;

impl ListedMachines for Listed {
    fn describe(&self, cluster: Option<&Tree>, settings: Option<&Tree>, image: Option<&str>) -> ListedMachine {
        let settings = Settings::merged(cluster, settings);
        let (mode, entry) = (Mode::of(&settings), settings.machine.as_ref());
        ListedMachine {
            definition: text(&settings, entry.map(|entry| entry.mac), settings.subnet, image),
            has_disk: mode != Mode::Diskless,
            image: (mode == Mode::Installer).then(|| INSTALLER_IMAGE.to_owned()),
            served_by: settings.boot_from,
            server_ports: vec![
                ("udp", muster_netboot::dhcp::SERVER_PORT),
                ("udp", muster_netboot::dhcp::PROXY_PORT),
                ("udp", muster_netboot::tftp::PORT),
                ("tcp", settings.http_port.unwrap_or(crate::messages::HTTP_PORT)),
            ],
        }
    }

    fn file_keys(&self) -> &'static [&'static str] {
        FILE_KEYS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::settings::tree;

    fn definition(group: &str, host: &str, image: Option<&str>) -> String {
        let own = tree(&format!("{{ machine: {{ mac: '52:54:00:00:00:01', {host} }}, {group} }}"));
        Listed.describe(Some(&tree("{ subnet: 10.1.1.0/24 }")), Some(&own), image).definition
    }

    #[test]
    fn a_head_opens_the_chosen_port() {
        assert!(Listed.describe(Some(&tree("{ http_port: 8000 }")), None, None).server_ports.contains(&("tcp", 8000)));
    }

    #[test]
    fn only_what_is_written_to_the_disk_needs_a_new_installation() {
        let plain = definition("", "", None);
        assert_eq!(plain, r#"["52:54:00:00:00:01","disk","debian-12",["10.1.1.0/24",false]]"#);
        assert_eq!(plain, definition("loader: ipxe, arguments: quiet", "bmc: 'ipmi://b', disk: S1", Some("debian-12")));
        assert_ne!(plain, definition("", "", Some("debian-13")));
        assert_eq!(plain, definition("", "address: 10.1.1.7", None));
        assert_eq!(definition("diskless: true", "", None), definition("diskless: true", "", Some("debian-13")));
    }
}
