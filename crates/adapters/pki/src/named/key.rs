//! One key of a named CA, with its certificate and its revocations. A CA gets another key with each rotation.

use std::collections::BTreeMap;

use aws_lc_rs::signature::Ed25519KeyPair;
use aws_lc_rs::{digest, rand};
use jiff::{SignedDuration, Timestamp};
use muster_api::certificates::KeyType;
use muster_types::Redacted;
use rcgen::{KeyPair, PublicKeyData as _};
use serde::{Deserialize, Serialize};
use x509_parser::certificate::X509Certificate;
use x509_parser::public_key::PublicKey;

use super::signature::is_signed_with;
use super::{CaError, Reason, Revocation};
use crate::issuer::{Issuer, Profile, Revoked, Template};
use crate::subject::Subject;
use crate::{PkiError, Validity, certificate, certificate_validity, der};

/// How long a revoked certificate stays on the list after its end, for clocks that are behind.
const LISTED_AFTER_END: SignedDuration = SignedDuration::from_hours(30 * 24);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CaKey {
    pub id: String,
    /// PEM.
    pub certificate: String,
    /// The certificates of the CAs above it, PEM.
    pub(super) chain: Vec<String>,
    /// Their revocation lists, PEM.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) lists_above: Vec<String>,
    key: Redacted<String>,
    /// The seed of its Ed25519 key for OpenSSH, whose certificates have nothing in common with X.509.
    ssh_seed: Redacted<[u8; 32]>,
    pub signs_from: Timestamp,
    pub not_after: Timestamp,
    /// It is no longer trusted.
    pub is_retired: bool,
    pub(super) is_imported: bool,
    /// By serial number.
    pub(super) revoked: BTreeMap<String, Revocation>,
    /// Names whose certificates for SSH are all revoked, because a restored CA may not know them. False once that is lifted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) revoked_names: BTreeMap<String, bool>,
    /// PEM. It is stored, so that it changes only with its entries.
    pub(super) list: String,
    pub(super) list_number: u128,
}

impl CaKey {
    pub(super) fn generate(subject: Subject, key: KeyType, validity: Validity) -> Result<Self, CaError> {
        let pair = certificate::key_of_type(key)?;
        let certificate = Template::new(Profile::Authority, subject, validity)?.self_signed(&pair)?;
        let mut key = Self::new(certificate, &pair)?;
        key.sign_list(Timestamp::now())?;
        Ok(key)
    }

    /// It has no revocation list yet.
    pub(super) fn new(certificate: String, pair: &KeyPair) -> Result<Self, CaError> {
        let validity = der::from_pem(&certificate, "CERTIFICATE").first().and_then(|der| certificate_validity(der));
        let (signs_from, not_after) = validity.ok_or(CaError::Damaged { detail: "its certificate is invalid" })?;
        let mut ssh_seed = [0; 32];
        rand::fill(&mut ssh_seed).map_err(|_| PkiError::Random)?;
        Ok(Self {
            id: hex::encode(&digest::digest(&digest::SHA256, pair.der_bytes()).as_ref()[..8]),
            certificate,
            chain: Vec::new(),
            lists_above: Vec::new(),
            key: Redacted::new(pair.serialize_pem()),
            ssh_seed: Redacted::new(ssh_seed),
            signs_from,
            not_after,
            is_retired: false,
            is_imported: false,
            revoked: BTreeMap::new(),
            revoked_names: BTreeMap::new(),
            list: String::new(),
            list_number: 0,
        })
    }

    /// `/O=lab/CN=lab CA`.
    pub fn subject_line(&self) -> Result<String, CaError> {
        Ok(self.subject()?.one_line())
    }

    /// The name of its files in a folder of OpenSSL.
    pub fn subject_hash(&self) -> Result<String, CaError> {
        self.subject().map(|subject| subject.hashes()).map(|[current, _]| current)
    }

    /// SHA-256 of its certificate.
    pub fn fingerprint(&self) -> String {
        let der = der::from_pem(&self.certificate, "CERTIFICATE").concat();
        hex::encode_upper(digest::digest(&digest::SHA256, &der))
    }

    /// The nearest type that new keys can have.
    pub fn key_type(&self) -> Result<KeyType, CaError> {
        self.parsed(|certificate| match certificate.public_key().parsed() {
            Ok(PublicKey::RSA(key)) if key.key_size() > 2048 => KeyType::Rsa4096,
            Ok(PublicKey::RSA(_)) => KeyType::Rsa,
            _ => KeyType::P256,
        })
    }

    pub(super) fn subject(&self) -> Result<Subject, CaError> {
        self.parsed(|certificate| Subject(certificate.subject().as_raw().to_vec()))
    }

    pub(super) fn parsed<R>(&self, read: impl FnOnce(&X509Certificate<'_>) -> R) -> Result<R, CaError> {
        parsed(&self.certificate, read).ok_or(CaError::Damaged { detail: "its certificate is invalid" })
    }

    /// Its certificate and those above it.
    pub(super) fn certificates(&self) -> impl Iterator<Item = &str> {
        [&self.certificate].into_iter().chain(&self.chain).map(String::as_str)
    }

    /// What a server sends after its own certificate: nothing, unless the CA is below another one.
    pub(super) fn intermediates(&self) -> String {
        self.certificates().filter(|pem| !super::chain::is_root(pem)).collect()
    }

    pub(super) fn issuer(&self) -> Result<Issuer, CaError> {
        let key =
            KeyPair::from_pem(self.key.expose()).map_err(|_| CaError::Damaged { detail: "its key is invalid" })?;
        self.parsed(|certificate| Issuer::new(certificate, key))
    }

    pub(super) fn ssh_key(&self) -> Result<Ed25519KeyPair, CaError> {
        let pair = Ed25519KeyPair::from_seed_unchecked(self.ssh_seed.expose());
        pair.map_err(|_| CaError::Damaged { detail: "its key for SSH is invalid" })
    }

    /// Adds the entries of a revocation list in DER. Returns false if this key has not signed it.
    pub(super) fn add_revocations(&mut self, list: &[u8]) -> bool {
        let is_own = self.parsed(|ca| is_signed_with(list, ca.public_key())).unwrap_or(false);
        let Some((_, list)) = x509_parser::parse_x509_crl(list).ok().filter(|_| is_own) else { return false };
        let number = list.crl_number().and_then(|number| number.to_string().parse().ok());
        self.list_number = self.list_number.max(number.unwrap_or(0));
        for entry in list.iter_revoked_certificates() {
            let at = Timestamp::from_second(entry.revocation_date.timestamp()).unwrap_or_default();
            let revocation = Revocation { at, reason: Reason::Unspecified, not_after: None, is_ssh: false };
            self.revoked.entry(certificate::serial_text(entry.raw_serial())).or_insert(revocation);
        }
        true
    }

    pub(super) fn has_revoked_name(&self, name: &str) -> bool {
        self.revoked_names.get(name) == Some(&true)
    }

    /// The list lasts as long as the CA, because servers refuse every client once it has expired.
    pub(super) fn sign_list(&mut self, now: Timestamp) -> Result<(), CaError> {
        // The time keeps the number growing after an older backup was restored.
        self.list_number = self.list_number.saturating_add(1).max(u128::try_from(now.as_second()).unwrap_or(0));
        let listed = self.revoked.iter().filter(|(_, revocation)| {
            !revocation.is_ssh && revocation.not_after.is_none_or(|end| now.duration_since(end) < LISTED_AFTER_END)
        });
        let entries = listed.filter_map(|(serial, revocation)| {
            Some(Revoked { serial: hex::decode(serial).ok()?, at: revocation.at, reason: revocation.reason.code() })
        });
        let today = Validity::days(now, 1);
        let validity = Validity { not_after: self.not_after.max(today.not_after), ..today };
        self.list = self.issuer()?.revocation_list(self.list_number, validity, entries)?;
        Ok(())
    }
}

pub(super) fn parsed<R>(pem: &str, read: impl FnOnce(&X509Certificate<'_>) -> R) -> Option<R> {
    let der = der::from_pem(pem, "CERTIFICATE").into_iter().next()?;
    x509_parser::parse_x509_certificate(&der).ok().map(|(_, certificate)| read(&certificate))
}
