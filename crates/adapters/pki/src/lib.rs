//! The cluster's CA, the certificates that it signs, the one-time enrolment token, and the secrets shared by the
//! cluster's software; and [named CAs](named) for hosts and people.
//!
//! Each certificate of a cluster's CA contains one URI that identifies its holder: `muster://CLUSTER/operator/USER` may give orders,
//! `muster://CLUSTER/node/NAME` may not. All functions are synchronous; those that take `Documents` wait for the store.

mod authority;
mod certificate;
mod der;
mod error;
mod issued_nodes;
mod issuer;
mod keyring;
pub mod named;
mod node;
mod peer;
mod predecessor;
mod secret_keys;
mod secrets;
mod signed_command;
mod subject;
mod token;

pub use authority::rotation::{Rotation, RotationStage};
pub use authority::{Authority, Identity};
pub use certificate::{OPERATOR_DAYS, Validity, certificate_serial};
pub use der::{check_encoding, pem_blocks};
pub use error::PkiError;
pub use issued_nodes::revoked_of_nodes;
pub use node::{NodeKey, is_trusted};
pub use peer::{Peer, certificate_validity, peer_identity};
pub use secret_keys::{RecipeAuthority, derived_secret, derived_ssh_key, ssh_public_key, stretched_password};
pub use secrets::{SecretForm, SecretShape, Secrets};
pub use signed_command::{SignedCommand, SignedCommandError, open_catalog, sign_catalog};
pub use token::{new_token, proof, token_hash, token_matches, verify_proof};
