//! Mutual TLS between the nodes of a cluster, with their own certificates.
//!
//! Validity periods are not checked. Only operators renew certificates, and services must keep running without them, whatever
//! the clocks of nodes say.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use muster_tls::{CertificatePolicy, Presented};
use muster_types::{NodeName, Redacted};
use rustls::client::Resumption;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::aws_lc_rs;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

use crate::TlsError;
use crate::tls::{self, certificates, names, private_key, roots, server_name};

/// A connection fails when data has not been acknowledged for this long: a new one is faster than TCP's growing pauses.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_millis(1500);

/// Shorter than the second after which TCP repeats its first packet, so that a node that returns is reached soon.
const CONNECT_MAX: Duration = Duration::from_millis(700);

#[derive(Clone)]
pub struct PeerTls {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl std::fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerTls").finish_non_exhaustive()
    }
}

impl PeerTls {
    pub fn new(ca_pem: &str, certificate_pem: &str, key_pem: &Redacted<String>) -> Result<Self, TlsError> {
        let (roots, provider) = (Arc::new(roots(ca_pem)?), Arc::new(aws_lc_rs::default_provider()));
        let chain = certificates("the node's certificate", certificate_pem)?;
        let key = private_key("the node's key", key_pem)?;
        let failed = |source| TlsError::Tls { what: "the node's certificate with its key", source };
        let client = tls::client(tls::for_agents(), Arc::new(Servers(Arc::clone(&roots))))?;
        let mut client = client.with_client_auth_cert(chain.clone(), key.clone_key()).map_err(failed)?;
        (client.enable_sni, client.resumption) = (false, Resumption::disabled());
        let clients = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider)).build();
        let clients = Clients(clients.map_err(|source| TlsError::Verifier { source })?);
        let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&rustls::version::TLS13]);
        let server = server.map_err(failed)?.with_client_cert_verifier(Arc::new(clients));
        let mut server = server.with_single_cert(chain, key).map_err(failed)?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self { connector: Arc::new(client).into(), acceptor: Arc::new(server).into() })
    }

    pub async fn connect(&self, node: &NodeName, address: SocketAddr) -> io::Result<client::TlsStream<TcpStream>> {
        let tcp = tokio::time::timeout(CONNECT_MAX, TcpStream::connect(address)).await??;
        tcp.set_nodelay(true)?;
        socket2::SockRef::from(&tcp).set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))?;
        self.connector.connect(server_name(node), tcp).await
    }

    /// The caller must check whom the client's certificate names.
    pub async fn accept(&self, tcp: TcpStream) -> io::Result<server::TlsStream<TcpStream>> {
        self.acceptor.accept(tcp).await
    }
}

/// A time at which a certificate was valid.
fn issued(certificate: &[u8]) -> Result<UnixTime, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(UnixTime::since_unix_epoch(Duration::from_secs(parsed.validity().not_before.timestamp().unsigned_abs())))
}

#[derive(Debug)]
struct Servers(Arc<RootCertStore>);

impl CertificatePolicy for Servers {
    fn accept(&self, presented: &Presented<'_>) -> Result<(), Error> {
        presented.verify_chain(&self.0, issued(presented.certificate)?)?;
        let wanted = presented.server.to_str();
        let is_named = wanted.split_once('.').is_some_and(|(node, _)| names(presented.certificate, node));
        if is_named { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }
}

#[derive(Debug)]
struct Clients(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for Clients {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.verify_client_cert(certificate, others, issued(certificate)?)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
