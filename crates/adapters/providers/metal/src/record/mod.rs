//! The lasting record of each machine. BMCs keep no tags, so the records are the list of machines.

pub(crate) mod migrations;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use muster_provider::{Documents, ImageId, Machine, MachineState, ProviderError, Tags};
use muster_types::{ClientToken, Mac, MachineId, NodeName, Redacted, Timestamp};
use serde::{Deserialize, Serialize};

use crate::file::definition::{BootSettings, Mode};
use crate::file::installer::Installer;
use crate::hardware::Hardware;
use crate::messages::ServedFile;
use crate::node_network::NodeNetwork;

pub(crate) const VERSION: u32 = 1;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) version: u32,
    pub(crate) mac: Mac,
    /// Set once its card was replaced. Its id and its document keep the first address.
    pub(crate) first_mac: Option<Mac>,
    pub(crate) name: NodeName,
    pub(crate) token: ClientToken,
    pub(crate) tags: Tags,
    pub(crate) created_at: Timestamp,
    pub(crate) address: Ipv4Addr,
    pub(crate) mode: Mode,
    pub(crate) boot: BootSettings,
    /// What its system has, or gets. `None` if it was not recorded.
    pub(crate) network: Option<NodeNetwork>,
    /// False if `network` was derived from the file, as after a takeover.
    #[serde(default)]
    pub(crate) is_network_known: bool,
    /// What a takeover has read from its disk, until the next `up`.
    #[serde(default)]
    pub(crate) found_files: BTreeMap<String, Redacted<String>>,
    pub(crate) user_data: Redacted<String>,
    pub(crate) program: ServedFile,
    /// For its next boot from the network.
    pub(crate) image: Image,
    pub(crate) previous_image: Option<Image>,
    /// An image that was rolled back, and is not used again.
    pub(crate) rejected_image: Option<ImageId>,
    /// The name of the root file system of its last boot that the owner has watched.
    pub(crate) booted_root: String,
    pub(crate) installer: Option<Installer>,
    /// As last reported.
    pub(crate) hardware: Option<Hardware>,
    /// The disk that an order has named.
    pub(crate) disk: Option<String>,
    pub(crate) progress: Progress,
    pub(crate) attempt: Attempt,
    /// It was turned off on request.
    pub(crate) is_stopped: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Image {
    pub(crate) id: ImageId,
    pub(crate) kernel: ServedFile,
    pub(crate) initrd: ServedFile,
    pub(crate) root: ServedFile,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Progress {
    /// Its power has not been touched, so it may run something else.
    Claimed,
    Started,
    /// Its disk has the system, and is never written again.
    Installed,
    /// Its agent has answered once.
    Ready,
}

/// One boot that Muster has asked for.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// The id of the order at the boot service.
    pub(crate) id: String,
    /// `None` until the machine has been told to boot.
    pub(crate) begun_at: Option<Timestamp>,
    /// When a plan's consent to an installer was used for this boot. Without it, no installer is served.
    pub(crate) consented_at: Option<Timestamp>,
    /// The key of the boot that has got the order, and the encrypted order.
    pub(crate) order: Option<(String, String)>,
    pub(crate) is_done: bool,
}

impl Attempt {
    pub(crate) fn new() -> Self {
        Self {
            id: format!("{:016x}", rand::random::<u64>()),
            begun_at: None,
            consented_at: None,
            order: None,
            is_done: false,
        }
    }

    pub(crate) fn age(&self) -> Duration {
        self.begun_at.and_then(|begun| Timestamp::now().duration_since(begun).try_into().ok()).unwrap_or_default()
    }
}

impl Record {
    /// A later node on the same machine gets another id.
    pub(crate) fn id(&self) -> MachineId {
        MachineId::new(format!("{}-{:.6}", self.first_mac(), self.token.as_str()))
    }

    pub(crate) fn first_mac(&self) -> Mac {
        self.first_mac.unwrap_or(self.mac)
    }

    /// Whether its current attempt lets it write a disk, while a command holds that.
    pub(crate) fn has_order_to_write(&self) -> bool {
        self.is_unfinished()
            && (self.attempt.consented_at.is_some() || self.mode == Mode::Disk && self.attempt.order.is_some())
    }

    /// Whether its next boot is one from the network.
    pub(crate) fn boots_from_network(&self) -> bool {
        self.mode == Mode::Diskless || self.progress < Progress::Installed
    }

    /// Whether it has never been seen with its own system, so that it may be running any other.
    pub(crate) fn is_unfinished(&self) -> bool {
        self.progress < Progress::Installed
    }

    /// Whether its boot service gives it boot files.
    pub(crate) fn gets_boot_files(&self) -> bool {
        let is_allowed = self.mode != Mode::Installer || self.attempt.consented_at.is_some();
        self.boots_from_network() && self.progress > Progress::Claimed && is_allowed
    }

    /// Whether a boot service lists it.
    pub(crate) fn is_served(&self) -> bool {
        self.mode == Mode::Diskless || self.progress < Progress::Ready
    }

    pub(crate) fn machine(&self, state: MachineState, detail: Option<String>) -> Machine {
        Machine {
            id: self.id(),
            name: self.name.clone(),
            token: self.token.clone(),
            tags: self.tags.clone(),
            state,
            addresses: vec![self.address.into()],
            created_at: self.created_at,
            detail,
            diagnosis: None,
            size: None,
        }
    }
}

pub(crate) struct Records {
    documents: Documents,
    /// How often this process has changed a record.
    changes: AtomicU64,
}

impl Records {
    pub(crate) fn new(documents: &Documents) -> Self {
        Self { documents: documents.at("machines"), changes: AtomicU64::new(1) }
    }

    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    pub(crate) fn all(&self) -> Result<Vec<Record>, ProviderError> {
        self.documents.list()?.iter().map(|document| known(self.documents.parse(document)?)).collect()
    }

    pub(crate) fn of_first_mac(&self, mac: Mac) -> Result<Option<Record>, ProviderError> {
        self.documents.json(&mac.to_string())?.map(known).transpose()
    }

    pub(crate) fn find(&self, id: &MachineId) -> Result<Option<Record>, ProviderError> {
        let Some(mac) = id.as_str().split('-').next().and_then(|mac| mac.parse().ok()) else { return Ok(None) };
        Ok(self.of_first_mac(mac)?.filter(|record| record.id() == *id))
    }

    pub(crate) fn get(&self, id: &MachineId) -> Result<Record, ProviderError> {
        self.find(id)?.ok_or_else(|| ProviderError::permanent("use", "it is not recorded").machine(id))
    }

    pub(crate) fn put(&self, record: &Record) -> Result<(), ProviderError> {
        self.documents.put_json(&record.first_mac().to_string(), record)?;
        self.changes.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    /// Changes the current record, and returns it. Only the holder of the cluster's lease calls this.
    pub(crate) fn update(&self, id: &MachineId, change: impl FnOnce(&mut Record)) -> Result<Record, ProviderError> {
        let mut record = self.get(id)?;
        change(&mut record);
        self.put(&record)?;
        Ok(record)
    }

    pub(crate) fn remove(&self, mac: Mac) -> Result<(), ProviderError> {
        self.documents.remove(&mac.to_string())?;
        self.changes.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

fn known(record: Record) -> Result<Record, ProviderError> {
    if record.version == VERSION {
        return Ok(record);
    }
    let message =
        format!("the record of {} has the format {}, and this program knows {VERSION}", record.mac, record.version);
    Err(ProviderError::permanent("use the state", message).hint("use a newer version of muster"))
}
