//! Trusts a controller whose certificate is signed by the CA with a known fingerprint, whatever its name.

use std::sync::Arc;

use muster_tls::{CertificatePolicy, Presented, client_builder};
use rustls::crypto::aws_lc_rs;
use rustls::{CertificateError, ClientConfig, DEFAULT_VERSIONS};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use sha2::{Digest as _, Sha256};

use crate::{Credentials, Error};

pub(crate) fn config(fingerprint: &str, credentials: &Credentials) -> Result<ClientConfig, Error> {
    let wrong = |message: &str| Error::Settings { message: message.to_owned() };
    let digits = fingerprint.to_ascii_lowercase().trim_start_matches("sha256:").replace(':', "");
    let hash = hex::decode(digits).ok().filter(|hash| hash.len() == 32);
    let hash = hash.ok_or_else(|| wrong("the fingerprint is not one of SHA-256"))?;
    let builder = client_builder(aws_lc_rs::default_provider(), DEFAULT_VERSIONS, Arc::new(PinnedCa { hash }));
    let builder = builder.expect("the provider has the default versions");
    let Credentials::Certificate(pem) = credentials else { return Ok(builder.with_no_client_auth()) };
    let pem = pem.expose().as_bytes();
    let chain = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().ok();
    let both = chain.zip(PrivateKeyDer::from_pem_slice(pem).ok());
    both.and_then(|(chain, key)| builder.with_client_auth_cert(chain, key).ok())
        .ok_or_else(|| wrong("the operator's certificate and key cannot be read"))
}

#[derive(Debug)]
struct PinnedCa {
    hash: Vec<u8>,
}

impl CertificatePolicy for PinnedCa {
    fn accept(&self, presented: &Presented<'_>) -> Result<(), rustls::Error> {
        let authority = presented.others.iter().find(|other| Sha256::digest(other.as_ref())[..] == self.hash[..]);
        presented.verify_issuer(authority.ok_or(CertificateError::UnknownIssuer)?)
    }
}
