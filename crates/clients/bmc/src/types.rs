//! Values that both protocols use.

use std::fmt;

use muster_types::Redacted;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// A user in the BMC's address takes precedence.
    pub user: String,
    pub password: Redacted<String>,
}

/// What a BMC says about itself, by the names that its protocol has.
pub type Facts = std::collections::BTreeMap<String, String>;

/// What calls have found out about a BMC. The caller stores it between runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Learned {
    /// SHA-256 of the certificate that the BMC had at first use, in hexadecimal. No other one gets the password.
    pub certificate: Option<String>,
    /// The cipher suite of IPMI that has worked.
    pub cipher_suite: Option<u8>,
    /// The path of the machine in Redfish.
    pub system: Option<String>,
    /// Whether the machine is to boot by UEFI. The caller sets it. Otherwise Redfish keeps its mode, and IPMI, which cannot
    /// tell, asks for UEFI.
    pub is_uefi: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Power {
    On,
    Off,
}

/// How to turn a machine off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Off {
    /// Asks the operating system to shut down, which it may ignore.
    Soft,
    Forced,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootDevice {
    Network,
    Disk,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    On,
    Off(Off),
    Reset,
}

impl fmt::Display for BootDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Network => "network",
            Self::Disk => "disk",
        })
    }
}
