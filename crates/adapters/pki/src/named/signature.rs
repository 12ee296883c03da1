//! Verifies the signatures that other tools have made, with each usual combination of key and digest.

use aws_lc_rs::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::der::Value;

const RSA_PSS: &str = "1.2.840.113549.1.1.10";
/// By the identifier of the signature's algorithm. The length of the key decides between the curves.
const ALGORITHMS: [(&str, &[&dyn VerificationAlgorithm]); 9] = [
    ("1.2.840.10045.4.1", &[&signature::ECDSA_P256_SHA1_ASN1, &signature::ECDSA_P521_SHA1_ASN1]),
    (
        "1.2.840.10045.4.3.2",
        &[&signature::ECDSA_P256_SHA256_ASN1, &signature::ECDSA_P384_SHA256_ASN1, &signature::ECDSA_P521_SHA256_ASN1],
    ),
    (
        "1.2.840.10045.4.3.3",
        &[&signature::ECDSA_P256_SHA384_ASN1, &signature::ECDSA_P384_SHA384_ASN1, &signature::ECDSA_P521_SHA384_ASN1],
    ),
    (
        "1.2.840.10045.4.3.4",
        &[&signature::ECDSA_P256_SHA512_ASN1, &signature::ECDSA_P384_SHA512_ASN1, &signature::ECDSA_P521_SHA512_ASN1],
    ),
    ("1.2.840.113549.1.1.5", &[&signature::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY]),
    ("1.2.840.113549.1.1.11", &[&signature::RSA_PKCS1_2048_8192_SHA256]),
    ("1.2.840.113549.1.1.12", &[&signature::RSA_PKCS1_2048_8192_SHA384]),
    ("1.2.840.113549.1.1.13", &[&signature::RSA_PKCS1_2048_8192_SHA512]),
    ("1.3.101.112", &[&signature::ED25519]),
];

/// `signed` is a certificate, a request or a revocation list, in DER.
pub(super) fn is_signed_with(signed: &[u8], key: &SubjectPublicKeyInfo<'_>) -> bool {
    let parts: Vec<Value<'_>> = Value::read(signed).into_iter().flat_map(Value::items).collect();
    let [content, algorithm, bits] = parts[..] else { return false };
    let (Some(id), [0, signature @ ..]) = (algorithm.items().next(), bits.content) else { return false };
    let id = x509_parser::oid_registry::Oid::new(id.content.into()).to_id_string();
    if id == RSA_PSS {
        return super::pss::is_valid(&key.subject_public_key.data, content.raw, signature);
    }

    let mut candidates = ALGORITHMS.iter().filter(|(known, _)| *known == id).flat_map(|(_, all)| *all);
    candidates.any(|algorithm| {
        UnparsedPublicKey::new(*algorithm, &key.subject_public_key.data).verify(content.raw, signature).is_ok()
    })
}

pub(super) fn is_issued_by(certificate: &X509Certificate<'_>, ca: &X509Certificate<'_>) -> bool {
    // As text, since the same name can be encoded in several ways.
    certificate.issuer().to_string().eq_ignore_ascii_case(&ca.subject().to_string())
        && is_signed_with(certificate.as_raw(), ca.public_key())
}

pub(super) fn has_known_algorithm(certificate: &X509Certificate<'_>) -> bool {
    let id = certificate.signature_algorithm.algorithm.to_id_string();
    id == RSA_PSS || ALGORITHMS.iter().any(|(known, _)| *known == id)
}
