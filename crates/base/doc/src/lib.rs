//! Reads documents that people write: YAML trees that record the position of each value, diagnostics that show it, and
//! templates that are rendered value by value.

pub mod codes;
mod diagnostic;
mod emit;
mod excerpt;
pub mod lookalike;
mod offsets;
mod pages;
pub mod read;
mod report;
pub mod scalar;
mod source;
pub mod suggest;
pub mod template;
mod tree;
mod yaml;

pub use diagnostic::{Diagnostic, Severity, Situation};
pub use emit::emit;
pub use offsets::OffsetMap;
pub use report::{DiagnosticDocument, documents, report};
pub use source::{SourceId, SourceMap, Span, Spanned};
pub use tree::{Key, Node, Scalar, Style, Tree};
pub use yaml::{
    EXPANDED_BYTES_MAX, NODES_MAX, TEXT_BYTES_MAX, Tagged, comments, decode_source, parse, parse_bytes, parse_embedded,
    parse_source, parse_tagged,
};
