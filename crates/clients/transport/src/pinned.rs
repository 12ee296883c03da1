//! Verifies a server whose CA is known by its fingerprint.

use std::sync::Arc;

use aws_lc_rs::digest;
use muster_tls::{CertificatePolicy, Presented};
use parking_lot::Mutex;
use rustls::{CertificateError, ClientConfig, Error};

use crate::TlsError;
use crate::controller::Proof;
use crate::tls::{certificates, client, private_key};

/// The fingerprint of a certificate: `sha256:` and 64 hexadecimal digits over its DER.
pub fn fingerprint(certificate_der: &[u8]) -> String {
    format!("sha256:{}", hex::encode(digest::digest(&digest::SHA256, certificate_der)))
}

/// The fingerprint of a certificate in PEM.
pub fn fingerprint_of_pem(certificate_pem: &str) -> Result<String, TlsError> {
    let found = certificates("the certificate", certificate_pem)?;
    Ok(fingerprint(&found[0]))
}

/// Trusts certificates signed by the CA with this fingerprint, whatever their name: the CA belongs to the controller alone.
#[derive(Debug)]
pub(crate) struct Pinned {
    /// `None` trusts nothing, but records the certificate: for the first connection.
    wanted: Option<String>,
    pub(crate) shown: Mutex<Option<String>>,
}

impl Pinned {
    pub(crate) fn new(wanted: Option<String>) -> Arc<Self> {
        Arc::new(Self { wanted, shown: Mutex::default() })
    }

    pub(crate) fn config(self: &Arc<Self>, proof: Option<&Proof>) -> Result<Arc<ClientConfig>, TlsError> {
        let builder = client(rustls::crypto::aws_lc_rs::default_provider(), Arc::clone(self))?;
        let config = match proof {
            Some(Proof::Certificate { certificate_pem, key_pem }) => {
                let chain = certificates("the operator's certificate", certificate_pem)?;
                let key = private_key("the operator's key", key_pem)?;
                let what = "the operator's certificate with its key";
                builder.with_client_auth_cert(chain, key).map_err(|source| TlsError::Tls { what, source })?
            }
            Some(Proof::Token(_)) | None => builder.with_no_client_auth(),
        };
        Ok(Arc::new(config))
    }
}

impl CertificatePolicy for Pinned {
    fn accept(&self, presented: &Presented<'_>) -> Result<(), Error> {
        let unknown = || Error::InvalidCertificate(CertificateError::UnknownIssuer);
        // The controller sends its CA last.
        let authority = presented.others.last().ok_or_else(unknown)?;
        let found = fingerprint(authority);
        let known = self.wanted.as_ref().is_some_and(|wanted| wanted.eq_ignore_ascii_case(&found));
        *self.shown.lock() = Some(found);
        if !known {
            return Err(unknown());
        }
        presented.verify_issuer(authority)
    }
}
