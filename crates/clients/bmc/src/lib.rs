//! Controls the power, the boot device and the serial console of a server through its management controller (BMC), by Redfish
//! or IPMI, and sends Wake-on-LAN packets.

mod address;
mod bmc;
mod console;
mod error;
mod ipmi;
mod redfish;
mod types;
mod wake_on_lan;

pub use address::{AddressError, BmcAddress, Protocol};
pub use bmc::Bmc;
pub use console::Console;
pub use error::BmcError;
pub use types::{BootDevice, Credentials, Facts, Learned, Off, Power};
pub use wake_on_lan::wake_on_lan;
