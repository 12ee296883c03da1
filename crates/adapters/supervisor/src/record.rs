//! Stores the record of a machine on disk.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use muster_provider::{HostFolder, Machine, MachineState, Size, Tags};
use muster_sys::user::remove_tree;
use muster_types::{ClientToken, MachineId, NodeName, Redacted, Timestamp};
use serde::{Deserialize, Serialize};

use crate::layout::{Layout, MachineFolder};
use crate::protocol::{CreateRequest, Init, Kind};

const VERSION: u32 = 1;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Record {
    pub version: u32,
    pub id: MachineId,
    pub name: NodeName,
    pub token: ClientToken,
    pub tags: Tags,
    pub size: Size,
    /// The layers of its root, top first; empty for the machine's own programs. Stored, so that the machine keeps its layers
    /// after its image was rebuilt.
    #[serde(default)]
    pub lower: Vec<PathBuf>,
    #[serde(default = "default_init")]
    pub init: Init,
    #[serde(default)]
    pub shared_folders: BTreeSet<PathBuf>,
    #[serde(default)]
    pub host_folders: Vec<HostFolder>,
    pub user_data: Redacted<String>,
    /// The machine's number on the switch, from which its address is derived.
    pub index: u16,
    pub address: Ipv4Addr,
    pub created_at: Timestamp,
    /// The reason of its last stop, for the user.
    pub(crate) detail: Option<String>,
    /// As in `CreateRequest`; `None` for sandbox nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm: Option<Box<serde_json::Value>>,
}

/// The init of machines whose record names none.
fn default_init() -> Init {
    Init::Agent
}

/// The properties of a new record.
pub(crate) struct NewRecord {
    pub id: MachineId,
    pub index: u16,
    pub address: Ipv4Addr,
}

/// The same token results in the same id.
pub(crate) fn machine_id(name: &NodeName, token: &ClientToken) -> MachineId {
    let letters: Vec<char> = token.as_str().chars().filter(char::is_ascii_alphanumeric).collect();
    let end: String = letters[letters.len().saturating_sub(8)..].iter().collect();
    MachineId::new(format!("{name}-{}", end.to_ascii_lowercase()))
}

impl Record {
    pub(crate) fn new(new: NewRecord, request: &CreateRequest) -> Self {
        Self {
            version: VERSION,
            id: new.id,
            name: request.name.clone(),
            token: request.token.clone(),
            tags: request.tags.clone(),
            size: request.size.clone(),
            lower: request.lower.clone(),
            init: request.init,
            shared_folders: request.shared_folders.clone(),
            host_folders: request.host_folders.clone(),
            user_data: request.user_data.clone(),
            index: new.index,
            address: new.address,
            created_at: Timestamp::now(),
            detail: None,
            vm: request.vm.clone(),
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        if self.vm.is_some() { Kind::Vm } else { Kind::Sandbox }
    }

    pub(crate) fn machine(&self, state: MachineState, detail: Option<String>) -> Machine {
        Machine {
            id: self.id.clone(),
            name: self.name.clone(),
            token: self.token.clone(),
            tags: self.tags.clone(),
            state,
            addresses: vec![self.address.into()],
            created_at: self.created_at,
            detail,
            diagnosis: None,
            size: Some(self.size.clone()),
        }
    }

    pub(crate) fn write(&self, folder: &MachineFolder) -> io::Result<()> {
        write_json(&folder.record(), self)
    }

    fn read(folder: &MachineFolder) -> io::Result<Self> {
        let record: Self = serde_json::from_slice(&fs_err::read(folder.record())?).map_err(io::Error::other)?;
        if record.version > VERSION {
            return Err(io::Error::other(format!("{} was written by a newer muster", folder.record().display())));
        }
        Ok(record)
    }
}

/// Written to a temporary file and renamed, but not flushed, because that would wait for all earlier writes: after a power
/// failure a machine exists completely or not at all, and both states are listed correctly.
pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let temporary = path.with_extension("json.new");
    fs_err::write(&temporary, serde_json::to_vec(value).map_err(io::Error::other)?)?;
    fs_err::rename(temporary, path)
}

/// Reads every machine on disk. Skips folders without a readable record: their creation was interrupted.
pub(crate) fn read_all(layout: &Layout) -> io::Result<Vec<Record>> {
    let entries = match fs_err::read_dir(layout.machines()) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut records = Vec::new();
    for entry in entries {
        let entry = entry?;
        if Layout::is_left_over(&entry.file_name().to_string_lossy()) {
            continue;
        }
        match Record::read(&MachineFolder(entry.path())) {
            Ok(record) => records.push(record),
            Err(error) => tracing::warn!(%error, "machine folder without a record"),
        }
    }
    records.sort_by_key(|record| record.index);
    Ok(records)
}

/// Removes machines whose creation or removal was interrupted by a crash.
pub(crate) fn remove_left_overs(layout: &Layout) -> io::Result<()> {
    let Ok(entries) = fs_err::read_dir(layout.machines()) else { return Ok(()) };
    for entry in entries {
        let entry = entry?;
        let whole = !Layout::is_left_over(&entry.file_name().to_string_lossy())
            && Record::read(&MachineFolder(entry.path())).is_ok();
        if !whole {
            remove_tree(&entry.path())?;
        }
    }
    Ok(())
}
