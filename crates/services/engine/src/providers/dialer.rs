//! Connects to the machines of several providers: an address belongs to one of them.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_provider::{Dialer, Tags};
use tokio::net::TcpStream;

use super::{Providers, SelectedProvider};

pub(super) struct ClusterDialer(pub(super) Providers);

impl ClusterDialer {
    fn known(&self, address: IpAddr) -> Option<usize> {
        self.0.addresses.lock().get(&address).copied()
    }

    /// Lists the machines if the address was not seen yet. One that no machine has is left to the first provider.
    async fn of(&self, address: IpAddr) -> Arc<dyn Dialer> {
        if self.known(address).is_none() {
            let lists = self.0.each().map(async |provider: SelectedProvider| {
                // A provider that does not answer cannot have created a machine that was reachable.
                drop(provider.list(&Tags::new()).await);
            });
            join_all(lists).await;
        }
        self.of_known(address)
    }

    fn of_known(&self, address: IpAddr) -> Arc<dyn Dialer> {
        self.0.select(self.known(address).unwrap_or(0)).own_dialer()
    }
}

#[async_trait]
impl Dialer for ClusterDialer {
    async fn look_up(&self, address: IpAddr) -> io::Result<()> {
        self.of(address).await.look_up(address).await
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        self.of(address.ip()).await.connect(address).await
    }

    fn connect_overhead(&self, address: IpAddr) -> Duration {
        self.of_known(address).connect_overhead(address)
    }

    async fn ping(&self, address: IpAddr) -> io::Result<()> {
        self.of(address).await.ping(address).await
    }

    async fn connects_max(&self) -> Option<usize> {
        let limits = self.0.each().map(async |provider: SelectedProvider| provider.own_dialer().connects_max().await);
        join_all(limits).await.into_iter().flatten().min()
    }
}
