//! Computes the digests by which an approval covers what nodes get; see `docs/decisions/0113-approvals.md`.

use muster_app::error::Failure;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::context::Context;
use crate::file::secrets;
use crate::open::ClusterFile;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// Of the cluster file, everything that it refers to, and the options with which it was read.
    pub(super) files: String,
    /// Of the values that replace stored secrets.
    pub(super) secrets: String,
    /// Another release may turn the same file into other steps.
    pub(super) program: String,
}

impl Content {
    pub(crate) async fn of(cluster: &ClusterFile, context: &Context) -> Result<Self, Failure> {
        let ClusterFile { compiled, opened } = cluster;
        // The first `up` creates the key before it plans, and `plan` creates none.
        let exists = opened.store.cluster(&opened.name).await?.is_some();
        let digest = |value: Value| match opened.authority.as_ref().filter(|_| exists) {
            Some(authority) => authority.private_digest(value.to_string().as_bytes()),
            None => hex::encode(Sha256::digest(value.to_string())),
        };

        // The credentials of providers may differ between the job that plans and the one that applies.
        let mut changed = secrets::changed_for_nodes(compiled, context)?;
        changed.retain(|_, _| exists && opened.authority.is_some());
        Ok(Self {
            files: digest(json!([compiled.content_hash, compiled.reading.image])),
            secrets: digest(changed.iter().map(|(name, value)| json!([name, value.expose()])).collect()),
            program: env!("CARGO_PKG_VERSION").to_owned(),
        })
    }

    pub(crate) fn joined(&self) -> String {
        format!("{} {} {}", self.files, self.secrets, self.program)
    }
}
