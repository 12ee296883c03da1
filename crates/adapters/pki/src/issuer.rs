//! Signs all X.509 certificates and revocation lists: of agents, of recipes, and of named CAs. A profile says what a certificate
//! may be used for.

use std::net::IpAddr;
use std::time::Duration;

use aws_lc_rs::rand;
use jiff::Timestamp;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, EmailProtection, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_RSA_SHA256, PublicKeyData, RevocationReason, RevokedCertParams, SanType, SerialNumber, SignatureAlgorithm,
    SigningKey,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;

use crate::der::{self, BIT_STRING, SEQUENCE, Value};
use crate::peer::Peer;
use crate::subject::Subject;
use crate::{PkiError, Validity};

const SERIAL_BYTES: usize = 16;
/// Positions in the signed part of a certificate, and of a revocation list (RFC 5280, sections 4.1 and 5.1).
const ISSUER: usize = 3;
const SUBJECT: usize = 5;
const LIST_ISSUER: usize = 2;

#[derive(Clone, Copy)]
pub(crate) enum Profile<'p> {
    /// A CA without subordinates. It has no name constraints: identities in a cluster are URIs with a scheme of our own, whose
    /// constraints verifiers either ignore or reject completely.
    Authority,
    /// An operator or a node. Only this profile has the URI that agents look for.
    Peer(&'p Peer),
    /// A node before it is enrolled: a key without an identity.
    Unenrolled,
    /// A server that is never a client.
    Server(&'p [String]),
    /// A server and client with these names and addresses.
    Host(&'p [String]),
    /// A person with these e-mail addresses.
    User(&'p [String]),
}

pub(crate) struct Template<'t> {
    pub(crate) profile: Profile<'t>,
    pub(crate) subject: Subject,
    pub(crate) validity: Validity,
    /// `None`: derived from the key, so that signing with Ed25519 gives the same certificate each time.
    pub(crate) serial: Option<Vec<u8>>,
}

/// An entry of a revocation list.
pub(crate) struct Revoked {
    pub(crate) serial: Vec<u8>,
    pub(crate) at: Timestamp,
    pub(crate) reason: RevocationReason,
}

/// The key of a CA, with what its certificate says about it.
pub(crate) struct Issuer {
    key: KeyPair,
    subject: Subject,
    key_id: KeyIdMethod,
}

impl<'t> Template<'t> {
    /// With a random serial number.
    pub(crate) fn new(profile: Profile<'t>, subject: Subject, validity: Validity) -> Result<Self, PkiError> {
        Ok(Self { profile, subject, validity, serial: Some(new_serial::<SERIAL_BYTES>()?.to_vec()) })
    }

    /// PEM.
    pub(crate) fn self_signed(&self, key: &KeyPair) -> Result<String, PkiError> {
        self.signed(key, key, &self.subject, &KeyIdMethod::Sha256)
    }

    fn signed(
        &self,
        holder: &impl PublicKeyData,
        key: &KeyPair,
        issuer: &Subject,
        key_id: &KeyIdMethod,
    ) -> Result<String, PkiError> {
        let sign = || {
            let draft = self.params(holder.algorithm())?.signed_by(holder, &drafting(key, key_id))?;
            complete(draft.der(), &[(ISSUER, issuer), (SUBJECT, &self.subject)], key)
        };
        let signed = sign().map_err(|source| PkiError::Sign { subject: self.subject.one_line(), source })?;
        Ok(der::to_pem("CERTIFICATE", &signed))
    }

    fn params(&self, algorithm: &SignatureAlgorithm) -> Result<CertificateParams, rcgen::Error> {
        let mut params = CertificateParams::default();
        params.serial_number = self.serial.as_deref().map(SerialNumber::from_slice);
        // The library does not export the type of these times, but adding to a date produces it.
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        params.not_before = epoch + since_epoch(self.validity.not_before);
        params.not_after = epoch + since_epoch(self.validity.not_after);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension =
            !matches!(self.profile, Profile::Authority | Profile::Unenrolled);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.key_usages.extend((*algorithm == PKCS_RSA_SHA256).then_some(KeyUsagePurpose::KeyEncipherment));
        let host = |name: &str| match name.parse::<IpAddr>() {
            Ok(address) => Ok(SanType::IpAddress(address)),
            Err(_) => name.try_into().map(SanType::DnsName),
        };
        let hosts = |names: &[String]| names.iter().map(|name| host(name)).collect::<Result<Vec<_>, _>>();
        (params.extended_key_usages, params.subject_alt_names) = match self.profile {
            Profile::Authority => {
                params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
                params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
                (Vec::new(), Vec::new())
            }
            Profile::Peer(peer @ Peer::Operator { .. }) => {
                (vec![ClientAuth], vec![SanType::URI(peer.uri().try_into()?)])
            }
            Profile::Peer(peer @ Peer::Node { name, .. }) => {
                let names = vec![SanType::URI(peer.uri().try_into()?), SanType::DnsName(name.as_str().try_into()?)];
                (vec![ClientAuth, ServerAuth], names)
            }
            Profile::Unenrolled => {
                params.is_ca = IsCa::NoCa;
                (vec![ServerAuth], Vec::new())
            }
            Profile::Server(names) => (vec![ServerAuth], hosts(names)?),
            Profile::Host(names) => (vec![ServerAuth, ClientAuth], hosts(names)?),
            Profile::User([]) => (vec![ClientAuth], Vec::new()),
            Profile::User(emails) => {
                let names = emails.iter().map(|email| email.as_str().try_into().map(SanType::Rfc822Name));
                (vec![ClientAuth, EmailProtection], names.collect::<Result<_, _>>()?)
            }
        };
        Ok(params)
    }
}

impl Issuer {
    pub(crate) fn new(certificate: &X509Certificate<'_>, key: KeyPair) -> Self {
        let stated = certificate.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(KeyIdMethod::PreSpecified(id.0.to_vec())),
            _ => None,
        });
        let subject = Subject(certificate.subject().as_raw().to_vec());
        Self { key, subject, key_id: stated.unwrap_or(KeyIdMethod::Sha256) }
    }

    /// Another certificate of this CA for itself, PEM.
    pub(crate) fn renewed(&self, validity: Validity) -> Result<String, PkiError> {
        Template::new(Profile::Authority, self.subject.clone(), validity)?.self_signed(&self.key)
    }

    pub(crate) fn subject(&self) -> &Subject {
        &self.subject
    }

    /// PEM.
    pub(crate) fn sign(&self, template: &Template<'_>, holder: &impl PublicKeyData) -> Result<String, PkiError> {
        template.signed(holder, &self.key, &self.subject, &self.key_id)
    }

    /// PEM.
    pub(crate) fn revocation_list(
        &self,
        number: u128,
        validity: Validity,
        revoked: impl Iterator<Item = Revoked>,
    ) -> Result<String, PkiError> {
        let time = |time| rcgen::date_time_ymd(1970, 1, 1) + since_epoch(time);
        let entry = |revoked: Revoked| RevokedCertParams {
            serial_number: SerialNumber::from_slice(&revoked.serial),
            revocation_time: time(revoked.at),
            reason_code: Some(revoked.reason),
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: time(validity.not_before),
            next_update: time(validity.not_after),
            crl_number: SerialNumber::from_slice(&number.to_be_bytes()),
            issuing_distribution_point: None,
            revoked_certs: revoked.map(entry).collect(),
            key_identifier_method: self.key_id.clone(),
        };
        let draft = params.signed_by(&drafting(&self.key, &self.key_id));
        let signed = draft.and_then(|draft| complete(draft.der(), &[(LIST_ISSUER, &self.subject)], &self.key));
        let signed = signed.map_err(|source| PkiError::Sign { subject: "the revocation list".to_owned(), source })?;
        Ok(der::to_pem("X509 CRL", &signed))
    }
}

/// A positive number without a leading zero byte.
pub(crate) fn new_serial<const BYTES: usize>() -> Result<[u8; BYTES], PkiError> {
    let mut serial = [0; BYTES];
    rand::fill(&mut serial).map_err(|_| PkiError::Random)?;
    serial[0] = (serial[0] & 0x7f) | 0x40;
    Ok(serial)
}

/// Lets the library encode a draft without a signature. It cannot write names that repeat an attribute, such as
/// `DC=org, DC=example`, so `complete` adds the names and signs.
struct Unsigned<'k>(&'k KeyPair);

impl PublicKeyData for Unsigned<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.0.algorithm()
    }
}

impl SigningKey for Unsigned<'_> {
    fn sign(&self, _message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(vec![0])
    }
}

fn drafting<'k>(key: &'k KeyPair, key_id: &KeyIdMethod) -> rcgen::Issuer<'k, Unsigned<'k>> {
    let mut params = CertificateParams::default();
    params.key_identifier_method = key_id.clone();
    rcgen::Issuer::new(params, Unsigned(key))
}

fn complete(draft: &[u8], names: &[(usize, &Subject)], key: &KeyPair) -> Result<Vec<u8>, rcgen::Error> {
    let parts: Vec<Value<'_>> = Value::read(draft).into_iter().flat_map(Value::items).collect();
    let [content, algorithm, _] = parts[..] else { return Err(rcgen::Error::CouldNotParseCertificate) };
    let mut fields: Vec<&[u8]> = content.items().map(|field| field.raw).collect();
    for (position, name) in names {
        fields[*position] = &name.0;
    }
    let content = der::encode(SEQUENCE, &fields.concat());
    let signature = der::encode(BIT_STRING, &[&[0], &key.sign(&content)?[..]].concat());
    Ok(der::encode(SEQUENCE, &[&content, algorithm.raw, &signature].concat()))
}

/// Times before 1970 are not needed in certificates.
fn since_epoch(time: Timestamp) -> Duration {
    Duration::from_secs(u64::try_from(time.as_second()).unwrap_or(0))
}
