//! Reads the sections `services` and `failover` of cluster files. They are not part of any node's configuration.

mod definitions;
mod schema;
mod settings;

pub use definitions::Definitions;
pub use settings::{FailoverSettings, Preference};

use muster_doc::read::{Field, Findings, Read as _};
use muster_doc::{Diagnostic, Span, codes};
use muster_types::NodeSet;

fn mistake(message: impl Into<String>, hint: &str, span: Span, out: &mut Findings) {
    out.push(Diagnostic::error(codes::SERVICE, message, hint).at(span, "here"));
}

/// A node set, as it is written.
fn node_set(field: &Field<'_>, out: &mut Findings) -> Option<String> {
    let text = String::read(field, out)?;
    NodeSet::parse(&text).map_err(|error| mistake(error.to_string(), &error.hint, field.tree.span, out)).ok()?;
    Some(text)
}
