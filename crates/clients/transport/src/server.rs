//! TLS for the agent: version 1.3, client certificates signed by the cluster's CA, and a server certificate that
//! can be replaced while connections are open.

use std::sync::Arc;

use muster_types::Redacted;
use parking_lot::RwLock;
use rustls::crypto::aws_lc_rs;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{ServerConfig, version};
use tokio_rustls::TlsAcceptor;

use crate::TlsError;
use crate::tls::{certificates, private_key, roots};

/// The agent's TLS configuration. Clones share the current certificate.
#[derive(Debug, Clone)]
pub struct ServerTls {
    shown: Arc<Shown>,
    config: Arc<RwLock<Arc<ServerConfig>>>,
    strangers: AnonymousClients,
}

/// A certificate and its matching key.
#[derive(Debug)]
pub struct ServerCertificate(Arc<CertifiedKey>);

/// How to treat clients without a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AnonymousClients {
    Refused,
    Welcome,
}

#[derive(Debug)]
struct Shown {
    current: RwLock<Arc<CertifiedKey>>,
}

impl Shown {
    /// The value is always replaced as a whole, so a panic elsewhere cannot leave it inconsistent.
    fn current(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.current.read())
    }
}

impl ResolvesServerCert for Shown {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

impl ServerCertificate {
    pub fn new(certificate_pem: &str, key_pem: &Redacted<String>) -> Result<Self, TlsError> {
        let chain = certificates("the node's certificate", certificate_pem)?;
        let key = private_key("the node's key", key_pem)?;
        let what = "the node's certificate with its key";
        let certified = CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider());
        Ok(Self(Arc::new(certified.map_err(|source| TlsError::Tls { what, source })?)))
    }
}

impl ServerTls {
    /// Accepts only clients with a certificate signed by this CA.
    pub fn new(ca_pem: &str, certificate: ServerCertificate) -> Result<Self, TlsError> {
        Self::with(ca_pem, certificate, AnonymousClients::Refused)
    }

    /// Client certificates are optional, but must be signed by this CA; clients without one must authenticate otherwise.
    pub fn open_to_all(ca_pem: &str, certificate: ServerCertificate) -> Result<Self, TlsError> {
        Self::with(ca_pem, certificate, AnonymousClients::Welcome)
    }

    fn with(ca_pem: &str, certificate: ServerCertificate, strangers: AnonymousClients) -> Result<Self, TlsError> {
        let shown = Arc::new(Shown { current: RwLock::new(certificate.0) });
        let config = Arc::new(RwLock::new(Self::config(ca_pem, &shown, strangers)?));
        Ok(Self { shown, config, strangers })
    }

    /// Accepts the clients of these CAs from the next handshake on.
    pub fn trust(&self, ca_pem: &str) -> Result<(), TlsError> {
        *self.config.write() = Self::config(ca_pem, &self.shown, self.strangers)?;
        Ok(())
    }

    fn config(ca_pem: &str, shown: &Arc<Shown>, strangers: AnonymousClients) -> Result<Arc<ServerConfig>, TlsError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let mut verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(ca_pem)?), Arc::clone(&provider));
        if strangers == AnonymousClients::Welcome {
            verifier = verifier.allow_unauthenticated();
        }
        let verifier = verifier.build().map_err(|source| TlsError::Verifier { source })?;

        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&version::TLS13])
            .map_err(|source| TlsError::Tls { what: "TLS 1.3", source })?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::<Shown>::clone(shown));
        // No resumption: every connection sends its certificate, and no state outlives it.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    /// Uses another certificate from the next handshake on. Cannot fail, so that a certificate that was already stored
    /// takes effect.
    pub fn show(&self, certificate: ServerCertificate) {
        *self.shown.current.write() = certificate.0;
    }

    pub fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(Arc::clone(&self.config.read()))
    }

    /// The current certificate, DER.
    pub fn certificate_der(&self) -> Vec<u8> {
        self.shown.current().cert.first().map(|certificate| certificate.to_vec()).unwrap_or_default()
    }
}
