//! Writes the settings that the site's DHCP server needs for proxyDHCP.

use std::fmt;
use std::net::Ipv4Addr;

use crate::Mac;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SiteServer {
    Dnsmasq,
    Isc,
    Kea,
    Windows,
}

impl SiteServer {
    pub const ALL: [Self; 4] = [Self::Dnsmasq, Self::Isc, Self::Kea, Self::Windows];
}

/// Reserves the machines' addresses, and names the boot service as their next server. Secure Boot needs that, because GRUB asks the
/// next server of the site's offer for its files.
pub fn site_setting(site: SiteServer, next_server: Ipv4Addr, machines: &[(Mac, Ipv4Addr)]) -> String {
    let entries = machines.iter().map(|(mac, address)| {
        let hyphenated = mac.to_string().replace(':', "-");
        match site {
            SiteServer::Dnsmasq => format!("dhcp-host={mac},set:muster,{address}"),
            SiteServer::Isc => format!(
                "host muster-{hyphenated} {{ hardware ethernet {mac}; fixed-address {address}; next-server {next_server}; }}"
            ),
            SiteServer::Kea => {
                format!(r#"  {{ "hw-address": "{mac}", "ip-address": "{address}", "next-server": "{next_server}" }}"#)
            }
            SiteServer::Windows => format!(
                "Add-DhcpServerv4Reservation -ScopeId $scope -IPAddress {address} -ClientId {hyphenated}\n\
                 Set-DhcpServerv4OptionValue -ReservedIP {address} -OptionId 66 -Value {next_server}"
            ),
        }
    });
    let entries: Vec<String> = entries.collect();
    match site {
        SiteServer::Dnsmasq => format!("{}\ndhcp-boot=tag:muster,,,{next_server}\n", entries.join("\n")),
        SiteServer::Isc => format!("{}\n", entries.join("\n")),
        SiteServer::Kea => format!("\"reservations\": [\n{}\n]\n", entries.join(",\n")),
        SiteServer::Windows => format!("$scope = Read-Host 'Network address of the scope'\n{}\n", entries.join("\n")),
    }
}

impl fmt::Display for SiteServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Dnsmasq => "dnsmasq",
            Self::Isc => "ISC DHCP",
            Self::Kea => "Kea",
            Self::Windows => "Windows Server",
        })
    }
}
