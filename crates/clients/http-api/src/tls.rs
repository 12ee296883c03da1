//! Configures TLS: which CAs a client trusts, and its own certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, InconsistentKeys, RootCertStore, SignatureScheme,
};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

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
    let made = tokio::task::spawn_blocking(move || make(&trust, certificate.as_ref()));
    made.await.unwrap_or(Err(HttpError::Roots)).map(Arc::new)
}

/// Reads the files of the authorities.
pub fn verifier(trust: &Trust) -> Result<Arc<dyn ServerCertVerifier>, HttpError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let of_roots = |roots| {
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
            .build()
            .map_err(|_| HttpError::Roots)
    };
    let verifier = |pin| Arc::new(WithoutAuthority { provider: Arc::clone(&provider), pin });
    Ok(match trust {
        Trust::Anyone => verifier(None),
        Trust::Pinned(pin) => verifier(Some(Arc::clone(pin))),
        Trust::System => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            of_roots(roots)?
        }
        Trust::Files(paths) | Trust::Issuers(paths) => {
            let (mut roots, mut listed) = (RootCertStore::empty(), Vec::new());
            for path in paths {
                for authority in certificates(path)? {
                    roots.add(authority.clone()).map_err(|source| unusable(path, source))?;
                    listed.push(authority);
                }
            }
            Arc::new(WithOwnCertificates {
                usual: of_roots(roots)?,
                listed,
                checks_name: matches!(trust, Trust::Files(_)),
            })
        }
    })
}

fn make(trust: &Trust, certificate: Option<&ClientCertificate>) -> Result<ClientConfig, HttpError> {
    let failed = |source| HttpError::TlsSetup { source };
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let builder = builder.with_safe_default_protocol_versions().map_err(failed)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier(trust)?);
    let Some(ClientCertificate { certificate, key }) = certificate else { return Ok(builder.with_no_client_auth()) };
    let private_key = PrivateKeyDer::from_pem_file(key).map_err(|source| unusable(key, source))?;
    let own = CertifiedKey::new(
        certificates(certificate)?,
        provider.key_provider.load_private_key(private_key).map_err(failed)?,
    );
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

/// `openssl req -x509` marks a certificate as that of a CA, which the usual verifier refuses for a server even if it is trusted.
#[derive(Debug)]
struct WithOwnCertificates {
    usual: Arc<WebPkiServerVerifier>,
    listed: Vec<CertificateDer<'static>>,
    checks_name: bool,
}

impl ServerCertVerifier for WithOwnCertificates {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_listed = self.listed.iter().any(|listed| listed[..] == end_entity[..]);
        match self.usual.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            // Its dates are checked before that mark, and have errors of their own.
            Err(Error::InvalidCertificate(CertificateError::Other(_))) if is_listed => {
                if self.checks_name {
                    verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                }
                Ok(ServerCertVerified::assertion())
            }
            // The name is checked last.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if !self.checks_name => Ok(ServerCertVerified::assertion()),
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

#[derive(Debug)]
struct WithoutAuthority {
    provider: Arc<CryptoProvider>,
    pin: Option<Arc<dyn CertificatePin>>,
}

impl ServerCertVerifier for WithoutAuthority {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.pin.as_ref().is_some_and(|pin| !pin.accepts(end_entity)) {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
