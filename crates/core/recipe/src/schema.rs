//! Defines types and limits of a recipe's variables, and fills in their defaults.

use std::collections::BTreeMap;
use std::fmt;

use muster_doc::{Key, Node, Span, Tree, scalar};
use regex::{Regex, RegexBuilder};

/// Maximum size of a compiled pattern; patterns for names and similar texts are smaller.
const PATTERN_BYTES_MAX: usize = 256 << 10;

/// A variable that can be set in a cluster file, or a key of a mapping.
#[derive(Debug, Clone)]
pub struct Var {
    pub span: Span,
    pub schema: Schema,
    /// `None`: the variable must be set.
    pub default: Option<Tree>,
    /// The recipe's `default` if it also has an `edition_default`, which takes its place. Clusters may still run with it.
    pub replaced_default: Option<Tree>,
    pub help: String,
    /// Why reverting a change of its value could lose data.
    pub irreversible: Option<String>,
}

/// The type and limits of a value.
#[derive(Debug, Clone, Default)]
pub struct Schema {
    pub kind: VarKind,
    pub pattern: Option<Pattern>,
    /// Allowed values; empty: any.
    pub choices: Vec<String>,
    pub min: Option<f64>,
    pub max: Option<f64>,
    /// The schema of a list's items.
    pub items: Option<Box<Schema>>,
    /// The keys of a mapping; `None`: any.
    pub keys: Option<BTreeMap<String, Var>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum VarKind {
    #[default]
    Any,
    Text,
    Number,
    Bool,
    List,
    Mapping,
    /// The name of a group of the cluster file.
    Group,
}

/// A regular expression that the whole text must match.
#[derive(Clone)]
pub struct Pattern {
    text: String,
    regex: Regex,
}

impl Pattern {
    pub fn new(text: &str) -> Result<Self, regex::Error> {
        let regex = RegexBuilder::new(&format!(r"\A(?:{text})\z")).size_limit(PATTERN_BYTES_MAX).build()?;
        Ok(Self { text: text.to_owned(), regex })
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn matches(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pattern").field(&self.text).finish()
    }
}

impl VarKind {
    pub(crate) const CHOICES: [(&'static str, VarKind); 8] = [
        ("any", VarKind::Any),
        ("text", VarKind::Text),
        ("number", VarKind::Number),
        ("bool", VarKind::Bool),
        ("list", VarKind::List),
        ("mapping", VarKind::Mapping),
        ("group", VarKind::Group),
        ("string", VarKind::Text),
    ];

    /// The name of the type in recipes.
    pub fn as_str(self) -> &'static str {
        Self::CHOICES.iter().find(|(_, kind)| *kind == self).map_or("any", |(name, _)| name)
    }

    pub(crate) fn words(self) -> &'static str {
        match self {
            Self::Any => "a value",
            Self::Text => "a text",
            Self::Number => "a number",
            Self::Bool => "true or false",
            Self::List => "a list",
            Self::Mapping => "a mapping",
            Self::Group => "the name of a group",
        }
    }

    pub(crate) fn fits(self, tree: &Tree) -> bool {
        match (self, &tree.node) {
            (Self::Any, _)
            | (Self::Text | Self::Group, Node::Scalar(_))
            | (Self::List, Node::Seq(_))
            | (Self::Mapping, Node::Map(_)) => true,
            (Self::Number, Node::Scalar(written)) => written.is_plain() && number(&written.text).is_some(),
            (Self::Bool, Node::Scalar(written)) => written.is_plain() && scalar::bool(&written.text).is_some(),
            _ => false,
        }
    }
}

/// Parses a number to compare it with limits, which are exact up to 2^53.
#[expect(clippy::cast_precision_loss, reason = "limits on numbers that large are not useful")]
pub(crate) fn number(text: &str) -> Option<f64> {
    scalar::int(text).map(|number| number as f64).or_else(|| scalar::float(text))
}

impl Schema {
    /// Converts numbers to texts where the schema declares a text. `false` is kept, since it switches things off.
    #[must_use]
    pub fn typed(&self, value: &Tree) -> Tree {
        let node = match (&value.node, &self.items, &self.keys) {
            (Node::Scalar(written), ..) if self.kind == VarKind::Text && number(&written.text).is_some() => {
                return Tree::text(written.text.clone(), value.span);
            }
            (Node::Seq(items), Some(schema), _) => Node::Seq(items.iter().map(|item| schema.typed(item)).collect()),
            (Node::Map(entries), _, Some(keys)) => {
                let entries = entries.iter().map(|(key, value)| {
                    let value = keys.get(&key.text).map_or_else(|| value.clone(), |var| var.schema.typed(value));
                    (key.clone(), value)
                });
                Node::Map(entries.collect())
            }
            _ => return value.clone(),
        };
        Tree { node, span: value.span }
    }

    /// Adds the defaults of omitted keys, at every depth.
    #[must_use]
    pub fn completed(&self, value: &Tree) -> Tree {
        let node = match (&value.node, &self.items, &self.keys) {
            (Node::Seq(items), Some(schema), _) => Node::Seq(items.iter().map(|item| schema.completed(item)).collect()),
            (Node::Map(entries), _, Some(keys)) => {
                let given = entries.iter().map(|(key, value)| {
                    let value = keys.get(&key.text).map_or_else(|| value.clone(), |var| var.schema.completed(value));
                    (key.clone(), value)
                });
                let left_out = keys.iter().filter(|(name, _)| value.get(name).is_none());
                let defaults = left_out.filter_map(|(name, var)| {
                    let default = var.default.as_ref()?;
                    let key = Key { text: name.clone(), span: value.span };
                    Some((key, var.schema.completed(default)))
                });
                Node::Map(given.chain(defaults).collect())
            }
            _ => return value.clone(),
        };
        Tree { node, span: value.span }
    }
}
