//! Errors of calls to a BMC, with hints.

use std::io;

use crate::BootDevice;

/// `bmc` is the address. No variant contains the password.
#[derive(Debug, thiserror::Error)]
pub enum BmcError {
    /// The outcome of an order is unknown.
    #[error("the BMC {bmc} does not answer: {cause}")]
    Unreachable { bmc: String, cause: String },
    /// Later calls of the same `Bmc` fail without contacting it: repeated attempts lock accounts.
    #[error("the BMC {bmc} has refused the user `{user}` or the password")]
    PasswordRefused { bmc: String, user: String },
    #[error("the certificate of the BMC {bmc} has changed: its SHA-256 was {pinned} and is now {found}")]
    CertificateChanged { bmc: String, pinned: String, found: String },
    #[error("no encrypted connection to the BMC {bmc} is possible: {cause}")]
    Encryption { bmc: String, cause: String },
    #[error("the BMC {bmc} is busy: {message}")]
    Busy { bmc: String, message: String },
    #[error("the BMC {bmc} has refused to {action}: {message}")]
    Refused { bmc: String, action: &'static str, message: String },
    #[error("the BMC {bmc} has accepted the {device} as the next boot device, but has not kept it")]
    BootDeviceNotKept { bmc: String, device: BootDevice },
    #[error("the BMC {bmc} manages {} machines: {}", systems.len(), systems.join(", "))]
    SeveralSystems { bmc: String, systems: Vec<String> },
    #[error("the BMC {bmc} has sent an answer without {missing}")]
    Unexpected { bmc: String, missing: &'static str },
    #[error("the serial console of the BMC {bmc} is in use")]
    ConsoleInUse { bmc: String },
    #[error("cannot run ipmitool")]
    Ipmitool { source: io::Error },
    #[error("cannot send a Wake-on-LAN packet on {interface}")]
    WakeOnLan { interface: String, source: io::Error },
}

impl BmcError {
    /// Whether the same call can succeed later, with nothing changed.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Busy { .. } | Self::ConsoleInUse { .. })
    }

    pub fn hint(&self) -> &'static str {
        match self {
            Self::Unreachable { .. } => {
                "check the BMC's address and cable, and that its settings enable Redfish (TCP 443) or IPMI over LAN (UDP 623)"
            }
            Self::PasswordRefused { .. } => {
                "correct the user or the password; they were tried only once, because BMCs lock accounts"
            }
            Self::CertificateChanged { .. } => {
                "the password was not sent; accept the new certificate only if the BMC was reset, updated or replaced"
            }
            Self::Encryption { .. } => {
                "Redfish needs TLS 1.2 with ECDHE, IPMI cipher suite 17 or 3; update the BMC's firmware, or use the other protocol"
            }
            Self::Busy { .. } => "try again in a minute; close other sessions, or restart the BMC",
            Self::Refused { .. } => {
                "look at the BMC's event log and at the user's role, or use the other protocol: `ipmi://` or `redfish://`"
            }
            Self::BootDeviceNotKept { .. } => {
                "put the network first in the firmware's boot order, update the BMC's firmware, or use the other protocol"
            }
            Self::SeveralSystems { .. } => "add the path of the machine to the BMC's address",
            Self::Unexpected { .. } => "check that the address is that of a BMC; if it is, use the other protocol",
            Self::ConsoleInUse { .. } => "close the other session, or end it with `ipmitool sol deactivate`",
            Self::Ipmitool { .. } => muster_sys::for_apt_or_dnf(
                "install it: sudo apt-get install ipmitool",
                "install it: sudo dnf install ipmitool",
            ),
            Self::WakeOnLan { .. } => "check that the interface exists and is up: ip link",
        }
    }
}
