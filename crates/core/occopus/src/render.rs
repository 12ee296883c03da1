//! Renders templates in trees, scalar by scalar, with the semantics of Occopus' pipeline.
//!
//! Each scalar is written, rendered and parsed separately (`dump`), so that the result of a template never changes the
//! structure of the document. If the original would fail on its own output (quotes inside of quotes, a value that breaks the
//! YAML), the template is rendered directly.

use muster_doc::template::jinja::{Jinja, explain, file_text};
use muster_doc::template::{TemplateError, TemplateErrorKind, Value, is_template};
use muster_doc::{Diagnostic, Key, Node, Scalar, Situation, SourceMap, Style, Tree, codes};

use crate::dump::{self, Quotes};
use crate::functions::FUNCTIONS;

/// Replaces a line break of the template itself, which does not fold.
const OWN_BREAK: char = '\u{e000}';

/// The position of a value in the text that the original writes.
#[derive(Debug, Clone, Copy)]
struct ValuePosition {
    /// Whether collections of scalars are written in brackets.
    compact: bool,
    flow: bool,
    key: bool,
    indent: usize,
}

/// Renders the templates of one node; a variable that one scalar sets is available in subsequent ones.
#[derive(Debug)]
pub(crate) struct Renderer<'a> {
    pub(crate) jinja: &'a Jinja,
    pub(crate) sources: &'a SourceMap,
    names: Vec<(String, Value)>,
    context: Value,
    /// Whether `{#` marks any text as a template, as before `docs/decisions/0032-templates.md`.
    pub(crate) as_before: bool,
    pub(crate) diagnostics: Vec<Diagnostic>,
}

impl<'a> Renderer<'a> {
    pub(crate) fn new(jinja: &'a Jinja, sources: &'a SourceMap, names: Vec<(String, Value)>) -> Self {
        let context = Value::from_pairs(names.clone());
        Self { jinja, sources, names, context, as_before: false, diagnostics: Vec::new() }
    }

    /// Whether a text contains Jinja2 syntax. `${#name}` alone belongs to a shell, although Jinja2 would treat it as a comment.
    fn is_template(&self, text: &str) -> bool {
        text.contains("{{") || text.contains("{%") || self.as_before && text.contains("{#") || is_template(text)
    }

    /// Adds names, which replace existing ones.
    pub(crate) fn define(&mut self, names: impl IntoIterator<Item = (String, Value)>) {
        for (name, value) in names {
            self.names.retain(|(known, _)| *known != name);
            self.names.push((name, value));
        }
        self.context = Value::from_pairs(self.names.clone());
    }

    pub(crate) fn into_names(self) -> Vec<(String, Value)> {
        self.names
    }

    /// Adds names that are not defined yet.
    pub(crate) fn define_missing(&mut self, names: Vec<(String, Value)>) {
        let fresh: Vec<_> =
            names.into_iter().filter(|(name, _)| self.names.iter().all(|(known, _)| known != name)).collect();
        self.define(fresh);
    }

    /// Renders a document in the original's format with one line for each value.
    pub(crate) fn block(&mut self, tree: &Tree) -> Tree {
        self.tree(tree, ValuePosition { compact: false, flow: false, key: false, indent: 0 })
    }

    /// Renders a section in the original's default format, with small collections in brackets.
    pub(crate) fn compact(&mut self, tree: &Tree) -> Tree {
        self.tree(tree, ValuePosition { compact: true, flow: false, key: false, indent: 0 })
    }

    fn tree(&mut self, tree: &Tree, place: ValuePosition) -> Tree {
        let scalar = |tree: &Tree| matches!(tree.node, Node::Null | Node::Scalar(_));
        let node = match &tree.node {
            Node::Null => Node::Null,
            Node::Scalar(scalar) => return self.leaf(&scalar.text, tree, place),
            Node::Seq(items) => {
                let flow = place.flow || place.compact && items.iter().all(scalar);
                let inner = |item: &Tree| match item.node {
                    // A list is only indented further inside of another list, or of a mapping in one.
                    Node::Seq(_) | Node::Map(_) => ValuePosition { flow, indent: place.indent + 2, ..place },
                    _ => ValuePosition { flow, ..place },
                };
                Node::Seq(items.iter().map(|item| self.tree(item, inner(item))).collect())
            }
            Node::Map(entries) => {
                let flow = place.flow || place.compact && entries.iter().all(|(_, value)| scalar(value));
                self.mapping(entries, ValuePosition { flow, ..place })
            }
        };
        Tree { node, span: tree.span }
    }

    /// The original sorts keys, which matters if one scalar sets a variable for another.
    fn mapping(&mut self, entries: &[(Key, Tree)], place: ValuePosition) -> Node {
        let mut order: Vec<usize> = (0..entries.len()).collect();
        order.sort_by(|a, b| entries[*a].0.text.cmp(&entries[*b].0.text));
        let mut rendered: Vec<Option<(Key, Tree)>> = vec![None; entries.len()];
        for index in order {
            let (key, value) = &entries[index];
            let key = self.key(key, place);
            let inner = match value.node {
                Node::Map(_) => ValuePosition { indent: place.indent + 2, ..place },
                _ => place,
            };
            let value = self.tree(value, inner);
            rendered[index] = Some((key, value));
        }
        let mut unique: Vec<(Key, Tree)> = Vec::with_capacity(rendered.len());
        for (key, value) in rendered.into_iter().flatten() {
            if let Some((first, _)) = unique.iter().find(|(known, _)| known.text == key.text) {
                let message = format!("the key `{}` is duplicated after its templates were rendered", key.text);
                let found = Diagnostic::error(
                    codes::YAML_DUPLICATE_KEY,
                    message,
                    "change the templates so that the two keys differ",
                );
                self.diagnostics.push(found.at(key.span, "again here").related(first.span, "first here"));
            } else {
                unique.push((key, value));
            }
        }
        Node::Map(unique)
    }

    fn key(&mut self, key: &Key, place: ValuePosition) -> Key {
        if !self.is_template(&key.text) {
            return key.clone();
        }
        let leaf = Tree::text(key.text.clone(), key.span);
        let text =
            self.leaf(&key.text, &leaf, ValuePosition { key: true, ..place }).as_str().unwrap_or_default().to_owned();
        Key { text, span: key.span }
    }

    fn leaf(&mut self, text: &str, leaf: &Tree, place: ValuePosition) -> Tree {
        if !self.is_template(text) {
            return leaf.clone();
        }
        self.warn_comments(text, leaf);
        let quotes = dump::quotes(text, place.flow);
        let written = dump::write(text, quotes);
        let done = self.jinja.render(&written, &self.context).ok();
        let read = done.and_then(|done| {
            let node = dump::read(
                &done.text,
                quotes,
                dump::ScalarPosition { indent: place.indent, followed: place.flow || place.key },
            )?;
            Some((node, done.sets))
        });
        let node = match read {
            Some((node, sets)) => {
                self.warn_changes(&node, text, quotes, leaf);
                if !sets.is_empty() {
                    self.define(sets);
                }
                node
            }
            None => match self.direct(text, quotes) {
                Ok(text) => Node::Scalar(Scalar { text, style: Style::Quoted }),
                Err(error) => {
                    // Rendered unchanged, so that the error has the right position.
                    let error = self.jinja.render(text, &self.context).err().unwrap_or(error);
                    self.fault(text, leaf, &error)
                }
            },
        };
        Tree { node, span: leaf.span }
    }

    /// Renders the template directly. Line breaks of values still fold in a text of several lines, because authors of such
    /// files rely on that.
    fn direct(&mut self, text: &str, quotes: Quotes) -> Result<String, TemplateError> {
        let source = if quotes == Quotes::Double { own_breaks(text) } else { text.to_owned() };
        let done = self.jinja.render(&source, &self.context)?;
        if !done.sets.is_empty() {
            self.define(done.sets);
        }
        Ok(match quotes {
            Quotes::None => done.text,
            Quotes::Single | Quotes::Double => dump::fold(&done.text).replace(OWN_BREAK, "\n"),
        })
    }

    /// Warns if Jinja2 treats a part of a shell script as a comment. Nodes of Occopus receive the same result.
    fn warn_comments(&mut self, text: &str, leaf: &Tree) {
        let Some(lost) =
            text.find("${#").and_then(|at| text[at + 3..].find("#}").map(|end| &text[at + 1..at + 5 + end]))
        else {
            return;
        };
        let message = format!(
            "Jinja2 takes `{{#` after a `$` for the start of a comment, so {} characters of this text are lost",
            lost.len()
        );
        let hint = "put `{% raw %}` and `{% endraw %}` around the shell code";
        self.diagnostics
            .push(Diagnostic::warning(codes::OCCOPUS_IGNORED, message, hint).at(leaf.span, "this template"));
    }

    /// Warns if parsing changes the rendered text, except for the expected folding.
    fn warn_changes(&mut self, node: &Node, text: &str, quotes: Quotes, leaf: &Tree) {
        let source = if quotes == Quotes::Double { own_breaks(text) } else { text.to_owned() };
        let Ok(done) = self.jinja.render(&source, &self.context) else { return };
        let plain = dump::fold(&done.text).replace(OWN_BREAK, "\n");
        let read = match node {
            Node::Scalar(scalar) => scalar.text.as_str(),
            _ => "",
        };
        if squeezed(read) == squeezed(&plain) || crate::scalar::read_plain(&plain) == *node {
            return;
        }
        let why = match quotes {
            Quotes::None => "` #` starts a comment",
            Quotes::Single => "two single quotes become one",
            Quotes::Double => "a backslash starts an escape sequence",
        };
        let message = format!("Occopus parses the result of this template as YAML again, where {why}");
        let hint = match quotes {
            Quotes::Double => "double the backslashes in the value to keep them",
            _ => "use a block scalar (`|`) to keep the value unchanged",
        };
        self.diagnostics.push(Diagnostic::warning(codes::OCCOPUS_REREAD, message, hint).at(leaf.span, "this template"));
    }

    fn fault(&mut self, text: &str, leaf: &Tree, error: &TemplateError) -> Node {
        // `${#name}` in a shell script starts a comment in Jinja2; the original fails on it, and there is nothing to render.
        if error.kind() == TemplateErrorKind::SyntaxError && !text.contains("{{") && !text.contains("{%") {
            return leaf.node.clone();
        }
        let mut found = explain(error, leaf, self.sources, &self.context);
        self.reword(&mut found);
        self.diagnostics.push(found);
        Node::Null
    }

    /// Replaces general hints, which refer to cluster files.
    fn reword(&self, found: &mut Diagnostic) {
        if found.code == codes::TEMPLATE_FUNCTION {
            let known = FUNCTIONS.iter().filter(|name| self.names.iter().any(|(known, _)| known == *name));
            let known: Vec<&str> = known.copied().collect();
            found.hint = format!("functions here are {}; filters are those of Jinja2", known.join(", "));
        }
        if found.situation == Some(Situation::UnsetVariable) {
            "set it under `variables:`, or append `| default(\"…\")`".clone_into(&mut found.hint);
        }
    }

    /// Renders one text as Jinja2 renders a file, without writing or parsing YAML.
    pub(crate) fn text(&mut self, leaf: &Tree) -> Option<String> {
        let text = leaf.as_str()?;
        if !self.is_template(text) {
            return Some(file_text(text));
        }
        self.warn_comments(text, leaf);
        match self.jinja.render_file(text, &self.context) {
            Ok(done) => Some(done.text),
            Err(error) => {
                self.fault(text, leaf, &error);
                None
            }
        }
    }

    /// Renders every text of a tree as a separate file; keys and other values stay unchanged.
    pub(crate) fn texts(&mut self, tree: &Tree) -> Tree {
        let node = match &tree.node {
            Node::Scalar(scalar) if !scalar.is_plain() => {
                let text = self.text(tree).unwrap_or_default();
                Node::Scalar(Scalar { text, style: Style::Quoted })
            }
            Node::Null | Node::Scalar(_) => tree.node.clone(),
            Node::Seq(items) => Node::Seq(items.iter().map(|item| self.texts(item)).collect()),
            Node::Map(entries) => {
                Node::Map(entries.iter().map(|(key, value)| (key.clone(), self.texts(value))).collect())
            }
        };
        Tree { node, span: tree.span }
    }
}

fn squeezed(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Marks the template's own line breaks, except those inside of expressions and blocks.
fn own_breaks(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("{{").into_iter().chain(rest.find("{%")).chain(rest.find("{#")).min() {
        out.push_str(&rest[..at].replace('\n', OWN_BREAK.encode_utf8(&mut [0; 4])));
        let close = match &rest[at..at + 2] {
            "{{" => "}}",
            "{%" => "%}",
            _ => "#}",
        };
        let end = rest[at..].find(close).map_or(rest.len(), |end| at + end + close.len());
        out.push_str(&rest[at..end]);
        rest = &rest[end..];
    }
    out.push_str(&rest.replace('\n', OWN_BREAK.encode_utf8(&mut [0; 4])));
    out
}
