//! Computes content hashes of steps. Fields are hashed with names and lengths, so that different steps never collide.

use std::fmt;

use sha2::{Digest as _, Sha256};

/// Incremented when the meaning of a field changes, so that old hashes do not match by accident.
const FORMAT: &str = "muster-step-1";

/// SHA-256 of everything that determines what a step does, in lower-case hex. Its position in the document is not included.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StepHash(pub(crate) String);

impl StepHash {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for StepHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

pub(crate) struct Fingerprint(Sha256);

impl Fingerprint {
    pub(crate) fn new(kind: &str) -> Self {
        Self(Sha256::new()).bytes("format", FORMAT.as_bytes()).text("kind", kind)
    }

    pub(crate) fn bytes(mut self, name: &str, value: &[u8]) -> Self {
        for part in [name.as_bytes(), value] {
            self.0.update((part.len() as u64).to_be_bytes());
            self.0.update(part);
        }
        self
    }

    pub(crate) fn text(self, name: &str, value: &str) -> Self {
        self.bytes(name, value.as_bytes())
    }

    pub(crate) fn flag(self, name: &str, value: bool) -> Self {
        self.bytes(name, &[u8::from(value)])
    }

    pub(crate) fn number(self, name: &str, value: impl Into<i64>) -> Self {
        self.bytes(name, &value.into().to_be_bytes())
    }

    pub(crate) fn optional(self, name: &str, value: Option<&str>) -> Self {
        match value {
            Some(value) => self.flag(name, true).text(name, value),
            None => self.flag(name, false),
        }
    }

    pub(crate) fn list(self, name: &str, values: &[String]) -> Self {
        let counted = self.bytes(name, &(values.len() as u64).to_be_bytes());
        values.iter().fold(counted, |print, value| print.text(name, value))
    }

    pub(crate) fn finish(self) -> StepHash {
        StepHash(hex::encode(self.0.finalize()))
    }
}
