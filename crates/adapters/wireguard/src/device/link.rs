//! Creates, configures and removes the interface, by rtnetlink.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;

use futures_util::TryStreamExt as _;
use nix::net::if_::{InterfaceFlags, if_nametoindex};
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkInfo};
use rtnetlink::{Handle, LinkUnspec, LinkWireguard};

use crate::{INTERFACE, Interface, TunnelError};

pub(super) fn index() -> Option<u32> {
    if_nametoindex(INTERFACE).ok()
}

/// Whether the interface is up, and has this address and a route. Others may have changed each.
pub(super) fn is_usable(address: Ipv4Addr) -> bool {
    let is_own = |route: &str| route.split('\t').next() == Some(INTERFACE);
    if fs_err::read_to_string("/proc/net/route").is_ok_and(|routes| !routes.lines().any(is_own)) {
        return false;
    }
    let Ok(mut all) = nix::ifaddrs::getifaddrs() else { return true };
    all.any(|found| {
        found.interface_name == INTERFACE
            && found.flags.contains(InterfaceFlags::IFF_UP)
            && found.address.is_some_and(|own| own.as_sockaddr_in().is_some_and(|own| own.ip() == address))
    })
}

async fn request<T>(send: impl AsyncFnOnce(Handle) -> Result<T, rtnetlink::Error>) -> io::Result<T> {
    let (connection, handle, _) = rtnetlink::new_connection()?;
    tokio::select! {
        biased;
        // The connection is needed only until then.
        result = send(handle) => result.map_err(io::Error::other),
        () = connection => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Returns false if the kernel has no WireGuard. Its interface outlasts the process, so it is recorded before it is made.
pub(super) async fn add_wireguard(marker: &Path) -> Result<bool, TunnelError> {
    muster_stdx::write_whole(marker, b"", 0o600)?;
    let added = request(async |handle| handle.link().add(LinkWireguard::new(INTERFACE).build()).execute().await).await;
    if added.is_err() {
        fs_err::remove_file(marker)?;
    }
    Ok(added.is_ok())
}

/// The kernel adds the route to the range with the address. Returns the index of the interface.
pub(super) async fn configure(interface: Interface) -> Result<u32, TunnelError> {
    let index = index().ok_or(TunnelError::Removed)?;
    let Interface { range, address, mtu, .. } = interface;
    let configured = request(async |handle| {
        handle.link().set(LinkUnspec::new_with_index(index).mtu(mtu.into()).up().build()).execute().await?;
        handle.address().add(index, address.into(), range.network().prefix_len()).execute().await
    });
    configured.await.map(|()| index).map_err(TunnelError::interface("start"))
}

pub(super) async fn remove(index: u32) -> Result<(), TunnelError> {
    if self::index() != Some(index) {
        return Ok(());
    }
    request(async |handle| handle.link().del(index).execute().await).await.map_err(TunnelError::interface("remove"))
}

/// Removes the kernel's interface if `add_wireguard` has made it.
pub(crate) async fn remove_own(marker: &Path) -> Result<(), TunnelError> {
    if !marker.exists() {
        return Ok(());
    }
    if let Some(index) = index() {
        let link = request(async |handle| handle.link().get().match_index(index).execute().try_next().await).await;
        let attributes = link.map_err(TunnelError::interface("read"))?.map(|link| link.attributes).unwrap_or_default();
        let kind = LinkInfo::Kind(InfoKind::Wireguard);
        if attributes.iter().any(|found| matches!(found, LinkAttribute::LinkInfo(all) if all.contains(&kind))) {
            remove(index).await?;
        }
    }
    Ok(fs_err::remove_file(marker)?)
}
