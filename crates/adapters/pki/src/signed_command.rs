//! Orders that reach nodes through other nodes: signed by an operator, for specific nodes, with a limited validity.
//!
//! Format: `version | length of the certificate (u16, big endian) | certificate | length of the signature (u8) | signature | body`.
//! The body is the order as JSON, a zero byte, and the payload. The signature is the operator's, ECDSA on P-256 with SHA-256,
//! over `CONTEXT` and the body. All of it fits into a gossip packet if the payload is not longer than about 400 bytes.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use muster_types::{ClusterName, Generation};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

use crate::authority::Identity;
use crate::node::{is_trusted, one_certificate};
use crate::peer::{Peer, identity_of};
use crate::{PkiError, certificate_validity};

const VERSION: u8 = 1;
/// Prevents other signatures by an operator's key from being accepted for an order.
const CONTEXT: &[u8] = b"muster order\0";
const CATALOG_CONTEXT: &[u8] = b"muster service catalog\0";
/// The tolerated difference between the clocks of nodes and the operator.
const SKEW: SignedDuration = SignedDuration::from_secs(30);

/// An operator's order to nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedCommand {
    #[serde(rename = "c")]
    pub cluster: ClusterName,
    /// `event` or `query`.
    #[serde(rename = "k")]
    pub kind: String,
    /// The name by which handlers are selected: `deploy`.
    #[serde(rename = "n")]
    pub name: String,
    /// A node set: `web-[1-3]`; `*` selects all.
    #[serde(rename = "t")]
    pub targets: String,
    /// Unique for every order.
    #[serde(rename = "i")]
    pub id: String,
    #[serde(rename = "g")]
    pub generation: Generation,
    /// Seconds since 1970.
    #[serde(rename = "e")]
    pub expires_at: i64,
    #[serde(skip)]
    pub payload: Vec<u8>,
}

/// Why an order is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignedCommandError {
    #[error("it is not signed")]
    Unsigned,
    #[error("its signer may not give orders here")]
    Stranger,
    #[error("its signature is invalid")]
    Signature,
    #[error("the certificate of its signer has expired")]
    Certificate,
    #[error("it has expired")]
    Expired,
}

impl SignedCommand {
    /// How long after its expiry an order is still accepted, to allow for clock differences.
    pub fn skew_seconds() -> i64 {
        SKEW.as_secs()
    }

    pub fn sign(&self, operator: &Identity) -> Result<Vec<u8>, PkiError> {
        // Strings and numbers can always be converted to JSON.
        let mut body = serde_json::to_vec(self).map_err(|_| PkiError::OrderKey)?;
        body.push(0);
        body.extend_from_slice(&self.payload);
        sign(CONTEXT, &body, operator)
    }

    /// Verifies an order, and returns it with the operator who signed it. The caller must check that it is new, and for this node.
    pub fn open(
        signed: &[u8],
        ca_pem: &str,
        cluster: &ClusterName,
        now: Timestamp,
    ) -> Result<(Self, String), SignedCommandError> {
        let Verified { certificate_der, operator, body } = verify(CONTEXT, signed, ca_pem, cluster)?;
        let valid =
            certificate_validity(certificate_der).is_some_and(|(from, until)| from <= now + SKEW && now <= until);
        if !valid {
            return Err(SignedCommandError::Certificate);
        }
        let end = body.iter().position(|byte| *byte == 0).ok_or(SignedCommandError::Unsigned)?;
        let order: Self = serde_json::from_slice(&body[..end]).map_err(|_| SignedCommandError::Unsigned)?;
        if order.cluster != *cluster {
            return Err(SignedCommandError::Stranger);
        }
        if order.expires_at.saturating_add(SKEW.as_secs()) < now.as_second() {
            return Err(SignedCommandError::Expired);
        }
        Ok((Self { payload: body[end + 1..].to_vec(), ..order }, operator))
    }
}

/// Signs the catalog of a cluster's services. Returns it in base64, in the format of orders.
pub fn sign_catalog(catalog: &[u8], operator: &Identity) -> Result<String, PkiError> {
    Ok(STANDARD.encode(sign(CATALOG_CONTEXT, catalog, operator)?))
}

/// Verifies a catalog and returns its content. It does not expire: services must not depend on an operator's presence.
pub fn open_catalog(signed: &str, ca_pem: &str, cluster: &ClusterName) -> Result<Vec<u8>, SignedCommandError> {
    let signed = STANDARD.decode(signed).map_err(|_| SignedCommandError::Unsigned)?;
    Ok(verify(CATALOG_CONTEXT, &signed, ca_pem, cluster)?.body.to_vec())
}

fn sign(context: &[u8], body: &[u8], operator: &Identity) -> Result<Vec<u8>, PkiError> {
    let certificate = one_certificate(&operator.certificate_pem).ok_or(PkiError::OrderKey)?;
    let key = PrivateKeyDer::from_pem_slice(operator.key_pem.expose().as_bytes()).map_err(|_| PkiError::OrderKey)?;
    let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, key.secret_der());
    let pair = pair.map_err(|_| PkiError::OrderKey)?;
    let signature = pair.sign(&SystemRandom::new(), &[context, body].concat()).map_err(|_| PkiError::Random)?;
    let length = u16::try_from(certificate.len()).map_err(|_| PkiError::OrderKey)?;
    let mut signed = vec![VERSION];
    signed.extend_from_slice(&length.to_be_bytes());
    signed.extend_from_slice(&certificate);
    signed.push(u8::try_from(signature.as_ref().len()).map_err(|_| PkiError::OrderKey)?);
    signed.extend_from_slice(signature.as_ref());
    signed.extend_from_slice(body);
    Ok(signed)
}

/// A body that an operator of the cluster has signed. The validity period of the certificate has not been checked.
struct Verified<'a> {
    certificate_der: &'a [u8],
    operator: String,
    body: &'a [u8],
}

fn verify<'a>(
    context: &[u8],
    signed: &'a [u8],
    ca_pem: &str,
    cluster: &ClusterName,
) -> Result<Verified<'a>, SignedCommandError> {
    let (certificate_der, signature, body) = parts(signed).ok_or(SignedCommandError::Unsigned)?;
    let (_, certificate) = X509Certificate::from_der(certificate_der).map_err(|_| SignedCommandError::Unsigned)?;
    let by_ca = is_trusted(certificate_der, ca_pem);
    let operator = match identity_of(&certificate) {
        Some(Peer::Operator { cluster: of, name }) if by_ca && !certificate.is_ca() && of == *cluster => name,
        _ => return Err(SignedCommandError::Stranger),
    };
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &certificate.public_key().subject_public_key.data);
    key.verify(&[context, body].concat(), signature).map_err(|_| SignedCommandError::Signature)?;
    Ok(Verified { certificate_der, operator, body })
}

/// Certificate, signature and body.
fn parts(signed: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let rest = signed.strip_prefix(&[VERSION])?;
    let (length, rest) = rest.split_first_chunk::<2>()?;
    let (certificate, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
    let (length, rest) = rest.split_first()?;
    let (signature, body) = rest.split_at_checked(usize::from(*length))?;
    Some((certificate, signature, body))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Authority;

    #[test]
    fn a_catalog_counts_only_with_the_signature_of_an_operator_of_the_cluster() {
        let cluster = ClusterName::new("demo").unwrap();
        let [own, other] =
            [(); 2].map(|()| Authority::open_or_create(&muster_store::Documents::in_memory(), &cluster).unwrap());
        let open = |signed: &str| open_catalog(signed, own.ca_pem(), &cluster);
        let signed = sign_catalog(b"{}", &own.operator().unwrap()).unwrap();
        assert_eq!(open(&signed).unwrap(), b"{}");
        let changed = [STANDARD.decode(&signed).unwrap(), b" ".to_vec()].concat();
        assert_eq!(open(&STANDARD.encode(changed)), Err(SignedCommandError::Signature));
        assert_eq!(open(&sign_catalog(b"{}", &other.operator().unwrap()).unwrap()), Err(SignedCommandError::Stranger));
        let order = sign(CONTEXT, b"{}", &own.operator().unwrap()).unwrap();
        assert_eq!(open(&STANDARD.encode(order)), Err(SignedCommandError::Signature));
    }
}
