//! Provides Ansible's filters that write and read YAML 1.1. They write with a port of the library that Ansible uses.

use std::sync::LazyLock;

use libyaml_safer::{Emitter, Encoding, Event, MappingStyle, ScalarStyle, SequenceStyle};
use muster_doc::template::jinja::json_text;
use muster_doc::template::{Environment, Kwargs, TemplateError, Value, ValueKind, error_with_hint, to_plain_value};
use muster_doc::{Node, SourceMap, Tree, scalar};
use regex::RegexSet;

use super::collection_filters::is_list;
use super::format_filters::Layout;

const USUAL_WIDTH: i32 = 80;
const NO_FOLDING: i32 = -1;

const TRUE_WORDS: [&str; 9] = ["yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON"];
const FALSE_WORDS: [&str; 9] = ["no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF"];

/// Octal numbers, the numbers that YAML 1.2 has too, and the values that are not supported.
static TYPED: LazyLock<RegexSet> = LazyLock::new(|| {
    RegexSet::new([
        r"^[-+]?0[0-7]+$",
        r"^[-+]?(0|[1-9][0-9]*|0x[0-9a-fA-F]+|([0-9]+\.[0-9]*|\.[0-9]+)([eE][-+][0-9]+)?)$",
        r"^[-+]?([0-9][0-9_]*_[0-9_.]*|0b[01_]+|[1-9][0-9_]*(:[0-5]?[0-9])+(\.[0-9_]*)?|\.(?i:inf|nan))$",
    ])
    .expect("the patterns are valid")
});

#[derive(Clone, Copy)]
struct Writer {
    layout: Layout,
    /// Whether a list or mapping of single values is written in brackets.
    is_compact: bool,
    /// Whether long lines, and texts with line breaks, take several lines.
    folds: bool,
}

pub(super) fn add(environment: &mut Environment<'static>) {
    add_writers(environment, true);
    environment.add_filter("from_yaml", |text: &str| {
        if text.trim().is_empty() { Ok(Value::from(())) } else { value_of(&parse(text)?) }
    });
}

pub(crate) fn add_writers(environment: &mut Environment<'static>, folds: bool) {
    for (name, is_compact, indent) in [("to_yaml", true, 2), ("to_nice_yaml", false, 4)] {
        environment.add_filter(name, move |value: &Value, named: Kwargs| -> Result<String, TemplateError> {
            let width = named.get::<Option<i32>>("width")?.unwrap_or(USUAL_WIDTH);
            let writer = Writer { layout: Layout::new(&named, indent)?, is_compact, folds };
            writer.write(value, if folds { width } else { NO_FOLDING })
        });
    }
}

pub(crate) fn parse(text: &str) -> Result<Tree, TemplateError> {
    let (tree, _) = muster_doc::parse(&mut SourceMap::default(), "text", text);
    tree.ok_or_else(|| error_with_hint("the text is not YAML", "correct it"))
}

fn value_of(tree: &Tree) -> Result<Value, TemplateError> {
    match &tree.node {
        Node::Scalar(written) if written.is_plain() => plain_value(tree, &written.text),
        Node::Null | Node::Scalar(_) => Ok(to_plain_value(tree)),
        Node::Seq(items) => items.iter().map(value_of).collect(),
        Node::Map(entries) => {
            let pairs = entries.iter().map(|(key, value)| Ok((key.text.as_str(), value_of(value)?)));
            pairs.collect::<Result<Vec<_>, TemplateError>>().map(Value::from_pairs)
        }
    }
}

fn plain_value(tree: &Tree, text: &str) -> Result<Value, TemplateError> {
    if TRUE_WORDS.contains(&text) || FALSE_WORDS.contains(&text) {
        return Ok(TRUE_WORDS.contains(&text).into());
    }
    let unsupported = || error_with_hint(format!("`from_yaml` does not read the number `{text}`"), "put it in quotes");
    match TYPED.matches(text).iter().next() {
        None => Ok(text.into()),
        Some(0) => i64::from_str_radix(text, 8).map(Value::from).map_err(|_| unsupported()),
        Some(1) => Ok(to_plain_value(tree)),
        Some(_) => Err(unsupported()),
    }
}

impl Writer {
    fn write(self, value: &Value, width: i32) -> Result<String, TemplateError> {
        // This refuses what is nested too deeply.
        json_text(value)?;
        let mut events = vec![Event::stream_start(Encoding::Utf8), Event::document_start(None, &[], true)];
        self.describe(value, &mut events)?;
        events.extend([Event::document_end(true), Event::stream_end()]);

        let mut text = Vec::new();
        let mut emitter = Emitter::new();
        emitter.set_output_string(&mut text);
        emitter.set_unicode(true);
        emitter.set_width(width);
        emitter.set_indent(i32::try_from(self.layout.indent).unwrap_or(2));
        let written = events.into_iter().try_for_each(|event| emitter.emit(event));
        drop(emitter);
        written.map_err(|error| error_with_hint(format!("cannot write YAML: {error}"), "use `to_json`"))?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    fn describe(self, value: &Value, events: &mut Vec<Event>) -> Result<(), TemplateError> {
        let is_collection = |value: &Value| is_list(value) || value.kind() == ValueKind::Map;
        if !is_collection(value) {
            events.push(self.scalar(value)?);
            return Ok(());
        }

        let children = self.layout.children(value)?;
        let has_brackets = self.is_compact && !children.iter().any(|(_, child)| is_collection(child));
        let (start, end) = if is_list(value) {
            let style = if has_brackets { SequenceStyle::Flow } else { SequenceStyle::Block };
            (Event::sequence_start(None, None, true, style), Event::sequence_end())
        } else {
            let style = if has_brackets { MappingStyle::Flow } else { MappingStyle::Block };
            (Event::mapping_start(None, None, true, style), Event::mapping_end())
        };
        events.push(start);
        for (key, child) in children {
            key.iter().chain([&child]).try_for_each(|part| self.describe(part, events))?;
        }
        events.push(end);
        Ok(())
    }

    fn scalar(self, value: &Value) -> Result<Event, TemplateError> {
        let json = json_text(value)?;
        Ok(match value.as_str().filter(|_| json.starts_with('"')) {
            Some(text) => {
                let is_escaped = !self.folds && text.contains(char::is_control);
                let style = if is_escaped { ScalarStyle::DoubleQuoted } else { ScalarStyle::Any };
                Event::scalar(None, None, text, !looks_typed(text), true, style)
            }
            None => Event::scalar(None, None, &json, true, false, ScalarStyle::Plain),
        })
    }
}

/// Whether YAML 1.1 or 1.2 would read this text as something else if it had no quotes.
fn looks_typed(text: &str) -> bool {
    const WORDS: [&str; 11] = ["", "~", "=", "<<", "null", "true", "false", "yes", "no", "on", "off"];
    let is_numeric = text.trim_start_matches(['+', '-']).starts_with(|c: char| c.is_ascii_digit())
        && text.matches('.').count() < 2
        && text.chars().all(|c| c.is_ascii_digit() || "_.:+- TZ".contains(c));
    is_numeric
        || WORDS.contains(&text.to_lowercase().as_str())
        || scalar::float(text).is_some()
        || scalar::int(text).is_some()
}
