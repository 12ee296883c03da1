//! What the owner and the first stage tell each other through the boot service.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::Path;

use muster_types::{ClientToken, NodeName, Redacted};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::hardware::Hardware;

pub(crate) const HTTP_PORT: u16 = 7382;
/// Where a node has the program.
pub(crate) const PROGRAM: &str = "/usr/local/lib/muster/muster";
/// The names of the documents of a machine: `BootDocument`, `Order` for one boot, and the user data for an installer.
pub(crate) const BOOT: &str = "boot";
pub(crate) const ORDER: &str = "order";
pub(crate) const BOOTSTRAP: &str = "bootstrap";
/// The first stage prints this on the console, followed by the fingerprint of its key.
pub(crate) const KEY_LINE: &str = "key of this boot: ";
/// The kernel argument by which the first stage only reports the hardware.
pub(crate) const DISCOVER: &str = "muster.discover";
/// The kernel argument by which it waits for `RescueOrder`s.
pub(crate) const RESCUE: &str = "muster.rescue";
/// The UEFI variable with the key of a diskless machine that has no TPM.
pub(crate) const KEY_VARIABLE: &str = "/sys/firmware/efi/efivars/MusterKey-8f1c6b52-6d0e-4a7b-9c35-2b7e5d41a9f3";

/// A file of the boot service. Its name depends on its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServedFile {
    pub(crate) name: String,
    pub(crate) sha256: String,
    pub(crate) bytes: u64,
}

impl ServedFile {
    pub(crate) fn new(kind: &str, sha256: String, bytes: u64) -> Self {
        Self { name: format!("{kind}-{}", sha256.get(..16).unwrap_or(&sha256)), sha256, bytes }
    }

    /// Reads the whole file.
    pub(crate) fn of(kind: &str, path: &Path) -> io::Result<Self> {
        let (mut file, mut hash, mut bytes) = (fs_err::File::open(path)?, Sha256::new(), 0);
        let mut buffer = vec![0; 1 << 20];
        while let length @ 1.. = file.read(&mut buffer)? {
            hash.update(&buffer[..length]);
            bytes += length as u64;
        }
        Ok(Self::new(kind, hex::encode(hash.finalize()), bytes))
    }
}

/// What a machine is to run. It has no secret, and allows no change of a disk.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct BootDocument {
    pub(crate) name: NodeName,
    pub(crate) token: ClientToken,
    pub(crate) is_diskless: bool,
    pub(crate) root: ServedFile,
    /// See `NodeNetwork::files`.
    pub(crate) network: BTreeMap<String, String>,
    /// `None`: the site's DHCP server gives it.
    pub(crate) address: Option<crate::record::migrations::StaticAddress>,
    /// For the kernel on the disk.
    pub(crate) arguments: String,
}

/// Sent with each report of the first stage.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Facts {
    /// The public key of this boot, in hexadecimal.
    pub(crate) key: String,
    pub(crate) hardware: Hardware,
    /// The name of the root file system that it has got.
    pub(crate) root: String,
}

/// Encrypted for the key of one boot, so that it is of no use to another machine or at another time.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Order {
    /// The id under which the boot service records its use.
    pub(crate) attempt: String,
    pub(crate) user_data: Redacted<String>,
    /// `None` for a diskless machine.
    pub(crate) disk: Option<DiskOrder>,
}

/// A disk that may be written while it has this content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskOrder {
    pub(crate) id: String,
    pub(crate) content: String,
}

/// Reads or replaces files of a system that Muster has installed. Encrypted like an `Order`.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RescueOrder {
    /// Encrypts the `RescueReply`.
    pub(crate) key: crate::encryption::Key,
    /// The name of the system's partition; `None`: the only such system.
    pub(crate) mark: Option<String>,
    pub(crate) read: Vec<String>,
    /// Paths and contents, in this order.
    pub(crate) write: Vec<(String, Redacted<String>)>,
    /// The machine then boots its disk.
    pub(crate) is_last: bool,
}

/// `None` if no disk has such a system.
pub(crate) type RescueReply = Result<Option<FoundSystem>, String>;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FoundSystem {
    pub(crate) mark: String,
    pub(crate) disk: String,
    /// Those of `RescueOrder::read` that exist.
    pub(crate) files: BTreeMap<String, Redacted<String>>,
}
