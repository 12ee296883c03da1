//! Access to machines that exist only in a simulated cloud: it needs no files, processes or real time.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use muster_provider::{Dialer, Finding, Machine, MachineRequest, MachineState, Tags};
use muster_types::MachineId;
use tokio::net::TcpStream;

use crate::{Access, Extras, Listing, Result};

pub struct NoAccess(pub Arc<Listing>);

#[async_trait]
impl Access for NoAccess {
    async fn user_data(&self, request: &MachineRequest, _extras: &Extras) -> Result<String> {
        Ok(request.user_data.expose().clone())
    }

    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>> {
        self.0.with_tags(tags).await
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine> {
        let found = self.0.until(id, |found| found.is_none_or(|found| found.machine.state != MachineState::Creating));
        found.await?.map(|found| found.machine).ok_or_else(|| self.0.missing("wait for", id))
    }

    async fn reboot(&self, _id: &MachineId, order: BoxFuture<'_, Result<()>>) -> Result<()> {
        order.await
    }

    async fn order_reboot(&self, _id: &MachineId) -> Result<()> {
        Ok(())
    }

    async fn update_agent(&self, _id: &MachineId) -> Result<()> {
        Ok(())
    }

    fn waiting_for(&self, _id: &MachineId) -> Option<String> {
        None
    }

    async fn diagnose(&self) -> Finding {
        Finding::good("access", "simulated machines need none")
    }

    fn dialer(self: Arc<Self>) -> Arc<dyn Dialer> {
        self
    }
}

#[async_trait]
impl Dialer for NoAccess {
    async fn connect(&self, _address: SocketAddr) -> io::Result<TcpStream> {
        Err(io::ErrorKind::HostUnreachable.into())
    }

    async fn ping(&self, _address: IpAddr) -> io::Result<()> {
        Err(io::ErrorKind::HostUnreachable.into())
    }
}
