//! The error for inventories that cannot be read.

/// An error with its file, and its line if known.
use muster_types::text::NotText;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file}{}: {message}", line.map(|line| format!(":{line}")).unwrap_or_default())]
pub struct InventoryError {
    pub file: String,
    pub line: Option<usize>,
    pub message: String,
}

impl InventoryError {
    pub(crate) fn not_text(file: &str, error: &NotText) -> Self {
        let NotText { encoding, line, column, .. } = error;
        Self::new(file, Some(*line), format!("it is not {encoding} in column {column}; {}", NotText::HINT))
    }

    pub(crate) fn new(file: &str, line: Option<usize>, message: impl Into<String>) -> Self {
        Self { file: file.to_owned(), line, message: message.into() }
    }
}
