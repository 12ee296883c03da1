//! Defines a node's document: its steps, together with the text that is stored and sent, and the hash of that text.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use muster_doc::{Diagnostic, Tree, emit};

use crate::{CloudConfig, document_hash, parse_document, read_document};

/// A valid document. It is cheap to clone, and `Debug` shows only its hash, since it may contain secrets.
#[derive(Clone)]
pub struct Document(Arc<Forms>);

struct Forms {
    config: CloudConfig,
    text: String,
    hash: String,
}

impl Document {
    /// For a document that has just been compiled. Spans of diagnostics are those of the tree.
    pub fn of(tree: &Tree) -> Result<Self, Vec<Diagnostic>> {
        Ok(Self::new(read_document(tree)?, format!("#cloud-config\n{}", emit(tree))))
    }

    /// For a document that was stored or received.
    pub fn parse(text: &str) -> Result<Self, Vec<Diagnostic>> {
        Ok(Self::new(parse_document(text)?, text.to_owned()))
    }

    fn new(config: CloudConfig, text: String) -> Self {
        Self(Arc::new(Forms { config, hash: document_hash(&text), text }))
    }

    pub fn text(&self) -> &str {
        &self.0.text
    }

    /// See [`document_hash`].
    pub fn hash(&self) -> &str {
        &self.0.hash
    }
}

impl Deref for Document {
    type Target = CloudConfig;

    fn deref(&self) -> &CloudConfig {
        &self.0.config
    }
}

impl PartialEq for Document {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Document").field(&self.hash()).finish()
    }
}
