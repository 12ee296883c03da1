//! Builds the certificates of CAs, operators, nodes and servers.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use aws_lc_rs::rand;
use jiff::{SignedDuration, Timestamp};
use muster_types::ClusterName;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, SanType, SerialNumber,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::PkiError;
use crate::peer::Peer;

/// Allows for machines whose clock is slightly behind after boot.
const BACKDATED: SignedDuration = SignedDuration::from_hours(1);
const SERIAL_BYTES: usize = 16;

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
        let length = SignedDuration::from_hours(24 * days);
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
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|source| PkiError::Generate { source })
}

/// The certificate of a cluster's CA. It has no name constraints: identities are URIs with a scheme of our own, whose
/// constraints verifiers either ignore or reject completely.
pub(crate) fn ca(cluster: &ClusterName, validity: Validity) -> Result<CertificateParams, PkiError> {
    let mut params = base("muster CA", cluster, validity)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

pub(crate) fn leaf(peer: &Peer, validity: Validity) -> Result<CertificateParams, PkiError> {
    let (common_name, cluster) = match peer {
        Peer::Operator { cluster, name } => (name.as_str(), cluster),
        Peer::Node { cluster, name } => (name.as_str(), cluster),
    };
    let sign_error = |source| PkiError::Sign { subject: common_name.to_owned(), source };
    let mut params = base(common_name, cluster, validity)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.subject_alt_names = vec![SanType::URI(peer.uri().try_into().map_err(sign_error)?)];
    if let Peer::Node { name, .. } = peer {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        params.subject_alt_names.push(SanType::DnsName(name.as_str().try_into().map_err(sign_error)?));
    }
    Ok(params)
}

/// A certificate for browsers and other programs, with the names and addresses that they connect to.
pub(crate) fn server(
    cluster: &ClusterName,
    names: &BTreeSet<String>,
    validity: Validity,
) -> Result<CertificateParams, PkiError> {
    let mut params = base("muster server", cluster, validity)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    for name in names {
        let sign_error = |source| PkiError::Sign { subject: name.clone(), source };
        params.subject_alt_names.push(match name.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(name.as_str().try_into().map_err(sign_error)?),
        });
    }
    Ok(params)
}

/// The names and addresses for which a certificate is valid.
pub(crate) fn names(certificate: &X509Certificate<'_>) -> BTreeSet<String> {
    let Ok(Some(found)) = certificate.subject_alternative_name() else { return BTreeSet::new() };
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes).ok().map(|bytes| IpAddr::from(bytes).to_string()),
            _ => <[u8; 16]>::try_from(*bytes).ok().map(|bytes| IpAddr::from(bytes).to_string()),
        },
        _ => None,
    };
    found.value.general_names.iter().filter_map(text).collect()
}

/// The certificate of a node before it is enrolled: a key without an identity.
pub(crate) fn self_signed(common_name: &str, cluster: &ClusterName) -> Result<CertificateParams, PkiError> {
    // Its validity is not checked: trust comes from the proof over the certificate, and the node's clock may be wrong.
    let validity = Validity::days(Timestamp::now(), CA_DAYS);
    let mut params = base(common_name, cluster, validity)?;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    Ok(params)
}

fn base(common_name: &str, cluster: &ClusterName, validity: Validity) -> Result<CertificateParams, PkiError> {
    let mut serial = [0; SERIAL_BYTES];
    rand::fill(&mut serial).map_err(|_| PkiError::Random)?;
    // A serial number must be positive and have no leading zero byte.
    serial[0] = (serial[0] & 0x7f) | 0x40;
    let mut params = CertificateParams::default();
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, cluster.as_str());
    params.distinguished_name.push(DnType::CommonName, common_name);
    // The library does not export the type of these times, but adding to a date produces it.
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + since_epoch(validity.not_before);
    params.not_after = epoch + since_epoch(validity.not_after);
    Ok(params)
}

/// Times before 1970 are not needed in certificates.
fn since_epoch(time: Timestamp) -> Duration {
    Duration::from_secs(u64::try_from(time.as_second()).unwrap_or(0))
}
