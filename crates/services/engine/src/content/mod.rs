//! Reads the content that documents name by its hash, for plans and for nodes.

pub(crate) mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use muster_cloudinit::content::{Content, EntryKind, Manifest};
use muster_cloudinit::{CloudConfig, Copied};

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

/// A file or a link that differs between two copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyDifference {
    /// Absolute. Bytes that are not UTF-8 are escaped.
    pub path: String,
    pub old: Option<EntryKind>,
    pub new: Option<EntryKind>,
}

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

    /// Sorted by path. The steps' own modes and owners are not compared, and `except` counts as absent.
    pub fn compare(&self, old: Option<&Copied>, new: Option<&Copied>) -> Result<Vec<CopyDifference>, ContentError> {
        let old = old.map(|copy| self.entries(copy)).transpose()?.unwrap_or_default();
        let new = new.map(|copy| self.entries(copy)).transpose()?.unwrap_or_default();
        let paths: BTreeSet<&Vec<u8>> = old.keys().chain(new.keys()).collect();
        let differing = paths.into_iter().filter(|path| old.get(*path) != new.get(*path));
        let differences = differing.map(|path| CopyDifference {
            path: std::str::from_utf8(path).map_or_else(|_| path.escape_ascii().to_string(), str::to_owned),
            old: old.get(path).cloned(),
            new: new.get(path).cloned(),
        });
        Ok(differences.collect())
    }

    /// For a node, which verifies the hash itself. Stored bytes are not hashed once more for each node.
    pub(crate) fn open_for_node(&self, content: Content) -> Result<Box<dyn Read + Send>, ContentError> {
        match (self.stored.open_unverified(content), &self.files) {
            (Err(error), Some(files)) if error.kind() == io::ErrorKind::NotFound => files.open(content),
            (result, _) => result,
        }
        .map_err(ContentError)
    }

    /// The files and links that a step writes, by their absolute paths.
    fn entries(&self, copy: &Copied) -> Result<BTreeMap<Vec<u8>, EntryKind>, ContentError> {
        if !Root::of(copy).is_tree {
            let file = EntryKind::File { content: copy.content, is_program: false };
            return Ok([(copy.path.clone().into_bytes(), file)].into());
        }
        let folder = copy.path.trim_end_matches('/').as_bytes();
        let manifest = self.manifest(copy.content)?;
        let entries = manifest.entries().iter().filter(|entry| entry.kind != EntryKind::Folder);
        let mut entries: BTreeMap<Vec<u8>, EntryKind> =
            entries.map(|entry| ([folder, b"/", &entry.path].concat(), entry.kind.clone())).collect();
        for path in &copy.except {
            entries.remove(path.as_bytes());
        }
        Ok(entries)
    }
}
