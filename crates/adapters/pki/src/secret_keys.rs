//! Secrets that are keys: SSH keys, and certificate authorities from which templates derive certificates.
//!
//! All keys are Ed25519, whose signatures are deterministic: the same secret and names always give the same certificate, so
//! nothing has to be stored for each node, and a node's configuration does not change from one rendering to the next.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use rcgen::{KeyPair, PKCS_ED25519};
use rustls_pki_types::PrivatePkcs8KeyDer;

use crate::der::{self, block, pem_blocks};
use crate::issuer::{Issuer, Profile, Template};
use crate::predecessor::Predecessor;
use crate::subject::Subject;
use crate::{PkiError, Validity};

/// What precedes the seed in a PKCS #8 document (RFC 8410, section 7).
const PKCS8_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
/// The start of an unencrypted file with one key (PROTOCOL.key of OpenSSH): no cipher, no key derivation, no options.
const SSH_HEADER: &[u8] = b"openssh-key-v1\0\0\0\0\x04none\0\0\0\x04none\0\0\0\0\0\0\0\x01";
const SSH_LABEL: &str = "OPENSSH PRIVATE KEY";
pub(crate) const SSH_TYPE: &[u8] = b"ssh-ed25519";
/// From 2020 to 2120.
const VALIDITY: Validity =
    Validity { not_before: Timestamp::constant(1_577_836_800, 0), not_after: Timestamp::constant(4_733_510_400, 0) };

/// A certificate authority that is a secret of a recipe. Its certificates are valid as long as the cluster exists.
pub struct RecipeAuthority {
    certificate: String,
    issuer: Issuer,
    /// Derives the keys of certificates.
    derivation: hmac::Key,
    predecessor: Predecessor,
}

impl RecipeAuthority {
    /// `None` unless the text contains an Ed25519 key and a certificate.
    pub fn parse(secret: &str) -> Option<Self> {
        let (secret, predecessor) = Predecessor::split(secret)?;
        let mut certificate = block(secret, "CERTIFICATE")?.to_owned();
        let key =
            KeyPair::from_pem(block(secret, "PRIVATE KEY")?).ok().filter(|key| key.is_compatible(&PKCS_ED25519))?;
        let derivation = hmac::Key::new(hmac::HMAC_SHA256, key.serialized_der());
        let own = der::from_pem(&certificate, "CERTIFICATE").into_iter().next()?;
        let issuer = Issuer::new(&x509_parser::parse_x509_certificate(&own).ok()?.1, key);
        certificate.extend(predecessor.authorities.iter().flat_map(|earlier| ["\n", earlier]));
        Some(Self { certificate, issuer, derivation, predecessor })
    }

    /// Makes the new authority in `secret` the successor of those in `trusted`, whose keys are lost. It keeps trusting them, and
    /// keeps their certificates and keys among `files`, so that nodes can be changed one at a time.
    pub fn succeeding(secret: &str, trusted: &str, files: &[&str]) -> String {
        let all = |label| files.iter().flat_map(|text| pem_blocks(text, label)).collect::<Vec<_>>();
        Predecessor::find(&pem_blocks(trusted, "CERTIFICATE"), &all("CERTIFICATE"), &all("PRIVATE KEY"))
            .appended_to(secret)
    }

    /// Its own certificate and those of its predecessors, in PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The private key for these host names and addresses, in PEM.
    pub fn key_for(&self, names: &[String]) -> Result<String, PkiError> {
        if let Some(issued) = self.predecessor.issued_for(names) {
            return Ok(issued.key.clone());
        }
        Ok(self.pair_for(names)?.serialize_pem().trim_end().to_owned())
    }

    /// The certificate of that key for servers and clients, in PEM.
    pub fn certificate_for(&self, names: &[String]) -> Result<String, PkiError> {
        if let Some(issued) = self.predecessor.issued_for(names) {
            return Ok(issued.certificate.clone());
        }
        let template = template(Profile::Host(names), names.first().map_or("", String::as_str));
        Ok(self.issuer.sign(&template, &self.pair_for(names)?)?.trim_end().to_owned())
    }

    fn pair_for(&self, names: &[String]) -> Result<KeyPair, PkiError> {
        pair(hmac::sign(&self.derivation, names.join("\n").as_bytes()).as_ref())
    }
}

/// The key and the certificate of a new authority, from 32 bytes.
pub(crate) fn authority(seed: &[u8]) -> Result<String, PkiError> {
    let key = pair(seed)?;
    // Trust stores find authorities by name, so each has its own.
    let id = hex::encode(&digest::digest(&digest::SHA256, seed).as_ref()[..4]);
    let signed = template(Profile::Authority, &format!("muster recipe CA {id}")).self_signed(&key)?;
    Ok(key.serialize_pem() + signed.trim_end())
}

fn pair(seed: &[u8]) -> Result<KeyPair, PkiError> {
    let document = PrivatePkcs8KeyDer::from([&PKCS8_PREFIX, seed].concat());
    KeyPair::from_pkcs8_der_and_sign_algo(&document, &PKCS_ED25519).map_err(|source| PkiError::Generate { source })
}

fn template<'t>(profile: Profile<'t>, common_name: &str) -> Template<'t> {
    Template { profile, subject: Subject::empty().named(common_name), validity: VALIDITY, serial: None }
}

/// A private key in the format of OpenSSH that follows from any secret, and reveals neither it nor the keys for other purposes.
pub fn derived_ssh_key(secret: &str, purpose: &str) -> Option<String> {
    ssh_key(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), purpose.as_bytes()).as_ref())
}

/// The same for a password, in hexadecimal digits.
pub fn derived_secret(secret: &str, purpose: &str) -> String {
    hex::encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), purpose.as_bytes()))
}

/// A secret to derive others from, so that they do not allow quick guesses of a password that a person has chosen.
pub fn stretched_password(password: &str, salt: &str) -> String {
    const ROUNDS: std::num::NonZeroU32 = std::num::NonZeroU32::new(600_000).expect("it is not zero");
    let mut secret = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, salt.as_bytes(), password.as_bytes(), &mut secret);
    hex::encode(secret)
}

/// A private key in the format of OpenSSH, from 32 bytes.
pub(crate) fn ssh_key(seed: &[u8]) -> Option<String> {
    let pair = Ed25519KeyPair::from_seed_unchecked(seed).ok()?;
    let public = pair.public_key().as_ref();
    // Two equal check numbers, the key, an empty comment, and padding to a multiple of 8.
    let mut private = [vec![0; 8], strings(&[SSH_TYPE, public, &[seed, public].concat(), b""])].concat();
    let padding = private.len().next_multiple_of(8) - private.len();
    private.extend((1u8..8).take(padding));
    let text = STANDARD.encode([SSH_HEADER, &strings(&[&strings(&[SSH_TYPE, public]), &private])].concat());
    let lines: Vec<_> = text.as_bytes().chunks(70).map(String::from_utf8_lossy).collect();
    Some(format!("-----BEGIN {SSH_LABEL}-----\n{}\n-----END {SSH_LABEL}-----", lines.join("\n")))
}

/// The line for `authorized_keys` of an unencrypted OpenSSH private key of any type.
pub fn ssh_public_key(private: &str) -> Option<String> {
    let lines = block(private, SSH_LABEL)?.lines().filter(|line| !line.starts_with("-----"));
    let bytes = STANDARD.decode(lines.map(str::trim).collect::<String>()).ok()?;
    let public = first_string(bytes.strip_prefix(SSH_HEADER)?)?;
    Some(format!("{} {}", std::str::from_utf8(first_string(public)?).ok()?, STANDARD.encode(public)))
}

/// Each value after its length (RFC 4251, section 5).
pub(crate) fn strings(values: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for value in values {
        bytes.extend(u32::try_from(value.len()).expect("keys and lists are small").to_be_bytes());
        bytes.extend(*value);
    }
    bytes
}

pub(crate) fn first_string(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    rest.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)
}

#[cfg(test)]
mod tests {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    use rcgen::{CertificateParams, DistinguishedName, DnType, IsCa, KeyUsagePurpose};

    use super::*;

    #[test]
    fn derived_keys_depend_on_secret_and_purpose_only() {
        let public = |secret, purpose| ssh_public_key(&derived_ssh_key(secret, purpose).unwrap()).unwrap();
        assert_eq!(public("a", "host"), public("a", "host"));
        assert!(public("a", "host") != public("a", "client") && public("a", "host") != public("b", "host"));
    }

    /// They are part of the configuration of nodes, so another byte would restart their services.
    #[test]
    fn certificates_of_recipes_are_those_that_9ac127e_made() {
        let (secret, names) = (authority(&[7; 32]).unwrap(), ["web-1", "10.0.0.1"].map(str::to_owned));
        let ca = RecipeAuthority::parse(&secret).unwrap();
        let mut params = CertificateParams::new(names.to_vec()).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "web-1");
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(2020, 1, 1), rcgen::date_time_ymd(2120, 1, 1));
        (params.is_ca, params.use_authority_key_identifier_extension) = (IsCa::ExplicitNoCa, true);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        let issuer = rcgen::Issuer::from_ca_cert_pem(ca.certificate(), pair(&[7; 32]).unwrap()).unwrap();
        let released = params.signed_by(&ca.pair_for(&names).unwrap(), &issuer).unwrap().pem();
        assert_eq!(ca.certificate_for(&names).unwrap(), released.trim_end());
    }
}
