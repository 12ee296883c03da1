//! Errors about keys and certificates.

use muster_store::StoreError;
use muster_types::{ClusterName, NodeName};

#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    #[error("cannot read or store keys")]
    Store(#[from] StoreError),
    #[error("{path} contains no usable key: {detail}")]
    KeyFile { path: String, detail: String },
    #[error("{path} contains no usable certificate: {detail}")]
    CertificateFile { path: String, detail: String },
    #[error("{path} contains no usable secrets: {detail}")]
    SecretsFile { path: String, detail: String },
    #[error("the CA certificate {path} has no key next to it")]
    KeyMissing { path: String },
    #[error("the key {path} does not belong to the CA certificate next to it")]
    KeyMismatch { path: String },
    #[error("the CA in {path} belongs to the cluster {found}, not {expected}")]
    OtherCluster { path: String, expected: ClusterName, found: String },
    #[error("cannot create a key")]
    Generate { source: rcgen::Error },
    #[error("the operating system provided no random bytes")]
    Random,
    #[error("the key of the node cannot be used")]
    NodeKey { source: rcgen::Error },
    #[error("the key of the operator cannot sign orders")]
    OrderKey,
    #[error("cannot create a certificate for {subject}")]
    Sign { subject: String, source: rcgen::Error },
    #[error("the certificate request of {node} was rejected: {detail}")]
    Request { node: NodeName, detail: String },
    #[error("the certificate for {node} was rejected: {detail}")]
    Certificate { node: NodeName, detail: String },
    #[error("the hash of the enrolment token is not 64 hexadecimal digits")]
    TokenHash,
}

impl PkiError {
    /// What the user can do; may be empty.
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Store(_) => "check that the state folder belongs to you and that its disk is not full",
            Self::KeyFile { .. }
            | Self::KeyMissing { .. }
            | Self::KeyMismatch { .. }
            | Self::CertificateFile { .. } => {
                "move documents.db out of the state folder, and run `muster state restore BACKUP`"
            }
            Self::SecretsFile { .. } => {
                "restore it from a backup; without it, the software on the nodes cannot authenticate to each other: create \
                 the cluster again"
            }
            Self::OtherCluster { .. } => "the keys were moved or copied: every cluster has its own CA",
            Self::Request { .. } | Self::Certificate { .. } | Self::NodeKey { .. } => {
                "the node may be damaged or not genuine: replace it"
            }
            Self::OrderKey => "report this as a bug",
            Self::TokenHash => "the bootstrap document of the node is damaged: replace the node",
            Self::Generate { .. } | Self::Random | Self::Sign { .. } => "",
        }
    }
}
