//! Creates keys, and defines how long certificates are valid and which names they have.

use std::collections::BTreeSet;
use std::net::IpAddr;

use jiff::{SignedDuration, Timestamp};
use muster_api::certificates::KeyType;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, RsaKeySize};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::PkiError;

/// Allows for machines whose clock is slightly behind after boot.
const BACKDATED: SignedDuration = SignedDuration::from_hours(1);

pub(crate) const CA_DAYS: i64 = 3650;
/// How long certificates of operators and of the controller are valid.
pub const OPERATOR_DAYS: i64 = 365;
pub(crate) const NODE_DAYS: i64 = 30;

/// The validity period of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

impl Validity {
    /// From one hour ago, for clocks that are behind, until this many days from now.
    pub fn days(now: Timestamp, days: i64) -> Self {
        Self::lasting(now, SignedDuration::from_hours(24 * days))
    }

    pub(crate) fn lasting(now: Timestamp, length: SignedDuration) -> Self {
        Self {
            not_before: now.saturating_sub(BACKDATED).unwrap_or(now),
            not_after: now.saturating_add(length).unwrap_or(now),
        }
    }

    /// Limits the validity to that of the CA.
    pub(crate) fn until(self, limit: Timestamp) -> Self {
        Self { not_after: self.not_after.min(limit), ..self }
    }
}

/// Creates an ECDSA key on P-256. The library's default changes between releases, and signed orders require this type.
pub(crate) fn new_key() -> Result<KeyPair, PkiError> {
    key_of_type(KeyType::P256)
}

pub(crate) fn key_of_type(key: KeyType) -> Result<KeyPair, PkiError> {
    let generated = match key {
        KeyType::P256 => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256),
        KeyType::Rsa => KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048),
        KeyType::Rsa4096 => KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_4096),
    };
    generated.map_err(|source| PkiError::Generate { source })
}

/// The names and addresses for which a certificate is valid.
pub(crate) fn names(certificate: &X509Certificate<'_>) -> BTreeSet<String> {
    let Ok(Some(found)) = certificate.subject_alternative_name() else { return BTreeSet::new() };
    found.value.general_names.iter().filter_map(host_name).collect()
}

pub(crate) fn host_name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes).ok().map(|bytes| IpAddr::from(bytes).to_string()),
            _ => <[u8; 16]>::try_from(*bytes).ok().map(|bytes| IpAddr::from(bytes).to_string()),
        },
        _ => None,
    }
}

/// A serial number as OpenSSL shows it.
pub(crate) fn serial_text(serial: &[u8]) -> String {
    let zeros = serial.iter().take(serial.len().saturating_sub(1)).take_while(|byte| **byte == 0).count();
    hex::encode_upper(&serial[zeros..])
}

/// The serial number of a certificate.
pub fn certificate_serial(certificate_der: &[u8]) -> Option<String> {
    x509_parser::parse_x509_certificate(certificate_der).ok().map(|(_, found)| serial_text(found.raw_serial()))
}
