//! Builds a tree from the parser's events: resolves anchors and merge keys, finds duplicate keys, and limits alias expansion.

use std::collections::HashMap;

use granit_parser::{Event, Parser, ScalarStyle, StrInput, Tag};

use super::binary::{self, Binary, Encoded};
use super::{EXPANDED_BYTES_MAX, NODES_MAX, Tagged, syntax};
use crate::{Diagnostic, Key, Node, Scalar, SourceId, Span, Style, Tree, codes, scalar};

/// Deepest nesting that is accepted; the tree is walked recursively.
const DEPTH_MAX: usize = 64;

/// Most diagnostics reported for one document.
const DIAGNOSTICS_MAX: usize = 50;

/// Composing ended early; the diagnostic is already recorded.
struct Stop;

struct Anchored {
    tree: Tree,
    nodes: usize,
    bytes: usize,
}

struct Composer<'t> {
    text: &'t str,
    source: SourceId,
    parser: Parser<'t, StrInput<'t>>,
    anchors: HashMap<usize, Anchored>,
    nodes: usize,
    bytes: usize,
    /// Tags of the application that are accepted, and where they were found.
    taken: &'t [&'t str],
    tagged: Vec<Tagged>,
    /// Binary values, until it is known that they are the content of a file.
    encoded: Vec<Encoded>,
    diagnostics: Vec<Diagnostic>,
}

pub(super) fn document(text: &str, source: SourceId) -> (Option<Tree>, Vec<Diagnostic>) {
    let (tree, _, diagnostics) = tagged_document(text, source, &[]);
    (tree, diagnostics)
}

pub(super) fn tagged_document(
    text: &str,
    source: SourceId,
    taken: &[&str],
) -> (Option<Tree>, Vec<Tagged>, Vec<Diagnostic>) {
    let options = granit_parser::options! {
        emit_comments: false,
        emit_unresolved_aliases: true,
        flow_nesting_limit: DEPTH_MAX,
        block_nesting_limit: DEPTH_MAX,
    };
    let parser = Parser::new_from_str_with_options(text, options);
    let mut composer = Composer {
        text,
        source,
        parser,
        anchors: HashMap::new(),
        nodes: 0,
        bytes: 0,
        taken,
        tagged: Vec::new(),
        encoded: Vec::new(),
        diagnostics: Vec::new(),
    };
    let tree = composer.documents().ok();
    for Encoded { span, .. } in std::mem::take(&mut composer.encoded).into_iter().filter(|value| !value.declared) {
        let hint = "write a string; only `content` of an item of `write_files` may hold other bytes";
        composer.note(
            Diagnostic::error(codes::YAML_TAG, "the binary value is not text", hint).at(span, "a string is expected"),
        );
    }
    (tree, composer.tagged, composer.diagnostics)
}

fn is_binary(tag: &Tag) -> bool {
    matches!(tag.original().as_str(), "!!binary" | "!<tag:yaml.org,2002:binary>")
}

pub(super) fn comments(text: &str, source: SourceId) -> Vec<Span> {
    let options = granit_parser::options! {
        emit_comments: true,
        emit_unresolved_aliases: true,
        flow_nesting_limit: DEPTH_MAX,
        block_nesting_limit: DEPTH_MAX,
    };
    let mut parser = Parser::new_from_str_with_options(text, options);
    let mut found = Vec::new();
    while let Some(Ok((event, span))) = parser.next_event() {
        match (event, span.byte_range()) {
            (Event::Comment(..), Some(range)) => found.push(Span { source, start: range.start, end: range.end }),
            (Event::StreamEnd, _) => break,
            _ => {}
        }
    }
    found.sort_by_key(|span| span.start);
    found
}

impl<'t> Composer<'t> {
    fn documents(&mut self) -> Result<Tree, Stop> {
        let mut first = None;
        loop {
            let (event, span) = self.next()?;
            match event {
                Event::StreamEnd => break,
                Event::DocumentStart(..) if first.is_some() => {
                    let found = Diagnostic::error(
                        codes::YAML_DOCUMENTS,
                        "a second YAML document starts here",
                        "remove the `---`, or move what follows to a separate file",
                    );
                    self.note(found.at(span, "second document"));
                    return Err(Stop);
                }
                event if event.is_node() => first = Some(self.node(event, span)?),
                _ => {}
            }
        }
        first.ok_or_else(|| {
            let found = Diagnostic::error(
                codes::YAML_EMPTY,
                "the document is empty",
                "write the document; comments alone are not enough",
            );
            self.note(found.at(Span { source: self.source, start: 0, end: 0 }, "empty"));
            Stop
        })
    }

    fn next(&mut self) -> Result<(Event<'t>, Span), Stop> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => {
                let range = span.byte_range().unwrap_or(0..0);
                Ok((event, Span { source: self.source, start: range.start, end: range.end }))
            }
            Some(Err(error)) => {
                self.note(syntax::diagnostic(&error, self.text, self.source));
                Err(Stop)
            }
            None => Ok((Event::StreamEnd, Span { source: self.source, start: 0, end: 0 })),
        }
    }

    fn note(&mut self, diagnostic: Diagnostic) {
        if self.diagnostics.len() < DIAGNOSTICS_MAX {
            self.diagnostics.push(diagnostic);
        }
    }

    fn node(&mut self, event: Event<'t>, span: Span) -> Result<Tree, Stop> {
        let (nodes, bytes) = (self.nodes, self.bytes);
        let anchor = event.anchor_id();
        let mut own = None;
        let tree = match event {
            Event::Scalar(text, _, _, Some(tag)) if is_binary(&tag) => self.binary(&text, span)?,
            Event::Scalar(text, style, _, tag) => {
                own = self.check_tag(tag.as_deref(), span);
                self.scalar(&text, style, tag.as_deref(), span)?
            }
            Event::SequenceStart(_, _, tag) => {
                own = self.check_tag(tag.as_deref(), span);
                self.sequence(span)?
            }
            Event::MappingStart(_, _, tag) => {
                own = self.check_tag(tag.as_deref(), span);
                self.mapping(span)?
            }
            Event::Alias(id) => self.alias(id, span)?,
            Event::UnresolvedAlias(name) => {
                let found = Diagnostic::error(
                    codes::YAML_UNKNOWN_ALIAS,
                    format!("`*{name}` refers to an anchor that is not defined before it"),
                    format!("write `&{name}` before the intended value, or quote a string that begins with `*`"),
                );
                self.note(found.at(span, "no such anchor"));
                Tree { node: Node::Null, span }
            }
            _ => Tree { node: Node::Null, span },
        };
        self.tagged.extend(own.map(|tag| Tagged { tag, span: tree.span }));
        if let Some(id) = anchor {
            let size = Anchored { tree: tree.clone(), nodes: self.nodes - nodes, bytes: self.bytes - bytes };
            self.anchors.insert(id, size);
        }
        Ok(tree)
    }

    /// Counts values and bytes before they are created, so that a small document cannot exhaust the memory.
    fn count_against_limits(&mut self, nodes: usize, bytes: usize, span: Span) -> Result<(), Stop> {
        self.nodes += nodes;
        self.bytes += bytes;
        if self.nodes <= NODES_MAX && self.bytes <= EXPANDED_BYTES_MAX {
            return Ok(());
        }
        let found = Diagnostic::error(
            codes::YAML_TOO_LARGE,
            format!("the document expands to more than {NODES_MAX} values or {} MiB", EXPANDED_BYTES_MAX >> 20),
            "nested aliases grow exponentially; use fewer of them",
        );
        self.note(found.at(span, "the limit is exceeded here"));
        Err(Stop)
    }

    fn scalar(&mut self, text: &str, style: ScalarStyle, tag: Option<&Tag>, span: Span) -> Result<Tree, Stop> {
        self.count_against_limits(1, text.len(), span)?;
        let style = match style {
            ScalarStyle::Plain if tag.and_then(Tag::core_suffix) == Some("str") => Style::Quoted,
            ScalarStyle::Plain => Style::Plain,
            ScalarStyle::SingleQuoted | ScalarStyle::DoubleQuoted
                if tag.and_then(Tag::core_suffix).is_some_and(is_value) =>
            {
                Style::Plain
            }
            ScalarStyle::SingleQuoted | ScalarStyle::DoubleQuoted => Style::Quoted,
            ScalarStyle::Literal | ScalarStyle::Folded => Style::Block,
        };
        let text = if style == Style::Block { self.without_added_break(text, span) } else { text };
        let node = if style == Style::Plain && scalar::is_null(text) {
            Node::Null
        } else {
            Node::Scalar(Scalar { text: text.to_owned(), style })
        };
        Ok(Tree { node, span })
    }

    /// The parser adds a line break at the end of a file that lacks one. Other parsers do not, so it is removed from the text.
    fn without_added_break<'s>(&self, text: &'s str, span: Span) -> &'s str {
        let Some(cut) = text.strip_suffix('\n') else { return text };
        if !self.text[span.end..].trim().is_empty() {
            return text;
        }
        let line = self.text.rsplit('\n').next().unwrap_or_default().trim_end();
        let ends_file = cut.split_whitespace().next_back().is_some_and(|word| line.ends_with(word));
        if ends_file { cut } else { text }
    }

    fn binary(&mut self, written: &str, span: Span) -> Result<Tree, Stop> {
        self.count_against_limits(1, written.len(), span)?;
        let text = match binary::read(written) {
            Some(Binary::Text(text)) => text,
            Some(Binary::Encoded(text)) => {
                self.encoded.push(Encoded { span, declared: false });
                text
            }
            None => {
                let hint = "encode the value with `base64 FILE`, or remove the tag if it is text";
                let found = Diagnostic::error(codes::YAML_TAG, "the value of `!!binary` is not base64", hint);
                self.note(found.at(span, "not base64"));
                String::new()
            }
        };
        Ok(Tree::text(text, span))
    }

    /// Tags of the core schema only confirm what the value shows; others would change its meaning, so they are rejected.
    /// Tags that the caller accepts are returned.
    fn check_tag(&mut self, tag: Option<&Tag>, span: Span) -> Option<String> {
        let tag = tag?;
        if tag.core_suffix().is_some() {
            return None;
        }
        let name = tag.original();
        if self.taken.contains(&name.as_str()) {
            return Some(name.clone());
        }
        let hint = "remove the tag; files are included with `source:`, or as `cloud_init: path/to/file.yaml`";
        let found = Diagnostic::error(codes::YAML_TAG, format!("unknown tag `{}`", tag.original()), hint);
        let situation = name.contains("python").then_some(crate::Situation::PythonTag);
        self.note(Diagnostic { situation, ..found.at(span, "this value has the tag") });
        None
    }

    fn alias(&mut self, id: usize, span: Span) -> Result<Tree, Stop> {
        let Some(anchored) = self.anchors.get(&id) else {
            let found = Diagnostic::error(
                codes::YAML_RECURSION,
                "this alias is inside the value that it refers to",
                "write the value out, or move the anchor to the intended part",
            );
            self.note(found.at(span, "would contain itself"));
            return Err(Stop);
        };
        let (nodes, bytes) = (anchored.nodes, anchored.bytes);
        self.count_against_limits(nodes, bytes, span)?;
        Ok(self.anchors[&id].tree.clone())
    }

    fn sequence(&mut self, start: Span) -> Result<Tree, Stop> {
        self.count_against_limits(1, 0, start)?;
        let mut items = Vec::new();
        let mut end = start.end;
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::SequenceEnd) {
                end = closing(end, span);
                return Ok(Tree { node: Node::Seq(items), span: Span { end, ..start } });
            }
            let item = self.node(event, span)?;
            end = end.max(self.text_end(span)).max(self.text_end(item.span));
            items.push(item);
        }
    }

    /// The end of a span without trailing white space.
    fn text_end(&self, span: Span) -> usize {
        span.start + self.text.get(span.start..span.end).map_or(0, |text| text.trim_end().len())
    }

    fn mapping(&mut self, start: Span) -> Result<Tree, Stop> {
        self.count_against_limits(1, 0, start)?;
        let mut map = Mapping::default();
        let mut end = start.end;
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::MappingEnd) {
                end = closing(end, span);
                let span = Span { end, ..start };
                let node = if map.template {
                    self.as_written(span)
                } else {
                    let mut entries = map.finish();
                    if !self.encoded.is_empty() {
                        binary::declare(&mut entries, &mut self.encoded);
                    }
                    Node::Map(entries)
                };
                return Ok(Tree { node, span });
            }
            let merges = matches!(&event, Event::Scalar(text, ScalarStyle::Plain, ..) if text == "<<");
            let key = self.key(event, span)?;
            let (event, value_span) = self.next()?;
            let value = self.node(event, value_span)?;
            end = end.max(self.text_end(span)).max(self.text_end(value_span)).max(self.text_end(value.span));
            match key {
                Some(key) if merges => self.merge(&mut map, &key, value),
                Some(key) => self.insert(&mut map, key, value),
                None => map.template |= self.text[start.start..].starts_with("{{"),
            }
        }
    }

    /// Reads a key, which must be a scalar that is not null; anything else is reported and skipped.
    fn key(&mut self, event: Event<'t>, span: Span) -> Result<Option<Key>, Stop> {
        let tree = self.node(event, span)?;
        if let Node::Scalar(scalar) = tree.node {
            return Ok(Some(Key { text: scalar.text, span }));
        }
        let template = self.text[..span.start].ends_with('{') && self.text[span.start..].starts_with('{');
        let found = if template {
            Diagnostic::error(
                codes::YAML_UNQUOTED_TEMPLATE,
                "a value that begins with a template must be quoted",
                "quote the whole value, as in \"{{ vars.name }}\"",
            )
            .at(Span { start: span.start - 1, end: self.line_end(span.start), ..span }, "YAML reads this as a mapping")
        } else {
            Diagnostic::error(
                codes::YAML_KEY,
                format!("a key must be a single value, but it is {}", tree.kind()),
                "quote a key that begins with a bracket or is empty",
            )
            .at(span, "not a key")
        };
        self.note(found);
        Ok(None)
    }

    /// An unquoted template as the string that was meant; the missing quotes are already reported.
    fn as_written(&self, span: Span) -> Node {
        let text = self.text.get(span.start..span.end).unwrap_or_default().to_owned();
        Node::Scalar(Scalar { text, style: Style::Quoted })
    }

    fn line_end(&self, at: usize) -> usize {
        let rest = &self.text[at..];
        at + rest[..rest.find('\n').unwrap_or(rest.len())].trim_end().len()
    }

    fn insert(&mut self, map: &mut Mapping, key: Key, value: Tree) {
        if let Some(first) = map.seen.get(&key.text) {
            let found = Diagnostic::error(
                codes::YAML_DUPLICATE_KEY,
                format!("duplicate key `{}` in the same mapping", key.text),
                "remove one of the two, or merge their values under one key",
            );
            let found = found.at(key.span, "again here").related(*first, "first here");
            self.note(found);
            return;
        }
        map.seen.insert(key.text.clone(), key.span);
        map.parts.push(Part::Entry(key, value));
    }

    fn merge(&mut self, map: &mut Mapping, key: &Key, value: Tree) {
        let span = Span { end: value.span.end.max(key.span.end), ..key.span };
        let trees = match value.node {
            Node::Seq(items) => items,
            _ => vec![value],
        };
        for tree in trees {
            let kind = tree.kind();
            if let Node::Map(entries) = tree.node {
                map.parts.push(Part::Merged(entries));
                continue;
            }
            let found = Diagnostic::error(
                codes::YAML_MERGE,
                format!("the value of the merge key `<<` must be a mapping, but it is {kind}"),
                "use an alias of a mapping, as in `<<: *defaults`, or a list of such aliases",
            );
            let at = if tree.span.start >= key.span.start { tree.span } else { span };
            self.note(found.at(at, kind).related(key.span, "merged here"));
        }
    }
}

/// Tags that convert a quoted string to another type, as in `!!int "3"`.
fn is_value(suffix: &str) -> bool {
    matches!(suffix, "int" | "float" | "bool" | "null")
}

/// The end of a collection: the closing bracket; a block's end event has no text and comes after blank lines.
fn closing(last: usize, end: Span) -> usize {
    if end.end > end.start { end.end } else { last }
}

enum Part {
    Entry(Key, Tree),
    Merged(Vec<(Key, Tree)>),
}

/// A mapping while it is read. Its own keys override merged ones; among merged keys, the first wins.
#[derive(Default)]
struct Mapping {
    parts: Vec<Part>,
    seen: HashMap<String, Span>,
    /// Whether it is an unquoted template.
    template: bool,
}

impl Mapping {
    fn finish(mut self) -> Vec<(Key, Tree)> {
        let mut entries = Vec::with_capacity(self.parts.len());
        for part in self.parts {
            match part {
                Part::Entry(key, value) => entries.push((key, value)),
                Part::Merged(merged) => {
                    for (key, value) in merged {
                        if !self.seen.contains_key(&key.text) {
                            self.seen.insert(key.text.clone(), key.span);
                            entries.push((key, value));
                        }
                    }
                }
            }
        }
        entries
    }
}
