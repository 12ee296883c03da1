//! The network of this machine: owners of connections, echo requests, parameters, and TUN devices.

pub mod peer;
pub mod ping;
pub mod sysctl;
pub mod tun;
