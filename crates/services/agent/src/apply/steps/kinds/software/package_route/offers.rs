//! Holds the connections that the configuring machine offers, and leads them to package servers.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures_util::FutureExt as _;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use muster_api::package_route::{CONNECTED, SERVERS_MAX};
use muster_cloudinit::kinds::software::servers::Server;
use muster_http_api::{Duplex, resolve_and_connect};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Notify;
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// For a server that the plan has found reachable, or does not know.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(10);

type Offer = TokioIo<Upgraded>;

#[derive(Debug, Default)]
pub(in crate::apply) struct PackageRoute {
    /// The newest is the last.
    offers: Mutex<Vec<Offer>>,
    has_offer: Notify,
    /// The servers that a redirect or a list of mirrors has led to, and that could not be reached. The next plan names them.
    missed: Mutex<BTreeSet<Server>>,
}

impl PackageRoute {
    pub(super) fn accept(&self, offer: Offer) {
        self.open_offers().push(offer);
        self.has_offer.notify_one();
    }

    pub(super) fn is_open(&self) -> bool {
        !self.open_offers().is_empty()
    }

    pub(super) fn missed(&self) -> BTreeSet<Server> {
        self.missed.lock().clone()
    }

    /// An offer is silent until it is used, so one that can be read has ended.
    fn open_offers(&self) -> parking_lot::MutexGuard<'_, Vec<Offer>> {
        let mut offers = self.offers.lock();
        offers.retain_mut(|offer| offer.read(&mut [0]).now_or_never().is_none());
        offers
    }

    /// The other machine decides which servers it serves. The node connects to the others itself.
    pub(super) async fn connect(&self, server: &Server) -> io::Result<Box<dyn Duplex>> {
        if let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, self.ask_for(server)).await {
            return Ok(Box::new(stream));
        }
        let direct = timeout(DIRECT_TIMEOUT, resolve_and_connect(server.host.clone(), server.port)).await;
        let stream = direct.map_err(io::Error::from).and_then(|stream| stream).inspect_err(|_| {
            let mut missed = self.missed.lock();
            if missed.len() < SERVERS_MAX {
                missed.insert(server.clone());
            }
        })?;
        Ok(Box::new(stream))
    }

    async fn ask_for(&self, server: &Server) -> io::Result<Offer> {
        let mut offer = loop {
            let newest = self.open_offers().pop();
            match newest {
                Some(offer) => break offer,
                None => self.has_offer.notified().await,
            }
        };
        offer.write_all(format!("{server}\n").as_bytes()).await?;
        offer.flush().await?;
        let mut answer = [0; CONNECTED.len()];
        offer.read_exact(&mut answer).await?;
        if answer == CONNECTED.as_bytes() { Ok(offer) } else { Err(io::ErrorKind::InvalidData.into()) }
    }
}
