//! Renders Jinja2 templates in trees. Every scalar is a separate template, rendered after parsing, so that its output
//! cannot change the structure of the document, and errors can be shown at their place in the file.
//!
//! A quoted scalar that consists of one expression (`"{{ vars.ports }}"`) becomes the value itself, such as a number or a
//! list; anything else becomes a string. `docs/concepts/templates.md` explains the rule to users; `tags` defines what a tag is.

mod code;
mod comparisons;
mod depth;
mod fault;
mod foreign;
mod idioms;
pub mod jinja;
mod layout;
pub mod migrations;
mod mutable;
mod numbers;
mod operands;
mod python;
mod quote;
pub mod recording;
mod tags;
mod value;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::sync::OnceLock;

use minijinja::syntax::SyntaxConfig;
use minijinja::{AutoEscape, escape_formatter};

pub use code::{code, first_word, is_name, raw_end, tokens};
pub use depth::{LEVELS_MAX, SHALLOW_LEVELS_MAX, included, parse};
pub use fault::error_with_hint;
pub use foreign::Names;
pub use minijinja::filters::{rejectattr, selectattr};
pub use minijinja::value::{Enumerator, Kwargs, Object, ObjectRepr, Rest, Value, ValueKind, ValueOrKwargs};
pub use minijinja::{
    Environment, Error as TemplateError, ErrorKind as TemplateErrorKind, State as TemplateState, UndefinedBehavior,
};
pub use tags::is_template;
pub use value::{to_plain_value, to_value};

use self::foreign::VariableText;
use crate::{Diagnostic, Key, Node, Scalar, SourceMap, Span, Style, Tree, codes, scalar};
use fault::TemplateOrigin;
use foreign::Owner;
use tags::{Kind, Source};

/// Limit on the engine's instructions in one template. A loop over a thousand nodes takes some ten thousand.
const FUEL: u64 = 2_000_000;

/// Largest output of one template, in bytes.
pub const OUTPUT_BYTES_MAX: usize = 8 << 20;

/// Limit for all that is read or rendered for one node, in bytes. It is counted meanwhile, so that memory does not run out.
pub const RENDERED_BYTES_MAX: usize = 64 << 20;

thread_local! {
    /// The value of a scalar that consists of one expression, as the formatter received it.
    static SEEN: RefCell<Option<Value>> = const { RefCell::new(None) };
    static SHOWS_NONE: Cell<bool> = const { Cell::new(false) };
}

/// Adds functions and filters to an environment.
pub type Configure = fn(&mut Environment<'static>);

/// The environment and all prepared templates, each parsed once.
#[derive(Debug)]
pub struct Templates {
    environment: Environment<'static>,
    configure: Configure,
    prepared: usize,
    /// Created on demand, for `migrations`.
    before: OnceLock<Environment<'static>>,
}

/// A tree with parsed templates.
#[derive(Debug, Clone)]
pub struct Prepared {
    part: Part,
    tree: Tree,
}

#[derive(Debug, Clone)]
enum Part {
    /// Contains no template.
    Fixed(Tree),
    Leaf(Leaf),
    Seq(Vec<Part>, Span),
    Map(Vec<(Name, Part)>, Span),
}

#[derive(Debug, Clone)]
enum Name {
    Fixed(Key),
    Leaf(Leaf),
}

#[derive(Debug, Clone)]
struct Leaf {
    template: String,
    source: Source,
    /// As written, for messages and for properties that the rendered value keeps.
    tree: Tree,
    /// Whether it is quoted and consists of one expression.
    whole: bool,
}

impl Leaf {
    fn place(&self) -> TemplateOrigin<'_> {
        TemplateOrigin { leaf: &self.tree, source: Some(&self.source) }
    }
}

/// Collects the results of preparing a tree.
struct Reader<'a> {
    sources: &'a SourceMap,
    /// Set if the tree may contain templates of other programs.
    names: Option<&'a Names>,
    /// Set for the value of a variable. It accepts the names that stand for other variables.
    siblings: Option<&'a dyn Fn(&str) -> bool>,
    diagnostics: Vec<Diagnostic>,
}

/// Collects the results of rendering a tree.
#[derive(Default)]
struct Output {
    bytes: usize,
    diagnostics: Vec<Diagnostic>,
}

fn new_environment(syntax: Option<SyntaxConfig>, configure: Configure) -> Environment<'static> {
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    environment.set_debug(true);
    environment.set_fuel(Some(FUEL));
    if let Some(syntax) = syntax {
        environment.set_syntax(syntax);
    }
    environment.set_formatter(|out, state, value| print(out, state, value, SHOWS_NONE.get()));
    environment.add_function("fail", fault::refuse);
    environment.add_filter("python", |value: &Value| jinja::printed(value));
    comparisons::add(&mut environment);
    idioms::add(&mut environment);
    numbers::add(&mut environment);
    python::add(&mut environment);
    quote::add(&mut environment);
    configure(&mut environment);
    environment
}

/// As in Ansible, a result without a value gives no text.
fn print(
    out: &mut minijinja::Output<'_>,
    state: &mut TemplateState<'_, '_>,
    value: &Value,
    shows_none: bool,
) -> Result<(), TemplateError> {
    recording::note(value);
    SEEN.with_borrow_mut(|seen| *seen = Some(value.clone()));
    match numbers::printed_list(value) {
        Some(text) => out.write_str(&text).map_err(TemplateError::from),
        None if value.is_none() && !shows_none => Ok(()),
        None => escape_formatter(out, state, value),
    }
}

/// Runs renderings in which a result without a value is the word `None`, so that they show where such results are inserted.
pub fn showing_none<T>(renderings: impl FnOnce() -> T) -> T {
    let before = SHOWS_NONE.replace(true);
    let result = renderings();
    SHOWS_NONE.set(before);
    result
}

impl Templates {
    pub fn new(configure: Configure) -> Self {
        let environment = new_environment(tags::syntax(), configure);
        Self { environment, configure, prepared: 0, before: OnceLock::new() }
    }

    /// For other templates of the same file.
    pub fn configuration(&self) -> Configure {
        self.configure
    }

    /// Whether its configuration has added a function or value of this name.
    pub fn has_global(&self, name: &str) -> bool {
        self.environment.globals().any(|(known, _)| known == name)
    }

    /// Parses every template of a tree.
    pub fn prepare(&mut self, tree: &Tree, sources: &SourceMap) -> Result<Prepared, Vec<Diagnostic>> {
        let mut reader = Reader { sources, names: None, siblings: None, diagnostics: Vec::new() };
        let part = self.part(tree, &mut reader);
        let Reader { diagnostics, .. } = reader;
        if diagnostics.is_empty() { Ok(Prepared { part, tree: tree.clone() }) } else { Err(diagnostics) }
    }

    /// The same for a tree that may contain templates of other programs: parses only templates that are clearly ours. Ambiguous
    /// ones are reported in `out`.
    pub fn prepare_ours(
        &mut self,
        tree: &Tree,
        names: &Names,
        sources: &SourceMap,
        out: &mut Vec<Diagnostic>,
    ) -> Option<Prepared> {
        let mut reader = Reader { sources, names: Some(names), siblings: None, diagnostics: Vec::new() };
        let part = self.part(tree, &mut reader);
        let is_good = !reader.diagnostics.iter().any(Diagnostic::is_error);
        out.append(&mut reader.diagnostics);
        is_good.then(|| Prepared { part, tree: tree.clone() })
    }

    /// The same for the value of a variable, in which only templates that are clearly ours are rendered. `None` if it has none.
    pub fn prepare_variable(
        &mut self,
        tree: &Tree,
        (names, is_sibling): (&Names, &dyn Fn(&str) -> bool),
        sources: &SourceMap,
        out: &mut Vec<Diagnostic>,
    ) -> Option<Prepared> {
        let before = self.prepared;
        let mut reader = Reader { sources, names: Some(names), siblings: Some(is_sibling), diagnostics: Vec::new() };
        let part = self.part(tree, &mut reader);
        out.append(&mut reader.diagnostics);
        (self.prepared > before).then(|| Prepared { part, tree: tree.clone() })
    }

    fn part(&mut self, tree: &Tree, reader: &mut Reader<'_>) -> Part {
        if !holds_template(tree) {
            return Part::Fixed(tree.clone());
        }
        match &tree.node {
            Node::Null => Part::Fixed(tree.clone()),
            Node::Scalar(_) => self.leaf(tree, reader).map_or_else(|| Part::Fixed(tree.clone()), Part::Leaf),
            Node::Seq(items) => Part::Seq(items.iter().map(|item| self.part(item, reader)).collect(), tree.span),
            Node::Map(entries) => {
                let entries = entries.iter().map(|(key, value)| {
                    let name = if is_template(&key.text) {
                        let leaf = self.leaf(&Tree::text(key.text.clone(), key.span), reader);
                        leaf.map_or_else(|| Name::Fixed(key.clone()), Name::Leaf)
                    } else {
                        Name::Fixed(key.clone())
                    };
                    (name, self.part(value, reader))
                });
                Part::Map(entries.collect(), tree.span)
            }
        }
    }

    fn leaf(&mut self, tree: &Tree, reader: &mut Reader<'_>) -> Option<Leaf> {
        let Node::Scalar(Scalar { text, style }) = &tree.node else { return None };
        let is_ours = match (reader.names, reader.siblings) {
            (None, _) => true,
            (Some(names), None) => self.is_ours(tree, text, names, &mut reader.diagnostics),
            (Some(names), Some(is_sibling)) => is_ours_in_variable(
                tree,
                names.in_variable(text, is_sibling, &self.environment),
                &mut reader.diagnostics,
            ),
        };
        if !is_ours {
            return None;
        }
        let template = format!("t{}", self.prepared);
        self.prepared += 1;
        // A long condition is written below `>`, and its line break would make it a text that is always true.
        let is_folded = reader.siblings.is_some() && is_whole_expression(text.trim_end());
        let text = if is_folded { text.trim_end() } else { text };
        let source = tags::source(text);
        let add = || self.environment.add_template_owned(template.clone(), source.text.clone());
        if let Err(error) = depth::parsing(&source.text, tags::DELIMITERS, add) {
            let place = TemplateOrigin { leaf: tree, source: Some(&source) };
            reader.diagnostics.push(fault::diagnostic(&error, place, reader.sources, None));
            return None;
        }
        let whole = is_folded || *style == Style::Quoted && is_whole_expression(text);
        Some(Leaf { template, source, tree: tree.clone(), whole })
    }

    fn is_ours(&self, tree: &Tree, text: &str, names: &Names, out: &mut Vec<Diagnostic>) -> bool {
        const HINT: &str = "begin the file with the line `## template: jinja`, as for cloud-init, to render all templates in it \
                            here; else enclose the text in `{% raw %}` and `{% endraw %}`";
        let owner = names.owner(text, &self.environment);
        let is_rendered = matches!(owner, Owner::Unclear(_));
        let (message, label) = match owner {
            Owner::Ours => return true,
            Owner::Theirs => return false,
            Owner::Unclear(name) => (format!("`{name}` is treated as a Muster template and rendered"), "rendered"),
            Owner::Misspelt { name, meant } => (
                format!("`{name}` is treated as a template for another program; did you mean `{meant}`?"),
                "left unchanged",
            ),
        };
        out.push(Diagnostic::warning(codes::TEMPLATE_OWNER, message, HINT).at(tree.span, label));
        is_rendered
    }

    /// Renders a tree that this `Templates` has prepared. Reports every scalar that fails.
    pub fn render(&self, prepared: &Prepared, context: &Value, sources: &SourceMap) -> Result<Tree, Vec<Diagnostic>> {
        let mut out = Output::default();
        let tree = self.render_part(&prepared.part, context, sources, &mut out);
        if out.diagnostics.is_empty() { Ok(tree) } else { Err(out.diagnostics) }
    }

    /// The same, with null in the place of each scalar that fails.
    pub fn render_partly(&self, prepared: &Prepared, context: &Value, sources: &SourceMap) -> Tree {
        self.render_part(&prepared.part, context, sources, &mut Output::default())
    }

    fn render_part(&self, part: &Part, context: &Value, sources: &SourceMap, out: &mut Output) -> Tree {
        match part {
            Part::Fixed(tree) => tree.clone(),
            Part::Leaf(leaf) => self.render_leaf(leaf, context, sources, out),
            Part::Seq(items, span) => {
                let items = items.iter().map(|item| self.render_part(item, context, sources, out)).collect();
                Tree::seq(items, *span)
            }
            Part::Map(entries, span) => {
                let mut rendered: Vec<(Key, Tree)> = Vec::with_capacity(entries.len());
                let mut places: HashMap<String, Span> = HashMap::new();
                for (name, part) in entries {
                    let key = self.render_name(name, context, sources, out);
                    let value = self.render_part(part, context, sources, out);
                    if let Some(first) = places.get(&key.text) {
                        let message = format!("duplicate key `{}` after rendering", key.text);
                        let hint = "change the templates so that the two keys differ";
                        let found = Diagnostic::error(codes::YAML_DUPLICATE_KEY, message, hint);
                        out.diagnostics.push(found.at(key.span, "again here").related(*first, "first here"));
                    } else {
                        places.insert(key.text.clone(), key.span);
                        rendered.push((key, value));
                    }
                }
                Tree { node: Node::Map(rendered), span: *span }
            }
        }
    }

    fn render_name(&self, name: &Name, context: &Value, sources: &SourceMap, out: &mut Output) -> Key {
        match name {
            Name::Fixed(key) => key.clone(),
            Name::Leaf(leaf) => {
                let text = self.text(leaf, context, sources, out).unwrap_or_default();
                Key { text, span: leaf.tree.span }
            }
        }
    }

    fn render_leaf(&self, leaf: &Leaf, context: &Value, sources: &SourceMap, out: &mut Output) -> Tree {
        SEEN.with_borrow_mut(|seen| *seen = None);
        let Some(text) = self.text(leaf, context, sources, out) else { return Tree::null(leaf.tree.span) };
        let seen = SEEN.with_borrow_mut(Option::take);
        if let Some(tree) = seen.filter(|_| leaf.whole).and_then(|value| value::to_tree(&value, leaf.tree.span)) {
            return tree;
        }
        let style = match &leaf.tree.node {
            Node::Scalar(Scalar { style, .. }) if *style != Style::Plain || !scalar::is_null(&text) => *style,
            _ => Style::Quoted,
        };
        Tree { node: Node::Scalar(Scalar { text, style }), span: leaf.tree.span }
    }

    fn text(&self, leaf: &Leaf, context: &Value, sources: &SourceMap, out: &mut Output) -> Option<String> {
        if out.bytes > RENDERED_BYTES_MAX {
            return None;
        }
        let mut bounded = Bounded(Vec::new());
        let template = self.environment.get_template(&leaf.template);
        match template.and_then(|template| template.render_captured_to(context.clone(), &mut bounded).map(drop)) {
            Ok(()) => {
                out.bytes += bounded.0.len();
                out.diagnostics.extend(check_rendered_bytes(out.bytes, leaf.tree.span).err());
                Some(String::from_utf8_lossy(&bounded.0).into_owned())
            }
            Err(error) => {
                out.diagnostics.push(fault::diagnostic(&error, leaf.place(), sources, Some(context)));
                None
            }
        }
    }
}

fn is_ours_in_variable(tree: &Tree, text: VariableText, out: &mut Vec<Diagnostic>) -> bool {
    const RAW: &str = "enclose what is for another program in `{% raw %}` and `{% endraw %}`";
    let (message, hint) = match text {
        VariableText::Ours => return true,
        VariableText::Theirs => return false,
        VariableText::Unknown(name) => (
            format!("`{name}` does not clearly refer to Muster, so this value is not rendered"),
            format!("write `vars.{name}` or `secrets.{name}`; {RAW}"),
        ),
        VariableText::Invalid => {
            ("this value refers to Muster, but is no valid template, so it is not rendered".to_owned(), RAW.to_owned())
        }
    };
    out.push(Diagnostic::warning(codes::TEMPLATE_OWNER, message, hint).at(tree.span, "left unchanged"));
    false
}

/// Collects the output of a template, up to the limit.
struct Bounded(Vec<u8>);

impl io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > OUTPUT_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, "the output of the template is too large"));
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// `bytes` counts all that has been rendered for a node, up to and including this place.
pub fn check_rendered_bytes(bytes: usize, span: Span) -> Result<(), Diagnostic> {
    if bytes <= RENDERED_BYTES_MAX {
        return Ok(());
    }
    let message = format!("the templates for one node give more than {} MiB", RENDERED_BYTES_MAX >> 20);
    let hint = "let the nodes download large files with `url`, or create them with a command";
    Err(Diagnostic::error(codes::YAML_TOO_LARGE, message, hint).at(span, "the limit is passed here"))
}

/// Whether a tree contains any template.
pub fn holds_template(tree: &Tree) -> bool {
    match &tree.node {
        Node::Null => false,
        Node::Scalar(scalar) => is_template(&scalar.text),
        Node::Seq(items) => items.iter().any(holds_template),
        Node::Map(entries) => entries.iter().any(|(key, value)| is_template(&key.text) || holds_template(value)),
    }
}

fn is_whole_expression(text: &str) -> bool {
    matches!(tags::tags(text)[..], [tag] if tag.kind == Kind::Expression && (tag.start, tag.end) == (0, text.len()))
}
