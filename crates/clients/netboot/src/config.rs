//! The configuration of the boot service, and its validation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::Ipv4Addr;
use std::time::Duration;

use ipnet::Ipv4Net;
use muster_bmc::{BmcAddress, Credentials, Learned};
use muster_types::{OneLine, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{BootError, InterfaceChoice, Mac};

/// Linux on x86 reads 2048 bytes; the service adds its own arguments and the names of the initrds.
const ARGUMENTS_BYTES_MAX: usize = 1600;

/// It may contain secrets: documents and passwords of BMCs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootConfig {
    pub interface: InterfaceChoice,
    pub addressing: Addressing,
    pub http_port: u16,
    #[serde(default)]
    pub discovery: Discovery,
    #[serde(default)]
    pub machines: Vec<BootMachine>,
    /// Files that are in use although no machine's `boot` names them, such as root images.
    #[serde(default)]
    pub kept_files: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Addressing {
    /// The service is the network's DHCP server.
    Own {
        #[serde(with = "as_text")]
        subnet: Ipv4Net,
        gateway: Option<Ipv4Addr>,
        #[serde(default)]
        dns: Vec<Ipv4Addr>,
    },
    /// The site's server gives addresses, and the service names only the boot file.
    Proxy,
}

/// What happens to unknown machines that ask to boot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Discovery {
    /// They are only counted in explanations.
    #[default]
    Off,
    /// They are listed in the status, and get no answer.
    List,
    /// They are listed and boot this. With proxyDHCP the pool is not used.
    Boot { linux: Linux, pool: AddressPool },
}

/// Addresses of listed machines, of the service, of the gateway and of name servers are left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressPool {
    pub first: Ipv4Addr,
    pub last: Ipv4Addr,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootMachine {
    pub mac: Mac,
    pub name: String,
    /// With proxyDHCP, the address that the site's server has reserved.
    pub address: Ipv4Addr,
    #[serde(default)]
    pub loader: Loader,
    pub boot: Boot,
    /// An opaque id. When it changes, the machine's stages start anew.
    pub order: String,
    /// Once the machine has reported `Stage::Committed` for this order, it boots its disk.
    #[serde(default)]
    pub once: bool,
    /// Until it is committed, the order counts only while a client holds it; see `BootClient::hold`.
    #[serde(default)]
    pub needs_holder: bool,
    /// Sending the document of this name counts as that report, for an installer, which sends none.
    #[serde(default)]
    pub committing_document: Option<String>,
    #[serde(default)]
    pub documents: BTreeMap<String, Document>,
    pub wake: Option<Wake>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Loader {
    /// iPXE for BIOS and for proxyDHCP, otherwise shim and GRUB.
    #[default]
    Auto,
    Ipxe,
    /// Shim and GRUB, which Secure Boot accepts. A machine with BIOS still gets iPXE.
    Grub,
    /// The user's own build of iPXE.
    File(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Boot {
    /// The machine gets no boot file, so its firmware goes on to the next device.
    Disk,
    Linux(Linux),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Linux {
    pub kernel: String,
    pub initrds: Vec<String>,
    /// `{server}` stands for the service's `IP:PORT`, `{address}` for the machine's address. An item may have several words.
    pub arguments: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    /// `{server}` stands for the service's `IP:PORT`; in a committing document only within the URLs of its routes.
    pub text: String,
    /// By the service's clock.
    pub until: Option<Timestamp>,
}

/// Resets a machine that has given up booting before the service was back after a power cut.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wake {
    pub bmc: BmcAddress,
    pub credentials: Credentials,
    #[serde(default)]
    pub learned: Learned,
    /// A machine that accepts or refuses a TCP connection to this port, or answers ARP, is running, and is left alone.
    pub port: u16,
    /// How long the machine must be silent before each attempt.
    pub after: Duration,
    pub attempts: u32,
}

/// Whether a file or a document may have this name: up to 100 letters, digits and `._+-`, beginning with a letter or digit.
pub fn is_plain_name(name: &str) -> bool {
    name.len() <= 100
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._+-".contains(&byte))
}

impl BootMachine {
    /// With an empty order, and without documents and BMC.
    pub fn new(mac: Mac, name: impl Into<String>, address: Ipv4Addr, boot: Boot) -> Self {
        Self {
            mac,
            name: name.into(),
            address,
            loader: Loader::Auto,
            boot,
            order: String::new(),
            once: false,
            needs_holder: false,
            committing_document: None,
            documents: BTreeMap::new(),
            wake: None,
        }
    }
}

impl BootConfig {
    /// Without machines and discovery.
    pub fn new(interface: InterfaceChoice, addressing: Addressing, http_port: u16) -> Self {
        Self {
            interface,
            addressing,
            http_port,
            discovery: Discovery::Off,
            machines: Vec::new(),
            kept_files: BTreeSet::new(),
        }
    }

    pub fn machine(&self, mac: Mac) -> Option<&BootMachine> {
        self.machines.iter().find(|machine| machine.mac == mac)
    }

    /// Adds the machines, the files and the discovery of another configuration.
    pub(crate) fn extended(&self, other: &Self) -> Self {
        let mut all = Self { discovery: other.discovery.clone(), ..self.clone() };
        all.machines.extend_from_slice(&other.machines);
        all.kept_files.extend(other.kept_files.iter().cloned());
        all
    }

    /// The files that the configuration names, apart from the loaders with fixed names.
    pub fn files(&self) -> BTreeSet<&str> {
        let loaders = self.machines.iter().filter_map(|machine| match &machine.loader {
            Loader::File(name) => Some(name.as_str()),
            _ => None,
        });
        self.systems().flat_map(Linux::files).chain(loaders).chain(self.kept_files.iter().map(String::as_str)).collect()
    }

    /// Checks what does not depend on the machine on which the service runs.
    pub fn validate(&self) -> Result<(), BootError> {
        self.mistake().map_or(Ok(()), |reason| Err(BootError::Config { reason }))
    }

    pub fn subnet(&self) -> Option<Ipv4Net> {
        match self.addressing {
            Addressing::Own { subnet, .. } => Some(subnet),
            Addressing::Proxy => None,
        }
    }

    pub(crate) fn gives_addresses(&self) -> bool {
        self.subnet().is_some() && (!self.machines.is_empty() || matches!(self.discovery, Discovery::Boot { .. }))
    }

    fn systems(&self) -> impl Iterator<Item = &Linux> {
        let listed = self.machines.iter().filter_map(|machine| match &machine.boot {
            Boot::Linux(linux) => Some(linux),
            Boot::Disk => None,
        });
        listed.chain(match &self.discovery {
            Discovery::Boot { linux, .. } => Some(linux),
            _ => None,
        })
    }

    fn mistake(&self) -> Option<String> {
        if self.http_port == 0 {
            return Some("the HTTP port is 0".to_owned());
        }
        let documents = self.machines.iter().flat_map(|machine| machine.documents.keys().map(String::as_str));
        if let Some(name) = self.files().into_iter().chain(documents).find(|name| !is_plain_name(name)) {
            return Some(format!("`{}` is not a name of up to 100 letters, digits and `._+-`", OneLine(name)));
        }
        let (mut macs, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        for BootMachine { mac, address, .. } in &self.machines {
            if !macs.insert(mac) {
                return Some(format!("two machines have the MAC {mac}"));
            }
            if !addresses.insert(address) {
                return Some(format!("two machines have the address {address}"));
            }
        }
        self.systems().find_map(Linux::mistake).or_else(|| self.mistake_in_addresses())
    }

    fn mistake_in_addresses(&self) -> Option<String> {
        let Addressing::Own { subnet, gateway, dns } = &self.addressing else { return None };
        let pool = match &self.discovery {
            Discovery::Boot { pool, .. } => vec![pool.first, pool.last],
            _ => Vec::new(),
        };
        if !pool.is_sorted() {
            return Some("the pool for discovery ends before it begins".to_owned());
        }
        if dns.len() > 8 {
            return Some("there are more than 8 name servers".to_owned());
        }
        let mut addresses = self.machines.iter().map(|machine| machine.address).chain(pool).chain(*gateway);
        let outside = addresses.find(|address| *address <= subnet.network() || *address >= subnet.broadcast())?;
        Some(format!("{outside} is not an address for a machine in {subnet}"))
    }
}

impl Linux {
    pub(crate) fn files(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.kernel).chain(&self.initrds).map(String::as_str)
    }

    /// iPXE has no quotes, so what it would interpret cannot be passed.
    fn mistake(&self) -> Option<String> {
        let line = self.arguments.join(" ");
        if line.len() > ARGUMENTS_BYTES_MAX {
            return Some(format!("the kernel's arguments are longer than {ARGUMENTS_BYTES_MAX} bytes"));
        }
        if !line.matches('"').count().is_multiple_of(2) {
            return Some("a quote in the kernel's arguments is not closed".to_owned());
        }
        let is_special = |word: &&str| {
            ["||", "&&", ";"].contains(word)
                || word.starts_with('#')
                || word.contains("${")
                || word.contains(|letter: char| letter.is_control() || letter == '\\')
        };
        let word = line.split(' ').find(is_special)?;
        Some(format!("boot loaders cannot pass the kernel argument `{}`", OneLine(word)))
    }
}

impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Document({} bytes, until {:?})", self.text.len(), self.until)
    }
}

mod as_text {
    use ipnet::Ipv4Net;
    use serde::{Deserialize as _, Deserializer, Serializer};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    pub(super) fn serialize<S: Serializer>(subnet: &Ipv4Net, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(subnet)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Ipv4Net, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
