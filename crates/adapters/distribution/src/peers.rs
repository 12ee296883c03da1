//! Connections between the receivers of one copy. Both sides must have the certificate that the origin has made for it.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use muster_types::Redacted;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde::{Deserialize, Serialize};

use crate::chunks::{Chunk, Store};
use crate::message::{DATA, LACK, WAIT, read_frame, write_frame};

const NAME: &str = "copy.muster";
/// A firewall drops the packets, or the peer is down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const WAIT_EVERY: Duration = Duration::from_secs(2);
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// A receiver is named to few others.
const CLIENTS_MAX: usize = 32;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Identity {
    certificate: Vec<u8>,
    key: Redacted<Vec<u8>>,
}

pub(crate) struct Tls {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

pub(crate) type Connection = StreamOwned<ClientConnection, TcpStream>;

impl Identity {
    pub(crate) fn new() -> io::Result<Self> {
        let made = rcgen::generate_simple_self_signed([NAME.to_owned()]).map_err(io::Error::other)?;
        Ok(Self { certificate: made.cert.der().to_vec(), key: Redacted::new(made.signing_key.serialize_der()) })
    }

    pub(crate) fn tls(&self) -> Result<Tls, Box<dyn std::error::Error + Send + Sync>> {
        let (chain, mut roots) = (vec![CertificateDer::from(self.certificate.clone())], RootCertStore::empty());
        roots.add(chain[0].clone())?;
        let (roots, provider) = (Arc::new(roots), Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
        let (key, versions) = (PrivateKeyDer::try_from(self.key.expose().clone())?, [&rustls::version::TLS13]);
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider)).build()?;
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(&versions)?;
        let server = server.with_client_cert_verifier(clients).with_single_cert(chain.clone(), key.clone_key())?;
        let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&versions)?;
        let client = client.with_root_certificates(roots).with_client_auth_cert(chain, key)?;
        Ok(Tls { client: Arc::new(client), server: Arc::new(server) })
    }
}

impl Tls {
    pub(crate) fn connect(&self, peer: SocketAddr) -> io::Result<Connection> {
        let socket = TcpStream::connect_timeout(&peer, CONNECT_TIMEOUT)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(SILENCE_MAX))?;
        let name = ServerName::try_from(NAME).map_err(io::Error::other)?;
        Ok(StreamOwned::new(ClientConnection::new(Arc::clone(&self.client), name).map_err(io::Error::other)?, socket))
    }

    /// Serves chunks until the process ends.
    pub(crate) fn serve(&self, listener: TcpListener, store: Arc<Store>) -> io::Result<()> {
        let config = Arc::clone(&self.server);
        let accept = move || {
            let clients = Arc::new(());
            for socket in listener.incoming().flatten().filter(|_| Arc::strong_count(&clients) <= CLIENTS_MAX) {
                let (config, store, counted) = (Arc::clone(&config), Arc::clone(&store), Arc::clone(&clients));
                // A client notices each failure, and asks another peer.
                std::thread::Builder::new()
                    .spawn(move || (serve_client(socket, config, &store).is_ok(), counted).0)
                    .ok();
            }
        };
        std::thread::Builder::new().spawn(accept).map(drop)
    }
}

fn serve_client(mut socket: TcpStream, config: Arc<ServerConfig>, store: &Store) -> io::Result<()> {
    let mut connection = ServerConnection::new(config).map_err(io::Error::other)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(SILENCE_MAX))?;
    connection.complete_io(&mut socket)?;
    socket.set_read_timeout(None)?;
    answer(&mut StreamOwned::new(connection, socket), store)
}

fn answer(stream: &mut (impl Read + Write), store: &Store) -> io::Result<()> {
    loop {
        let chunk = Chunk::read(&mut read_frame(stream)?.1.as_slice())?;
        while !store.wait(chunk, WAIT_EVERY) {
            write_frame(stream, WAIT, &[])?;
        }
        match store.get(chunk) {
            Some(data) => write_frame(stream, DATA, &data)?,
            None => write_frame(stream, LACK, &[])?,
        }
    }
}
