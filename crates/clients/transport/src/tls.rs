//! TLS for the owner: version 1.3, only the cluster's CA, and the node's name in its certificate.

use std::sync::Arc;

use muster_tls::{CertificatePolicy, Presented, client_builder};
use muster_types::{NodeName, Redacted};
use rustls::client::{Resumption, WantsClientCert};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{CertificateError, ClientConfig, ConfigBuilder, Error, OtherError, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer as _;

use crate::TlsError;
use crate::client::Credentials;

/// Turns every node name, even one of digits only, into a server name that rustls accepts. It is not sent.
const NAME_SUFFIX: &str = ".node";

/// Which node certificates are accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    /// Signed by the CA, for this node, and currently valid.
    Verified,
    /// The same, or a self-signed certificate, which must then be proven.
    Enrolling,
    /// Signed by the CA, for this node, whatever its validity period. A node's certificate cannot give orders; accepting an
    /// old one only means that someone who stole a node's key can continue to impersonate the node, as before its expiry.
    /// Rejecting it would mean that a laptop which was closed for a month has lost its cluster.
    Renewing,
}

/// The node's certificate is self-signed.
#[derive(Debug, thiserror::Error)]
#[error("the certificate is self-signed")]
pub(crate) struct SelfSigned;

/// One configuration for each kind of trust; cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct ClientTls {
    verified: Arc<ClientConfig>,
    enrolling: Arc<ClientConfig>,
    renewing: Arc<ClientConfig>,
}

impl ClientTls {
    pub(crate) fn new(credentials: &Credentials) -> Result<Self, TlsError> {
        let roots = Arc::new(roots(&credentials.ca_pem)?);
        let chain = certificates("the operator's certificate", &credentials.certificate_pem)?;
        let make = |trust| {
            let key = private_key("the operator's key", &credentials.key_pem)?;
            let tls_error = |source| TlsError::Tls { what: "the operator's certificate with its key", source };
            let mut config = client(for_agents(), Arc::new(NodeTrust { roots: Arc::clone(&roots), trust }))?
                .with_client_auth_cert(chain.clone(), key)
                .map_err(tls_error)?;
            config.enable_sni = false;
            // A resumed session would skip checking the certificates; a full handshake takes a millisecond.
            config.resumption = Resumption::disabled();
            Ok(Arc::new(config))
        };
        let (verified, enrolling) = (make(Trust::Verified)?, make(Trust::Enrolling)?);
        Ok(Self { verified, enrolling, renewing: make(Trust::Renewing)? })
    }

    pub(crate) fn config(&self, trust: Trust) -> Arc<ClientConfig> {
        Arc::clone(match trust {
            Trust::Verified => &self.verified,
            Trust::Enrolling => &self.enrolling,
            Trust::Renewing => &self.renewing,
        })
    }
}

/// The algorithms for agents, with each of which a command makes a handshake. The defaults add a key on P-384 that no agent uses,
/// and prefer SHA-384, for which processors have no instructions.
pub(crate) fn for_agents() -> CryptoProvider {
    CryptoProvider {
        cipher_suites: vec![aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256],
        kx_groups: vec![aws_lc_rs::kx_group::X25519MLKEM768, aws_lc_rs::kx_group::X25519],
        ..aws_lc_rs::default_provider()
    }
}

/// Builds a client with the given rules for trust. Its own certificate must still be set.
pub(crate) fn client(
    provider: CryptoProvider,
    policy: Arc<impl CertificatePolicy + 'static>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsError> {
    client_builder(provider, &[&rustls::version::TLS13], policy)
        .map_err(|source| TlsError::Tls { what: "TLS 1.3", source })
}

/// The server name used for connections to this node.
pub(crate) fn server_name(node: &NodeName) -> ServerName<'static> {
    ServerName::try_from(format!("{node}{NAME_SUFFIX}")).expect("letters, digits and inner dashes make a DNS name")
}

pub(crate) fn roots(ca_pem: &str) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates("the cluster's CA", ca_pem)? {
        roots.add(certificate).map_err(|source| TlsError::Tls { what: "the cluster's CA", source })?;
    }
    Ok(roots)
}

pub(crate) fn certificates(what: &'static str, pem: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let found = found.map_err(|source| TlsError::Pem { what, source })?;
    if found.is_empty() { Err(TlsError::Empty { what }) } else { Ok(found) }
}

pub(crate) fn private_key(what: &'static str, pem: &Redacted<String>) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(pem.expose().as_bytes()).map_err(|source| TlsError::Pem { what, source })
}

/// Whether a certificate names itself as its issuer.
pub(crate) fn is_self_signed(certificate: &[u8]) -> bool {
    X509Certificate::from_der(certificate).is_ok_and(|(_, found)| found.issuer().as_raw() == found.subject().as_raw())
}

#[derive(Debug)]
struct NodeTrust {
    roots: Arc<RootCertStore>,
    trust: Trust,
}

/// Whether the certificate contains the node's name.
pub(crate) fn names(certificate: &[u8], node: &str) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return false };
    let Ok(Some(alternatives)) = certificate.subject_alternative_name() else { return false };
    let is_node = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(dns) if dns.eq_ignore_ascii_case(node));
    alternatives.value.general_names.iter().any(is_node)
}

impl CertificatePolicy for NodeTrust {
    fn accept(&self, presented: &Presented<'_>) -> Result<(), Error> {
        // Checked first: the validity of such a certificate has no meaning, so an error about it would mislead.
        if is_self_signed(presented.certificate) {
            return match self.trust {
                Trust::Enrolling => Ok(()),
                Trust::Verified | Trust::Renewing => {
                    Err(Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(SelfSigned)))))
                }
            };
        }
        let signed = |time| presented.verify_chain(&self.roots, time);
        match signed(presented.now) {
            // A certificate from the future was issued while the owner's clock was wrong.
            Err(Error::InvalidCertificate(
                CertificateError::ExpiredContext { not_after: valid_at, .. }
                | CertificateError::NotValidYetContext { not_before: valid_at, .. },
            )) if self.trust == Trust::Renewing => signed(valid_at)?,
            result => result?,
        }
        let wanted = presented.server.to_str();
        let node = wanted.strip_suffix(NAME_SUFFIX).unwrap_or(&wanted);
        if names(presented.certificate, node) {
            Ok(())
        } else {
            Err(Error::InvalidCertificate(CertificateError::NotValidForName))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_name_makes_a_server_name() {
        for name in ["a", "10", "0-1", "Head-1", &"x".repeat(63), "a--b"] {
            let node = NodeName::new(name).unwrap();
            assert!(server_name(&node).to_str().eq_ignore_ascii_case(&format!("{name}{NAME_SUFFIX}")), "{name}");
        }
    }
}
