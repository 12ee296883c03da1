//! Reads the content that documents name by its hash, for plans and for nodes.

pub(crate) mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use muster_cloudinit::CloudConfig;
use muster_cloudinit::content::{Content, Manifest};

use self::store::ContentStore;
use crate::compile::files::{ContentSource, Files, Root};
use crate::{DesiredState, EngineConfig};

/// The content of a cluster: that in the state, and that of the file at hand.
#[derive(Clone)]
pub struct Contents {
    stored: ContentStore,
    files: Option<Arc<dyn Files>>,
}

#[derive(Debug, thiserror::Error)]
#[error("a copied file cannot be read: {0}")]
pub struct ContentError(pub io::Error);

impl Contents {
    pub fn of(config: &EngineConfig, desired_state: &dyn DesiredState) -> Self {
        let stored = ContentStore::of(&config.store.documents().cluster(desired_state.cluster()));
        Self { stored, files: desired_state.files() }
    }

    pub fn manifest(&self, content: Content) -> Result<Arc<Manifest>, ContentError> {
        // The file has its manifests in memory.
        match self.files.as_ref().map(|files| files.manifest(content)) {
            Some(Ok(manifest)) => Ok(manifest),
            Some(Err(_)) | None => self.stored.manifest(content).map_err(ContentError),
        }
    }

    /// For content that fits into memory.
    pub fn bytes(&self, content: Content) -> Result<Vec<u8>, ContentError> {
        match (self.stored.bytes(content), &self.files) {
            (Err(error), Some(files)) if error.kind() == io::ErrorKind::NotFound => files.bytes(content),
            (result, _) => result,
        }
        .map_err(ContentError)
    }

    /// The manifests of a document's trees in base64, by their hashes, for a node that previews it.
    pub fn manifests(&self, document: &CloudConfig) -> Result<BTreeMap<String, String>, ContentError> {
        let trees: BTreeSet<Root> = document.copies().map(Root::of).filter(|root| root.is_tree).collect();
        let encode = |root: Root| {
            Ok((root.content.hash.to_string(), BASE64_STANDARD.encode(self.manifest(root.content)?.encode())))
        };
        trees.into_iter().map(encode).collect()
    }

    /// For a node, which verifies the hash itself. Stored bytes are not hashed once more for each node.
    pub(crate) fn open_for_node(&self, content: Content) -> Result<Box<dyn Read + Send>, ContentError> {
        match (self.stored.open_unverified(content), &self.files) {
            (Err(error), Some(files)) if error.kind() == io::ErrorKind::NotFound => files.open(content),
            (result, _) => result,
        }
        .map_err(ContentError)
    }
}
