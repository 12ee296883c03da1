//! Defines what a client decides about the certificate of a server, and the checks that several clients need.

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{Error, RootCertStore};

/// Decides which certificates of servers a client accepts.
pub trait CertificatePolicy: std::fmt::Debug + Send + Sync {
    fn accept(&self, presented: &Presented<'_>) -> Result<(), Error>;

    /// A policy that accepts certificates which rustls cannot parse, such as those of version 1, reads their key itself.
    fn public_key(&self, _certificate: &CertificateDer<'_>) -> Result<Option<PublicKey>, Error> {
        Ok(None)
    }
}

/// The key in a certificate.
#[derive(Debug)]
pub struct PublicKey {
    /// The whole `SubjectPublicKeyInfo`, in DER.
    pub info: Vec<u8>,
    /// Its field `subjectPublicKey`.
    pub key: Vec<u8>,
}

/// The certificates that a server presents in a handshake.
#[derive(Debug)]
pub struct Presented<'a> {
    pub certificate: &'a CertificateDer<'a>,
    /// The further certificates after its own.
    pub others: &'a [CertificateDer<'a>],
    /// The name under which the client has called the server.
    pub server: &'a ServerName<'a>,
    pub now: UnixTime,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl Presented<'_> {
    /// Checks that the chain leads to one of the roots, and was valid for a server at that time.
    pub fn verify_chain(&self, roots: &RootCertStore, time: UnixTime) -> Result<(), Error> {
        self.verify_path(roots, self.others, time)
    }

    /// Checks that this CA itself has signed the certificate, and that the certificate is valid now.
    pub fn verify_issuer(&self, authority: &CertificateDer<'_>) -> Result<(), Error> {
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone())?;
        self.verify_path(&roots, &[], self.now)
    }

    /// Checks that the alternative names of the certificate cover the server.
    pub fn verify_name(&self) -> Result<(), Error> {
        verify_server_name(&ParsedCertificate::try_from(self.certificate)?, self.server)
    }

    fn verify_path(&self, roots: &RootCertStore, others: &[CertificateDer<'_>], time: UnixTime) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(self.certificate)?;
        verify_server_cert_signed_by_trust_anchor(&certificate, roots, others, time, self.algorithms.all)
    }
}
