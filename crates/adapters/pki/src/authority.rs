//! A cluster's certificate authority (CA), stored in its owner's state.

pub(crate) mod rotation;

use std::collections::BTreeSet;

use aws_lc_rs::hmac;
use jiff::{SignedDuration, Timestamp};
use muster_store::{Documents, Write};
use muster_types::{ClusterName, NodeName, Redacted};
use rcgen::{KeyPair, PublicKeyData as _, SubjectPublicKeyInfo};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, CertificateSigningRequestDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::oid_registry::{OID_EC_P256, OID_KEY_TYPE_EC_PUBLIC_KEY};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::AlgorithmIdentifier;

use crate::certificate::{self, CA_DAYS, NODE_DAYS, OPERATOR_DAYS};
use crate::issuer::{Issuer, Profile, Template};
use crate::node::one_certificate;
use crate::peer::{Peer, identity_of, is_operator_name};
use crate::subject::Subject;
use crate::{PkiError, Validity, certificate_validity, issued_nodes, keyring};

const CA_KEY: &str = "ca.key";
const CA_CERTIFICATE: &str = "ca.crt";
/// A later certificate for the same key and name. The first one stays: machines and clients know the CA by its hash, and
/// agents do not check its validity.
const CA_RENEWAL: &str = "ca.renewed.crt";
const CA_RENEWED_BEFORE: SignedDuration = SignedDuration::from_hours(24 * 2 * 365);
/// A stored certificate is renewed when it is valid for less than this.
const RENEWED_BEFORE: SignedDuration = SignedDuration::from_hours(24 * 30);
/// Largest certificate request; one with a P-256 key takes a few hundred bytes.
const REQUEST_BYTES_MAX: usize = 16 * 1024;

/// Signs the certificates of operators and nodes.
pub struct Authority {
    documents: Documents,
    cluster: ClusterName,
    ca_pem: String,
    ca_der: CertificateDer<'static>,
    renewed_pem: String,
    rotation: rotation::Stored,
    trusted_pem: String,
    not_after: Timestamp,
    issuer: Issuer,
    digest_key: hmac::Key,
}

/// A certificate and its key, PEM.
#[derive(Debug, Clone)]
pub struct Identity {
    pub certificate_pem: String,
    pub key_pem: Redacted<String>,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority")
            .field("cluster", &self.cluster)
            .field("documents", &self.documents)
            .finish_non_exhaustive()
    }
}

impl Authority {
    /// Whether these documents contain a CA.
    pub fn exists(documents: &Documents) -> Result<bool, PkiError> {
        Ok(documents.contains(CA_KEY)? || documents.contains(CA_CERTIFICATE)?)
    }

    /// Opens a stored CA; `None` if there is none.
    pub fn open(documents: &Documents, cluster: &ClusterName) -> Result<Option<Self>, PkiError> {
        Self::exists(documents)?.then(|| Self::open_or_create(documents, cluster)).transpose()
    }

    /// Opens a stored CA, or creates it. Concurrent callers get the same one.
    ///
    /// A lost certificate is replaced: those who trust the old one, with the same name and key, also trust what is signed under
    /// the new one.
    pub fn open_or_create(documents: &Documents, cluster: &ClusterName) -> Result<Self, PkiError> {
        let (ca_pem, pair) = documents.update(CA_CERTIFICATE, |found| {
            let pair = match (documents.text(CA_KEY)?, &found) {
                (Some(pem), _) => KeyPair::from_pem(&pem).map_err(|error| PkiError::KeyFile {
                    path: documents.full_name(CA_KEY),
                    detail: error.to_string(),
                })?,
                (None, None) => certificate::new_key()?,
                (None, Some(_)) => return Err(PkiError::KeyMissing { path: documents.full_name(CA_CERTIFICATE) }),
            };
            if let Some(found) = found {
                return Ok((Vec::new(), (String::from_utf8_lossy(&found.content).into_owned(), pair)));
            }
            let pem = self_signed(cluster, "muster CA", &pair)?;
            Ok((vec![Write::put(CA_KEY, pair.serialize_pem()), Write::put(CA_CERTIFICATE, pem.clone())], (pem, pair)))
        })?;
        let mut authority = match Self::assemble(documents, cluster, ca_pem.clone(), pair) {
            // A rotation has come between the two reads.
            Err(_) if documents.text(CA_CERTIFICATE)?.is_some_and(|now| now != ca_pem) => {
                return Self::open_or_create(documents, cluster);
            }
            result => result?,
        };
        authority.renew_if_due(Timestamp::now())?;
        Ok(authority)
    }

    /// Gives the CA a later certificate for the same key if it is about to end, or has ended.
    pub fn renew_if_due(&mut self, now: Timestamp) -> Result<(), PkiError> {
        let is_due = |end: Timestamp| end.duration_since(now) < CA_RENEWED_BEFORE;
        if !is_due(self.not_after) {
            return Ok(());
        }
        let own = |pem: String| {
            let der = one_certificate(&pem).filter(|der| crate::is_trusted(der, &self.ca_pem))?;
            Some((certificate_validity(&der)?.1, pem))
        };
        if let Some(stored) = self.documents.text(CA_RENEWAL)?.and_then(own).filter(|(end, _)| !is_due(*end)) {
            (self.not_after, self.renewed_pem) = stored;
            return Ok(());
        }

        // With the same beginning, it is also valid if this machine's clock is ahead.
        let not_before = certificate_validity(&self.ca_der).map_or(now, |(start, _)| start);
        let validity = Validity { not_before, ..Validity::days(now, CA_DAYS) };
        (self.not_after, self.renewed_pem) = (validity.not_after, self.issuer.renewed(validity)?);
        if self.is_current()? {
            self.documents.put(CA_RENEWAL, self.renewed_pem.clone())?;
        }
        Ok(())
    }

    /// False for a CA that a rotation has replaced.
    pub fn is_current(&self) -> Result<bool, PkiError> {
        Ok(self.documents.text(CA_CERTIFICATE)?.as_ref() == Some(&self.ca_pem))
    }

    fn assemble(documents: &Documents, cluster: &ClusterName, ca_pem: String, pair: KeyPair) -> Result<Self, PkiError> {
        let path = documents.full_name(CA_CERTIFICATE);
        let damaged = |detail: &str| PkiError::CertificateFile { path: path.clone(), detail: detail.to_owned() };
        let ca_der = one_certificate(&ca_pem).ok_or_else(|| damaged("not a single certificate in PEM format"))?;
        let (_, parsed) = X509Certificate::from_der(&ca_der).map_err(|_| damaged("it is invalid"))?;
        if !parsed.is_ca() {
            return Err(damaged("it is not a CA certificate"));
        }
        if parsed.public_key().raw != pair.subject_public_key_info() {
            return Err(PkiError::KeyMismatch { path: documents.full_name(CA_KEY) });
        }
        let organization = parsed.subject().iter_organization().next().and_then(|found| found.as_str().ok());
        let found = organization.unwrap_or_default();
        if found != cluster.as_str() {
            return Err(PkiError::OtherCluster { path, expected: cluster.clone(), found: found.to_owned() });
        }
        let (_, not_after) = certificate_validity(&ca_der).ok_or_else(|| damaged("its validity period is invalid"))?;
        let rotation = rotation::Stored::read(documents)?;
        let digest_key = hmac::Key::new(hmac::HMAC_SHA256, pair.serialized_der());
        let issuer = Issuer::new(&parsed, pair);
        Ok(Self {
            documents: documents.clone(),
            cluster: cluster.clone(),
            renewed_pem: ca_pem.clone(),
            trusted_pem: rotation.trusted_with(&ca_pem),
            rotation,
            ca_pem,
            ca_der,
            not_after,
            issuer,
            digest_key,
        })
    }

    /// A digest in hex against which only the cluster's owner can test a guess of the content.
    pub fn private_digest(&self, content: &[u8]) -> String {
        hex::encode(hmac::sign(&self.digest_key, content))
    }

    /// The certificates that nodes trust, PEM: two during a rotation.
    pub fn trusted_pem(&self) -> &str {
        &self.trusted_pem
    }

    /// The latest certificate of its key, for programs that check its validity.
    pub fn renewed_pem(&self) -> &str {
        &self.renewed_pem
    }

    pub fn not_after(&self) -> Timestamp {
        self.not_after
    }

    /// Those beside its keys.
    pub fn documents(&self) -> &Documents {
        &self.documents
    }

    /// The first certificate of its key, PEM.
    pub fn ca_pem(&self) -> &str {
        &self.ca_pem
    }

    /// The same certificate, DER.
    pub fn ca_der(&self) -> &[u8] {
        &self.ca_der
    }

    pub fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    /// The keys for the nodes' gossip, in base64; the first key encrypts, all decrypt.
    pub fn gossip_keys(&self) -> Result<Vec<Redacted<String>>, PkiError> {
        self.require_stored()?;
        keyring::open_or_create(&self.documents)
    }

    /// Replaces the keys that new nodes get.
    pub fn store_gossip_keys(&self, keys: &[Redacted<String>]) -> Result<(), PkiError> {
        keyring::store(&self.documents, keys)
    }

    /// Generates a new key.
    pub fn new_gossip_key() -> Result<Redacted<String>, PkiError> {
        keyring::generate()
    }

    /// The certificate of the user of this program. It is stored, and renewed if it is about to expire, does not
    /// belong to this CA, or has no key.
    pub fn operator(&self) -> Result<Identity, PkiError> {
        self.operator_at(&operator_name(), Timestamp::now())
    }

    /// `operator` with a given user name and time.
    pub fn operator_at(&self, name: &str, now: Timestamp) -> Result<Identity, PkiError> {
        let peer = Peer::Operator { cluster: self.cluster.clone(), name: name.to_owned() };
        // Orders are signed with this key, which requires P-256. Some builds of this program created keys on P-384.
        let is_ours = |found: &X509Certificate<'_>| {
            let is_operator =
                matches!(identity_of(found), Some(Peer::Operator { cluster, .. }) if cluster == self.cluster);
            is_operator && is_ecdsa_p256(&found.public_key().algorithm)
        };
        self.kept("operator", now, is_ours, |validity| self.template(Profile::Peer(&peer), name, validity))
    }

    /// The certificate of the owner's server for other programs, valid for these names and addresses. Stored like that of the
    /// operator, and renewed if a name is missing.
    pub fn server(&self, names: &BTreeSet<String>) -> Result<Identity, PkiError> {
        let is_good = |found: &X509Certificate<'_>| certificate::names(found).is_superset(names);
        let listed: Vec<String> = names.iter().cloned().collect();
        let make = |validity| self.template(Profile::Server(&listed), "muster server", validity);
        self.kept("server", Timestamp::now(), is_good, make)
    }

    /// Creates a certificate for another operator, whose key is not stored here.
    pub fn invite(&self, name: &str) -> Result<Identity, PkiError> {
        let pair = certificate::new_key()?;
        let peer = Peer::Operator { cluster: self.cluster.clone(), name: name.to_owned() };
        let template = self.template(Profile::Peer(&peer), name, Validity::days(Timestamp::now(), OPERATOR_DAYS))?;
        let certificate_pem = self.issuer.sign(&template, &pair)?;
        Ok(Identity { certificate_pem, key_pem: Redacted::new(pair.serialize_pem()) })
    }

    /// The stored certificate and key, unless they are about to expire, do not match, or `is_good` rejects them.
    fn kept<'t>(
        &self,
        stem: &str,
        now: Timestamp,
        is_good: impl Fn(&X509Certificate<'_>) -> bool,
        make: impl Fn(Validity) -> Result<Template<'t>, PkiError>,
    ) -> Result<Identity, PkiError> {
        let [key_name, certificate_name] = ["key", "crt"].map(|ending| format!("{stem}.{ending}"));
        self.documents.update(&key_name, |key| {
            let key = key.and_then(|key| String::from_utf8(key.content).ok());
            if let (Some(key), Some(certificate)) = (key, self.documents.text(&certificate_name)?)
                && self.is_still_valid(&key, &certificate, now, &is_good)
            {
                return Ok((Vec::new(), Identity { certificate_pem: certificate, key_pem: Redacted::new(key) }));
            }
            self.require_stored()?;
            let pair = certificate::new_key()?;
            let certificate = self.issuer.sign(&make(Validity::days(now, OPERATOR_DAYS))?, &pair)?;
            let key = pair.serialize_pem();
            let writes = vec![Write::put(&key_name, key.clone()), Write::put(&certificate_name, certificate.clone())];
            let writes = if self.is_current()? { writes } else { Vec::new() };
            Ok((writes, Identity { certificate_pem: certificate, key_pem: Redacted::new(key) }))
        })
    }

    /// No keys must be created for a cluster that was removed since it was opened.
    fn require_stored(&self) -> Result<(), PkiError> {
        let missing = || PkiError::KeyMissing { path: self.documents.full_name(CA_CERTIFICATE) };
        self.documents.contains(CA_KEY)?.then_some(()).ok_or_else(missing)
    }

    /// Signs the key in a node's request for 30 days. Everything else in the request is ignored.
    pub fn sign_node(&self, request_pem: &str, node: &NodeName) -> Result<String, PkiError> {
        self.sign_node_for(request_pem, node, Validity::days(Timestamp::now(), NODE_DAYS))
    }

    /// `sign_node` for the first certificate of a machine. Revokes those of earlier machines of this node.
    pub fn enrol_node(&self, request_pem: &str, node: &NodeName) -> Result<String, PkiError> {
        let key = Self::requested_key(request_pem, node)?;
        self.sign(node, Validity::days(Timestamp::now(), NODE_DAYS), &key, Some(&hex::encode(key.der_bytes())))
    }

    /// `sign_node` with a given validity, which is limited to that of the CA.
    pub fn sign_node_for(&self, request_pem: &str, node: &NodeName, validity: Validity) -> Result<String, PkiError> {
        self.sign(node, validity, &Self::requested_key(request_pem, node)?, None)
    }

    fn requested_key(request_pem: &str, node: &NodeName) -> Result<SubjectPublicKeyInfo, PkiError> {
        let refused = |detail: &str| PkiError::Request { node: node.clone(), detail: detail.to_owned() };
        if request_pem.len() > REQUEST_BYTES_MAX {
            return Err(refused("the request is too long"));
        }
        let der = CertificateSigningRequestDer::from_pem_slice(request_pem.as_bytes())
            .map_err(|_| refused("not a certificate request in PEM format"))?;
        let (_, request) = X509CertificationRequest::from_der(&der).map_err(|_| refused("it is invalid"))?;
        request.verify_signature().map_err(|_| refused("its signature does not match its key"))?;
        let key = SubjectPublicKeyInfo::from_der(request.certification_request_info.subject_pki.raw)
            .map_err(|_| refused("its key type is unknown"))?;
        if !is_ecdsa_p256(&request.certification_request_info.subject_pki.algorithm) {
            return Err(refused("its key is not an ECDSA key on P-256"));
        }
        Ok(key)
    }

    fn sign(
        &self,
        node: &NodeName,
        validity: Validity,
        key: &SubjectPublicKeyInfo,
        enrolled_key: Option<&str>,
    ) -> Result<String, PkiError> {
        let peer = Peer::Node { cluster: self.cluster.clone(), name: node.clone() };
        let template = self.template(Profile::Peer(&peer), node.as_str(), validity)?;
        let serial = certificate::serial_text(template.serial.as_deref().unwrap_or_default());
        self.require_stored()?;
        issued_nodes::record(&self.documents, node, &serial, enrolled_key)?;
        self.issuer.sign(&template, key)
    }

    fn template<'t>(&self, profile: Profile<'t>, name: &str, validity: Validity) -> Result<Template<'t>, PkiError> {
        Template::new(profile, Subject::organization(self.cluster.as_str()).named(name), validity.until(self.not_after))
    }

    fn is_still_valid(
        &self,
        key: &str,
        certificate: &str,
        now: Timestamp,
        is_good: impl Fn(&X509Certificate<'_>) -> bool,
    ) -> bool {
        let (Ok(pair), Some(der)) = (KeyPair::from_pem(key), one_certificate(certificate)) else { return false };
        let Ok((_, parsed)) = X509Certificate::from_der(&der) else { return false };
        let Ok((_, ca)) = X509Certificate::from_der(&self.ca_der) else { return false };
        // The CA itself may be about to expire; then a new certificate would not be valid for longer.
        let wanted_until = now.saturating_add(RENEWED_BEFORE).unwrap_or(now).min(self.not_after);
        let lasts = certificate_validity(&der).is_some_and(|(from, until)| from <= now && until >= wanted_until);
        is_good(&parsed)
            && !parsed.is_ca()
            && lasts
            && parsed.public_key().raw == pair.subject_public_key_info()
            && parsed.verify_signature(Some(ca.public_key())).is_ok()
    }
}

fn self_signed(cluster: &ClusterName, name: &str, pair: &KeyPair) -> Result<String, PkiError> {
    let subject = Subject::organization(cluster.as_str()).named(name);
    Template::new(Profile::Authority, subject, Validity::days(Timestamp::now(), CA_DAYS))?.self_signed(pair)
}

/// Compares the numbers from RFC 5480, since the representation in libraries changes between versions.
fn is_ecdsa_p256(algorithm: &AlgorithmIdentifier<'_>) -> bool {
    let curve = algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
    algorithm.algorithm == OID_KEY_TYPE_EC_PUBLIC_KEY && curve == Some(OID_EC_P256)
}

/// The login name, for logs on the nodes; it has no effect on permissions.
fn operator_name() -> String {
    let named = ["SUDO_USER", "USER", "LOGNAME"].into_iter().filter_map(|name| std::env::var(name).ok());
    named.into_iter().find(|name| is_operator_name(name)).unwrap_or_else(|| "operator".to_owned())
}
