//! Configures TLS: which CAs a client trusts, and its own certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_tls::{CertificatePolicy, Presented, client_builder};
use rustls::crypto::aws_lc_rs;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, DEFAULT_VERSIONS, Error, InconsistentKeys, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::HttpError;

#[derive(Debug, Clone)]
pub enum Trust {
    /// The authorities that this machine trusts; `$SSL_CERT_FILE` names others.
    System,
    /// Those in these files of PEM, and no others. A file may also have the server's own, self-signed certificate.
    Files(Vec<PathBuf>),
    /// The same, whatever name the certificate has.
    Issuers(Vec<PathBuf>),
    /// Every server, so that anybody on the way can read and change what is sent.
    Anyone,
    /// A server that has the key of a certificate which this accepts. Names, dates and issuers are not checked.
    Pinned(Arc<dyn CertificatePin>),
}

/// Recognises a server by its own certificate.
pub trait CertificatePin: std::fmt::Debug + Send + Sync {
    /// The certificate is in DER.
    fn accepts(&self, certificate: &[u8]) -> bool;
}

/// Files of PEM; one file may be both.
#[derive(Debug, Clone)]
pub struct ClientCertificate {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// Reads files: dozens for the machine's own authorities.
pub async fn config(trust: Trust, certificate: Option<ClientCertificate>) -> Result<Arc<ClientConfig>, HttpError> {
    let made = tokio::task::spawn_blocking(move || config_with(policy(&trust)?, certificate.as_ref()));
    made.await.unwrap_or(Err(HttpError::Roots)).map(Arc::new)
}

/// Reads the files of the authorities.
pub fn policy(trust: &Trust) -> Result<Arc<dyn CertificatePolicy>, HttpError> {
    let mut roots = RootCertStore::empty();
    let mut listed = Vec::new();
    match trust {
        Trust::Anyone => return Ok(Arc::new(WithoutAuthority { pin: None })),
        Trust::Pinned(pin) => return Ok(Arc::new(WithoutAuthority { pin: Some(Arc::clone(pin)) })),
        Trust::System => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        Trust::Files(paths) | Trust::Issuers(paths) => {
            for path in paths {
                for authority in certificates(path)? {
                    roots.add(authority.clone()).map_err(|source| unusable(path, source))?;
                    listed.push(authority);
                }
            }
        }
    }
    if roots.is_empty() {
        return Err(HttpError::Roots);
    }
    Ok(Arc::new(Authorities { roots, listed, checks_name: !matches!(trust, Trust::Issuers(_)) }))
}

/// For a client with a policy of its own. Reads the files of the client's certificate.
pub fn config_with(
    policy: Arc<dyn CertificatePolicy>,
    certificate: Option<&ClientCertificate>,
) -> Result<ClientConfig, HttpError> {
    let failed = |source| HttpError::TlsSetup { source };
    let provider = aws_lc_rs::default_provider();
    let keys = provider.key_provider;
    let builder = client_builder(provider, DEFAULT_VERSIONS, policy).map_err(failed)?;
    let Some(ClientCertificate { certificate, key }) = certificate else { return Ok(builder.with_no_client_auth()) };
    let private_key = PrivateKeyDer::from_pem_file(key).map_err(|source| unusable(key, source))?;
    let own = CertifiedKey::new(certificates(certificate)?, keys.load_private_key(private_key).map_err(failed)?);
    // rustls cannot read certificates of version 1, which OpenSSL 3.0 writes by default. The server decides about them.
    if let Err(mismatch @ Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) = own.keys_match() {
        return Err(failed(mismatch));
    }
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, HttpError> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let found = read.map_err(|source| unusable(path, source))?;
    if found.is_empty() {
        return Err(unusable(path, "there is no certificate in it"));
    }
    Ok(found)
}

fn unusable(path: &Path, source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> HttpError {
    HttpError::CertificateFile { path: path.to_owned(), source: source.into() }
}

#[derive(Debug)]
struct Authorities {
    roots: RootCertStore,
    /// The certificates in the user's files.
    listed: Vec<CertificateDer<'static>>,
    checks_name: bool,
}

impl CertificatePolicy for Authorities {
    fn accept(&self, presented: &Presented<'_>) -> Result<(), Error> {
        let is_listed = self.listed.iter().any(|listed| listed[..] == presented.certificate[..]);
        match presented.verify_chain(&self.roots, presented.now) {
            // `openssl req -x509` marks a certificate as that of a CA, which rustls refuses for a server even if it is trusted.
            // Its dates are checked before that mark, and have errors of their own.
            Err(Error::InvalidCertificate(CertificateError::Other(_))) if is_listed => {}
            result => result?,
        }
        if self.checks_name { presented.verify_name() } else { Ok(()) }
    }
}

#[derive(Debug)]
struct WithoutAuthority {
    pin: Option<Arc<dyn CertificatePin>>,
}

impl CertificatePolicy for WithoutAuthority {
    fn accept(&self, presented: &Presented<'_>) -> Result<(), Error> {
        if self.pin.as_ref().is_some_and(|pin| !pin.accepts(presented.certificate)) {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(())
    }
}
