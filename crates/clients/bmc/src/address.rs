//! Parses addresses of BMCs: `redfish://[USER@]HOST[:PORT][/SYSTEM]` and `ipmi://[USER@]HOST[:PORT]`.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Redfish,
    Ipmi,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BmcAddress {
    pub protocol: Protocol,
    pub user: Option<String>,
    /// Without the brackets of an IPv6 address.
    pub host: String,
    pub port: Option<u16>,
    /// For a BMC that manages several machines, such as `/redfish/v1/Systems/2`.
    pub system: Option<String>,
}

/// No variant repeats the address, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("the address of a BMC must begin with `redfish://` or `ipmi://`")]
    Scheme,
    #[error("the address of a BMC must not contain a password")]
    Password,
    #[error("the address of a BMC needs a host name or an IP address, with IPv6 in brackets")]
    Host,
    #[error("the port of a BMC must be a number from 1 to 65535")]
    Port,
    #[error("only a Redfish address can have a path, which must be that of a system, such as `/redfish/v1/Systems/1`")]
    Path,
}

impl BmcAddress {
    /// `HOST[:PORT]`, as in a URL.
    pub(crate) fn authority(&self) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        self.port.map_or_else(|| host.clone(), |port| format!("{host}:{port}"))
    }
}

impl FromStr for BmcAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let (scheme, rest) = text.trim().split_once("://").ok_or(AddressError::Scheme)?;
        let protocol = match scheme.to_ascii_lowercase().as_str() {
            "redfish" | "redfish+https" => Protocol::Redfish,
            "ipmi" => Protocol::Ipmi,
            _ => return Err(AddressError::Scheme),
        };
        // A password may contain any character, so the last `@` ends it.
        let (user, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        if user.contains(':') {
            return Err(AddressError::Password);
        }
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = host_and_port(authority)?;
        let system = match path.trim_end_matches('/') {
            "" | "/redfish/v1" | "/redfish/v1/Systems" => None,
            path if protocol == Protocol::Redfish && is_system(path) => Some(path.to_owned()),
            _ => return Err(AddressError::Path),
        };
        Ok(Self { protocol, user: (!user.is_empty()).then(|| user.to_owned()), host, port, system })
    }
}

fn is_system(path: &str) -> bool {
    path.starts_with("/redfish/") && path.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#".contains(&byte))
}

fn host_and_port(authority: &str) -> Result<(String, Option<u16>), AddressError> {
    let (host, rest) = if let Some(bracketed) = authority.strip_prefix('[') {
        bracketed.split_once(']').filter(|(host, _)| host.parse::<Ipv6Addr>().is_ok()).ok_or(AddressError::Host)?
    } else {
        let (host, rest) = authority.split_at(authority.find(':').unwrap_or(authority.len()));
        let is_name = host.starts_with(|first: char| first.is_ascii_alphanumeric())
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        if !is_name || rest.matches(':').count() > 1 {
            return Err(AddressError::Host);
        }
        (host, rest)
    };
    let number = || rest.strip_prefix(':')?.parse().ok().filter(|port| *port != 0);
    let port = if rest.is_empty() { None } else { Some(number().ok_or(AddressError::Port)?) };
    Ok((host.to_ascii_lowercase(), port))
}

impl fmt::Display for BmcAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.protocol {
            Protocol::Redfish => "redfish://",
            Protocol::Ipmi => "ipmi://",
        })?;
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        write!(f, "{}{}", self.authority(), self.system.as_deref().unwrap_or_default())
    }
}

impl TryFrom<String> for BmcAddress {
    type Error = AddressError;

    fn try_from(text: String) -> Result<Self, AddressError> {
        text.parse()
    }
}

impl From<BmcAddress> for String {
    fn from(address: BmcAddress) -> Self {
        address.to_string()
    }
}
