//! Defines a node's document: its steps, together with the text that is stored and sent, and the hash of that text.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use muster_doc::{Diagnostic, SourceMap, Tree, emit};

use crate::{CloudConfig, Ensure, FileStep, Step, StepKind, document_hash, parse_document, read_document};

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

    /// Parses the text again, for the rare callers that need the form in which a value is written. `None` if it is empty.
    pub fn tree(&self) -> Option<Tree> {
        muster_doc::parse(&mut SourceMap::default(), "document", self.text()).0
    }

    /// The entries of `write_files`, in their order.
    pub fn files(&self) -> impl DoubleEndedIterator<Item = &FileStep> {
        self.steps.iter().filter_map(|step| if let StepKind::File(file) = &step.kind { Some(file) } else { None })
    }

    /// The last entry of `write_files` for this path.
    pub fn file(&self, path: &str) -> Option<&FileStep> {
        self.files().rfind(|file| file.path == path)
    }

    /// Whether a step is about this path, or about one below it.
    pub fn has_path(&self, path: &str) -> bool {
        let is_within = |own: &str| own.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        self.steps.iter().any(|step| match &step.kind {
            StepKind::Attributes(attributes) => is_within(&attributes.path),
            kind => kind.place().is_some_and(|own| is_within(own)),
        })
    }

    /// How long a node may need for the tests and validators that it runs for a plan, if each runs twice.
    pub fn time_for_tests(&self) -> Duration {
        let tests = |step: &Step| match &step.kind {
            StepKind::Lines(lines) => lines.validators.len(),
            kind => usize::from(kind.has_test()),
        };
        let count: usize = self.steps.iter().map(tests).sum();
        Ensure::TEST_TIMEOUT * 2 * u32::try_from(count).unwrap_or(u32::MAX)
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
