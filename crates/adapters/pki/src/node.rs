//! The node's part: creates a key and a certificate request, and checks the certificate that it receives.

use muster_types::{ClusterName, NodeName, Redacted, Timestamp};
use rcgen::{CertificateParams, KeyPair, PublicKeyData as _};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

use crate::issuer::{Profile, Template};
use crate::peer::{Peer, identity_of};
use crate::subject::Subject;
use crate::{PkiError, Validity, certificate, certificate_validity};

/// A key that never leaves the machine where it was created.
#[derive(Debug)]
pub struct NodeKey {
    pair: KeyPair,
}

impl NodeKey {
    pub fn generate() -> Result<Self, PkiError> {
        Ok(Self { pair: certificate::new_key()? })
    }

    pub fn from_pem(pem: &Redacted<String>) -> Result<Self, PkiError> {
        Ok(Self { pair: KeyPair::from_pem(pem.expose()).map_err(|source| PkiError::NodeKey { source })? })
    }

    /// PKCS #8.
    pub fn pem(&self) -> Redacted<String> {
        Redacted::new(self.pair.serialize_pem())
    }

    /// Creates a certificate request, PEM. It contains no names: the owner who signs it knows the node.
    pub fn csr(&self, node: &NodeName) -> Result<String, PkiError> {
        let sign_error = |source| PkiError::Sign { subject: node.to_string(), source };
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(rcgen::DnType::CommonName, node.as_str());
        params.serialize_request(&self.pair).and_then(|request| request.pem()).map_err(sign_error)
    }

    /// The certificate that the node uses until it is enrolled, PEM.
    pub fn self_signed(&self, cluster: &ClusterName, node: &NodeName) -> Result<String, PkiError> {
        // Its validity is not checked: trust comes from the proof over the certificate, and the node's clock may be wrong.
        let validity = Validity::days(Timestamp::now(), certificate::CA_DAYS);
        let subject = Subject::organization(cluster.as_str()).named(node.as_str());
        Template::new(Profile::Unenrolled, subject, validity)?.self_signed(&self.pair)
    }

    /// Checks that a certificate is for this key and this node, and signed by one of these CAs. Its validity period is not checked: the
    /// clock of a machine that has just booted may be wrong, and the node's peers check it.
    pub fn check_certificate(
        &self,
        certificate_pem: &str,
        ca_pem: &str,
        cluster: &ClusterName,
        node: &NodeName,
    ) -> Result<Validity, PkiError> {
        let refused = |detail: &str| PkiError::Certificate { node: node.clone(), detail: detail.to_owned() };
        let der = one_certificate(certificate_pem).ok_or_else(|| refused("not a single certificate in PEM format"))?;

        let (_, found) = X509Certificate::from_der(&der).map_err(|_| refused("it is invalid"))?;
        if !is_trusted(&der, ca_pem) {
            return Err(refused("it was not signed by the cluster's CA"));
        }
        if found.public_key().raw != self.pair.subject_public_key_info() {
            return Err(refused("it is for another key"));
        }
        let serves = found.extended_key_usage().ok().flatten().is_some_and(|usage| usage.value.server_auth);
        let identity = identity_of(&found).filter(|_| serves && !found.is_ca());
        if identity != Some(Peer::Node { cluster: cluster.clone(), name: node.clone() }) {
            return Err(refused("it does not name this node"));
        }
        let (not_before, not_after) =
            certificate_validity(&der).ok_or_else(|| refused("its validity period is invalid"))?;
        Ok(Validity { not_before, not_after })
    }
}

/// Whether one of the CAs in a PEM text has signed a certificate.
pub fn is_trusted(certificate_der: &[u8], ca_pem: &str) -> bool {
    let Ok((_, found)) = X509Certificate::from_der(certificate_der) else { return false };
    CertificateDer::pem_slice_iter(ca_pem.as_bytes()).flatten().any(|der| {
        X509Certificate::from_der(&der).is_ok_and(|(_, ca)| {
            found.issuer().as_raw() == ca.subject().as_raw() && found.verify_signature(Some(ca.public_key())).is_ok()
        })
    })
}

/// The certificate in a PEM text that contains exactly one.
pub(crate) fn one_certificate(pem: &str) -> Option<CertificateDer<'static>> {
    let mut found = CertificateDer::pem_slice_iter(pem.as_bytes());
    let first = found.next()?.ok()?;
    found.next().is_none().then_some(first)
}
