//! Verifies the certificate of a TLS server. A [`CertificatePolicy`] says which certificates a client trusts, and the one
//! verifier checks that the server has the key of its certificate.

mod policy;
mod verifier;

pub use policy::{CertificatePolicy, Presented, PublicKey};
pub use verifier::client_builder;
