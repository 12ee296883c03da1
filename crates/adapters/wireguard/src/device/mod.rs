//! The interface of a tunnel, with the WireGuard of the kernel or with gotatun.

mod kernel;
mod link;
mod userspace;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::paths::PeerSetting;
use crate::{Driver, Interface, PrivateKey, PublicKey, TunnelError};
pub(crate) use link::remove_own;

/// Makes the device begin a handshake with a peer that has no traffic.
const KEEPALIVE_SECONDS: u16 = 25;

pub(crate) struct Device {
    backend: Backend,
    index: u32,
    address: Ipv4Addr,
    /// The file which says that the interface is ours.
    marker: PathBuf,
    applied: BTreeMap<PublicKey, PeerSetting>,
}

enum Backend {
    Kernel(kernel::Kernel),
    Userspace(userspace::Userspace),
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PeerState {
    pub(crate) endpoint: Option<SocketAddr>,
    pub(crate) handshake_age: Option<Duration>,
}

/// One change of a peer.
#[derive(Clone, Copy)]
enum Change<'a> {
    Add(&'a PeerSetting),
    /// Only its addresses change.
    Allow(&'a PeerSetting),
    Remove,
}

impl Device {
    pub(crate) async fn create(interface: Interface, key: &PrivateKey, marker: &Path) -> Result<Self, TunnelError> {
        remove_own(marker).await?;
        if link::index().is_some() {
            return Err(TunnelError::Foreign);
        }
        // A hub forwards inside its process, which needs no change of the machine's forwarding and firewall.
        let backend = if !interface.is_hub && link::add_wireguard(marker).await? {
            Backend::Kernel(kernel::Kernel::open(key, interface.port).map_err(TunnelError::interface("configure"))?)
        } else {
            Backend::Userspace(userspace::Userspace::open(interface, key).await?)
        };
        let index = link::configure(interface).await?;
        Ok(Self { backend, index, address: interface.address, marker: marker.to_owned(), applied: BTreeMap::new() })
    }

    pub(crate) fn driver(&self) -> Driver {
        match self.backend {
            Backend::Kernel(_) => Driver::Kernel,
            Backend::Userspace(_) => Driver::Userspace,
        }
    }

    pub(crate) async fn apply(&mut self, wanted: BTreeMap<PublicKey, PeerSetting>) -> Result<(), TunnelError> {
        if link::index() != Some(self.index) || !link::is_usable(self.address) {
            return Err(TunnelError::Removed);
        }
        let is_same = |old: &PeerSetting, new: &PeerSetting| (old.epoch, old.endpoint) == (new.epoch, new.endpoint);
        for (key, old) in &self.applied {
            if !wanted.get(key).is_some_and(|new| is_same(old, new)) {
                self.change(*key, Change::Remove).await?;
            }
        }
        for (key, new) in &wanted {
            match self.applied.get(key).filter(|old| is_same(old, new)) {
                Some(old) if old == new => {}
                Some(_) => self.change(*key, Change::Allow(new)).await?,
                None => self.change(*key, Change::Add(new)).await?,
            }
        }
        self.applied = wanted;
        Ok(())
    }

    async fn change(&self, key: PublicKey, change: Change<'_>) -> Result<(), TunnelError> {
        let operation = "change a peer of";
        match &self.backend {
            Backend::Kernel(kernel) => kernel.change(key, change).map_err(TunnelError::interface(operation)),
            Backend::Userspace(device) => device.change(key, change).await.map_err(TunnelError::interface(operation)),
        }
    }

    pub(crate) async fn peers(&self) -> Result<BTreeMap<PublicKey, PeerState>, TunnelError> {
        match &self.backend {
            Backend::Kernel(kernel) => kernel.peers().map_err(TunnelError::interface("read the peers of")),
            Backend::Userspace(device) => Ok(device.peers().await),
        }
    }

    /// Returns when the interface is gone, and with it its address and route.
    pub(crate) async fn remove(self) -> Result<(), TunnelError> {
        if let Backend::Userspace(device) = self.backend {
            link::remove(self.index).await?;
            device.stop().await;
        }
        remove_own(&self.marker).await
    }
}
