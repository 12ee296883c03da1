//! The keys that named CAs certify: new ones, those in certificate requests, and those of OpenSSH.

use muster_api::certificates::KeyType;
use muster_types::Redacted;
use rcgen::{CertificateParams, KeyPair, PublicKeyData as _, SubjectPublicKeyInfo};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::FromDer as _;

use super::CaError;
use super::signature::is_signed_with;
use crate::subject::Subject;
use crate::{PkiError, certificate, der};

const RSA_BITS_MIN: usize = 2048;

#[derive(Debug)]
pub struct PrivateKey(pub(super) KeyPair);

#[derive(Debug)]
pub struct PublicKey(pub(super) Format);

#[derive(Debug)]
pub(super) enum Format {
    X509(SubjectPublicKeyInfo),
    /// In the binary format of OpenSSH.
    Ssh(Vec<u8>),
}

impl PrivateKey {
    pub fn generate(key: KeyType) -> Result<Self, PkiError> {
        certificate::key_of_type(key).map(Self)
    }

    /// PKCS #8.
    pub fn pem(&self) -> Redacted<String> {
        Redacted::new(self.0.serialize_pem())
    }

    pub fn public(&self) -> Result<PublicKey, PkiError> {
        let key = SubjectPublicKeyInfo::from_der(&self.0.subject_public_key_info());
        key.map(|key| PublicKey(Format::X509(key))).map_err(|source| PkiError::Generate { source })
    }

    /// A certificate request in PEM. It has no names: the owner who signs it knows them.
    pub fn request(&self) -> Result<String, PkiError> {
        let request = CertificateParams::default().serialize_request(&self.0).and_then(|request| request.pem());
        request.map_err(|source| PkiError::Sign { subject: "a request".to_owned(), source })
    }
}

impl PublicKey {
    /// Reads a certificate request or a public key of OpenSSH. Also returns the names that a request asks for; all its other
    /// extensions are ignored.
    pub fn read(file: &[u8]) -> Result<(Self, Vec<String>), CaError> {
        let requests = der::from_file(file, &["CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST"]);
        let Some(signed) = requests.first() else {
            let text = der::text_of(file);
            let key = ssh_key::PublicKey::from_openssh(text.trim()).ok().and_then(|key| key.to_bytes().ok());
            let hint = if text.contains("PRIVATE KEY") {
                "this is a private key; give the request, or the file that ends with .pub"
            } else {
                "create one with `openssl req -new` or `ssh-keygen`"
            };
            let key = key.filter(|_| !text.contains("-cert-v01@"));
            let key = key
                .ok_or_else(|| CaError::invalid("it is neither a certificate request nor a public key of SSH", hint))?;
            return Ok((Self(Format::Ssh(key)), Vec::new()));
        };
        let refused = |detail: &str| {
            let hint = "create it with `openssl req -new -newkey rsa:2048`, or for a key on P-256";
            CaError::invalid(format!("the certificate request is refused: {detail}"), hint)
        };
        let (_, request) = X509CertificationRequest::from_der(signed).map_err(|_| refused("it is invalid"))?;
        let info = &request.certification_request_info;
        if matches!(info.subject_pki.parsed(), Ok(x509_parser::public_key::PublicKey::RSA(key)) if key.key_size() < RSA_BITS_MIN)
        {
            return Err(refused("its key has fewer than 2,048 bits"));
        }
        let key =
            SubjectPublicKeyInfo::from_der(info.subject_pki.raw).map_err(|_| refused("its key type is unknown"))?;
        if !is_signed_with(signed, &info.subject_pki) {
            return Err(refused("its signature is wrong, or of an unknown type"));
        }
        let alternatives =
            request.requested_extensions().into_iter().flatten().filter_map(|extension| match extension {
                ParsedExtension::SubjectAlternativeName(names) => Some(&names.general_names),
                _ => None,
            });
        let mut names: Vec<String> = alternatives.flatten().filter_map(certificate::host_name).collect();
        if names.is_empty() {
            names.extend(Subject(info.subject.as_raw().to_vec()).common_name());
        }
        Ok((Self(Format::X509(key)), names))
    }

    pub fn is_ssh(&self) -> bool {
        matches!(self.0, Format::Ssh(_))
    }
}
