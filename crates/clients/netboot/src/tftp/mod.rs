//! The read-only TFTP server. A machine gets the loaders, its own configuration of GRUB, and its own kernel and initrds.

mod packet;
mod transfer;

use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;

use muster_stdx::{OnError, Supervisor};
use tokio::net::UdpSocket;

pub use self::packet::{BLOCK_BYTES_MAX, Packet, ReadRequest, WINDOW_MAX};
use self::transfer::{Content, Outcome};
use crate::limits::{RateLimit, Slots};
use crate::loaders::{GRUB_CONFIG, Target};
use crate::state::Shared;
use crate::{Interface, Stage};

pub const PORT: u16 = 69;
/// GRUB opens all initrds before it reads the first.
const TRANSFERS_PER_MACHINE: usize = 12;
const REQUESTS_PER_SECOND: u32 = 50;
const NOT_FOUND: u8 = 1;
const NOT_ALLOWED: u8 = 2;

pub(crate) struct Server {
    pub(crate) shared: Arc<Shared>,
    pub(crate) interface: Interface,
    /// Of HTTP.
    pub(crate) address: SocketAddrV4,
    pub(crate) supervisor: Supervisor,
}

impl Server {
    pub(crate) async fn serve(self, socket: UdpSocket) -> io::Result<()> {
        let (mut rate, mut slots) = (RateLimit::new(REQUESTS_PER_SECOND), Slots::new(TRANSFERS_PER_MACHINE));
        let (server, mut buffer) = (Arc::new(self), vec![0; 1024]);
        loop {
            let (length, SocketAddr::V4(peer)) = socket.recv_from(&mut buffer).await? else { continue };
            let target =
                server.shared.with(|state| state.target(state.mac_at(*peer.ip()).filter(|mac| rate.allows(*mac))?));
            let Some(target) = target else { continue };
            let refuse = |code, message| socket.try_send_to(&packet::error(code, message), peer.into()).ok();
            match Packet::parse(&buffer[..length]) {
                Some(Packet::Read(request)) => match server.content(&target, &request.name) {
                    Some(content) => {
                        let transfer = Arc::clone(&server).send(target, request, content, peer);
                        server.supervisor.spawn("TFTP transfer", OnError::Log, slots.run(*peer.ip(), transfer));
                    }
                    None => drop(refuse(NOT_FOUND, "file not found")),
                },
                Some(Packet::Write) => drop(refuse(NOT_ALLOWED, "this server is read-only")),
                _ => {}
            }
        }
    }

    /// Shim and GRUB ask for many optional files, whose absence is not noted.
    fn content(&self, target: &Target, name: &str) -> Option<Content> {
        if name == GRUB_CONFIG {
            return Some(Content::text(target.grub_config(self.address)));
        }
        let is_own = target.linux.as_ref().is_some_and(|linux| linux.files().any(|own| own == name));
        if !is_own && !target.is_loader(name) {
            return None;
        }
        let opened = self.shared.folder.open_file(name).ok().flatten();
        self.shared.note(target.mac, |status, now| {
            status.reach(Stage::LoaderRequested, now);
            if opened.is_none() {
                status.observed.missing_files.insert(name.to_owned());
            }
        });
        opened.map(|(file, length)| Content::file(file.into_parts().0, length))
    }

    async fn send(
        self: Arc<Self>,
        target: Target,
        request: ReadRequest,
        content: Content,
        peer: SocketAddrV4,
    ) -> io::Result<()> {
        let socket =
            self.interface.udp(SocketAddrV4::new(*self.address.ip(), 0), |_| Ok(())).map_err(io::Error::other)?;
        socket.connect(peer).await?;
        let (name, started) = (&request.name, muster_types::Timestamp::now());
        let outcome = transfer::send(&socket, &request, content).await;
        match outcome.unwrap_or_else(|error| Outcome::Failed(error.to_string())) {
            Outcome::Sent if name == GRUB_CONFIG => {
                let stage = if target.linux.is_some() { Stage::ConfigurationSent } else { Stage::SentToDisk };
                self.shared.note(target.mac, |status, now| status.reach(stage, now));
            }
            Outcome::Sent => self.shared.note_sent(&target, name),
            Outcome::NotWanted => {}
            Outcome::Failed(reason) => self.shared.with(|state| {
                state.change(target.mac, |status| {
                    // The machine may have gone on since, with another attempt or another boot.
                    if status.stage_at.is_some_and(|at| at <= started) {
                        status.observed.failed_transfer = Some(format!("{name} by TFTP: {reason}"));
                    }
                });
            }),
        }
        Ok(())
    }
}
