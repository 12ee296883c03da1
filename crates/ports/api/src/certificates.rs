//! Requests and responses for the certificates that a node holds from named CAs.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::AgentRoute;

pub const CERTIFICATES: AgentRoute<(), InstalledCertificates> = AgentRoute::get("the certificates", "/certificates");
/// Returns a certificate request in PEM, for the same new key until a certificate for it is installed.
pub const CERTIFICATE_REQUEST: AgentRoute<CertificateDefinition, String> =
    AgentRoute::post("a certificate request", "/certificates/request");
pub const INSTALL_CERTIFICATES: AgentRoute<InstallCertificates, InstalledCertificates> =
    AgentRoute::post("the installation of certificates", "/certificates");

/// By the names of the entries.
pub const INSTALLED_TRUST: AgentRoute<(), BTreeMap<String, Trust>> =
    AgentRoute::get("the revocation lists", "/certificates/trust");

/// The type of a new key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyType {
    #[default]
    P256,
    /// With 2,048 bits.
    Rsa,
    Rsa4096,
}

impl KeyType {
    pub const NAMES: [(&str, Self); 3] = [("p256", Self::P256), ("rsa", Self::Rsa), ("rsa4096", Self::Rsa4096)];
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CertificateUse {
    #[default]
    Tls,
    Ssh,
    /// Only the CA and its revocation list.
    Trust,
}

/// An entry of `certificates`, rendered for one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateDefinition {
    pub name: String,
    pub ca: String,
    pub usage: CertificateUse,
    /// The folder for its files.
    pub path: String,
    /// Host names and addresses.
    pub names: Vec<String>,
    pub key: KeyType,
    /// `USER` or `USER:GROUP`.
    pub owner: Option<String>,
    pub reload: Option<String>,
    pub lifetime_s: Option<u64>,
}

/// What is needed to verify certificates of a CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// Certificates in PEM, or public keys of OpenSSH.
    pub authorities: String,
    /// Revocation lists in PEM, or one of OpenSSH in base64.
    pub revocations: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstalledCertificates {
    /// Changes with each installation.
    pub version: u64,
    pub certificates: Vec<InstalledCertificate>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstalledCertificate {
    pub definition: CertificateDefinition,
    pub serial: Option<String>,
    pub trust_sha256: String,
    /// Why its files are not in place, or its reload has not succeeded.
    pub problem: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct InstallCertificates {
    /// The version that the owner has seen. If the node has another one, it refuses with the code `conflict`.
    pub version: u64,
    pub orders: Vec<CertificateOrder>,
    /// Names of certificates to remove.
    pub remove: Vec<String>,
    /// Its services have not started yet, so new certificates need no reload.
    pub is_new_machine: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CertificateOrder {
    pub definition: CertificateDefinition,
    /// `None`: the node keeps its key and certificate.
    pub signed: Option<SignedCertificate>,
    pub trust: Trust,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SignedCertificate {
    /// The request that it answers.
    pub request: String,
    pub serial: String,
    /// PEM, or a line of OpenSSH.
    pub text: String,
}
