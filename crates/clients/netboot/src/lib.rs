//! The boot service: DHCP or proxyDHCP, TFTP and HTTP for listed machines on one interface. It keeps its configuration, files and
//! records in a folder, notes how far each machine has come, and explains why one does not boot. It knows nothing of clusters.

mod config;
pub mod control;
pub mod dhcp;
mod error;
mod explain;
mod folder;
mod holds;
mod http;
mod interface;
mod limits;
mod loaders;
mod managers;
mod probe;
pub mod routes;
mod service;
mod site;
mod state;
mod status;
pub mod tftp;

pub use config::{
    AddressPool, Addressing, Boot, BootConfig, BootMachine, Discovery, Document, Linux, Loader, Wake, is_plain_name,
};
pub use control::{BootClient, control_routes};
pub use error::BootError;
pub use explain::{Explanation, explain};
pub use folder::{StoredFile, files_folder, read_config, read_status};
pub use interface::{Interface, InterfaceChoice, interface};
pub use loaders::{GRUB, IPXE_BIOS, IPXE_UEFI, LOADERS, SHIM};
pub use muster_types::{Mac, MacError};
pub use probe::{OtherServer, ServerKind, probe};
pub use routes::{Receipt, Report};
pub use service::BootService;
pub use site::{SiteServer, site_setting};
pub use status::{BootStatus, Firmware, MachineStatus, Observations, Problem, Serving, Stage, UnknownMachine};
