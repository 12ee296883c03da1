//! Parses YAML into trees. No other module depends on the parser behind it.
//!
//! The parser emits events. Composing the tree here keeps what deserialising through serde
//! would lose: the style and span of each scalar, and the ability to report more than the first error.

mod binary;
mod compose;
mod syntax;

use muster_types::text;

use crate::offsets::OffsetMap;
use crate::{Diagnostic, Node, SourceId, SourceMap, Span, Tree, codes};

/// Largest document, in bytes.
pub const TEXT_BYTES_MAX: usize = 16 << 20;

/// Most values in one document after aliases are expanded.
pub const NODES_MAX: usize = 1_000_000;

/// Most bytes of scalars in one document after aliases are expanded.
pub const EXPANDED_BYTES_MAX: usize = 32 << 20;

/// Parses one YAML document. Returns a tree unless the text could not be parsed at all. There may be errors (such as a
/// duplicate key) even with a tree, so that one pass reports as much as possible.
pub fn parse(sources: &mut SourceMap, name: &str, text: &str) -> (Option<Tree>, Vec<Diagnostic>) {
    let id = sources.add(name, text);
    parse_source(sources, id)
}

/// The same for the content of a file, which may not be text.
pub fn parse_bytes(sources: &mut SourceMap, name: &str, bytes: &[u8]) -> (Option<Tree>, Vec<Diagnostic>) {
    match decode_source(sources, name, bytes) {
        Ok(text) => parse(sources, name, &text),
        Err(found) => (None, vec![found]),
    }
}

/// The text of a file. If it has none, its readable start becomes a source, so that the error can show the place.
pub fn decode_source(sources: &mut SourceMap, name: &str, bytes: &[u8]) -> Result<String, Diagnostic> {
    text::decode(&format_args!("`{name}`"), bytes).map_err(|error| {
        let readable = error.readable.expose();
        let shown = format!("{readable}{}", char::REPLACEMENT_CHARACTER);
        let span = Span { start: readable.len(), end: shown.len(), source: sources.add(name, shown) };
        let hint = "save the file as UTF-8, and check that it is not a compressed or binary file";
        Diagnostic::error(codes::YAML_ENCODING, error.to_string(), hint).at(span, "not text from here")
    })
}

/// A value with a tag of the application, as in `!include other.yaml`. An alias of it has the same span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tagged {
    /// The tag as written, with its `!`.
    pub tag: String,
    pub span: Span,
}

/// Parses a text that is already among the sources.
pub fn parse_source(sources: &SourceMap, id: SourceId) -> (Option<Tree>, Vec<Diagnostic>) {
    let (tree, _, diagnostics) = parse_tagged(sources, id, &[]);
    (tree, diagnostics)
}

/// The same for a format with its own tags: those in `taken` (each with its `!`) are accepted, and their positions
/// returned.
pub fn parse_tagged(sources: &SourceMap, id: SourceId, taken: &[&str]) -> (Option<Tree>, Vec<Tagged>, Vec<Diagnostic>) {
    let text = sources.text(id);
    if text.len() > TEXT_BYTES_MAX {
        let found = Diagnostic::error(
            codes::YAML_TOO_LARGE,
            format!("`{}` has {} bytes; the limit is {TEXT_BYTES_MAX}", sources.name(id), text.len()),
            "put large contents into separate files and refer to them with `source:`",
        );
        return (None, Vec::new(), vec![found.at(Span { source: id, start: 0, end: 0 }, "")]);
    }
    compose::tagged_document(text, id, taken)
}

/// The spans of all comments in order, from `#` to the end of the line, up to the first syntax error.
pub fn comments(sources: &SourceMap, id: SourceId) -> Vec<Span> {
    let text = sources.text(id);
    if text.len() > TEXT_BYTES_MAX { Vec::new() } else { compose::comments(text, id) }
}

/// Parses YAML inside a scalar of another document, such as `cloud_init: |`. Its spans point into the outer file if the
/// scalar's text is identical there; otherwise `name` becomes a separate source.
pub fn parse_embedded(sources: &mut SourceMap, scalar: &Tree, name: &str) -> (Option<Tree>, Vec<Diagnostic>) {
    let text = scalar.as_str().unwrap_or_default().to_owned();
    let Some(map) = OffsetMap::of(sources, scalar) else {
        return parse(sources, name, &text);
    };
    if text.len() > TEXT_BYTES_MAX {
        return parse(sources, name, &text);
    }
    let outer = scalar.span.source;
    let (mut tree, mut diagnostics) = compose::document(&text, outer);
    let shift = |span: &mut Span| *span = map.span(span.start, span.end);
    if let Some(tree) = &mut tree {
        shift_tree(tree, &shift);
    }
    for diagnostic in &mut diagnostics {
        diagnostic.span.iter_mut().for_each(shift);
        diagnostic.related.iter_mut().for_each(|(span, _)| shift(span));
    }
    (tree, diagnostics)
}

fn shift_tree(tree: &mut Tree, shift: &impl Fn(&mut Span)) {
    shift(&mut tree.span);
    match &mut tree.node {
        Node::Null | Node::Scalar(_) => {}
        Node::Seq(items) => items.iter_mut().for_each(|item| shift_tree(item, shift)),
        Node::Map(entries) => {
            for (key, value) in entries {
                shift(&mut key.span);
                shift_tree(value, shift);
            }
        }
    }
}

/// Whether a string, written as a plain scalar, would be read back as a string and not as null, a boolean or a number.
/// The forms of YAML 1.1 are considered, too, since other programs read the output.
pub(crate) fn is_plain_text(text: &str) -> bool {
    const YAML_1_1_WORDS: [&str; 10] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null", "~"];
    let lower = text.to_ascii_lowercase();
    let numeric = text.trim_start_matches(['-', '+']).starts_with(|c: char| c.is_ascii_digit() || c == '.');
    !(text.is_empty() || YAML_1_1_WORDS.contains(&lower.as_str()) || numeric)
}
