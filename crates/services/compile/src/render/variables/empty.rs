//! Warns of variables without a value that templates write as the word `None`, and of a `no` that counts as true.
//!
//! Such a variable may pass through loops, filters and concatenations, or be tested and never written. So templates are
//! rendered again with texts in its place, and the results are compared. What nodes get does not change.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use muster_doc::template::{Object, ObjectRepr};
use muster_doc::template::{Value, ValueKind, showing_none};
use muster_doc::{Diagnostic, Node, Span, Tree, codes};

use crate::Compiled;
use crate::context::{ClusterView, Scope, noting};
use crate::functions::collection_filters::is_negative_word;
use crate::group::Part;
use crate::render::variables::{WithName, true_text_warning};

const HINT: &str = "give it a value, write `\"\"` for empty text, or append `| default(\"…\", true)` in the template";

impl Compiled {
    fn true_words_of_items(&self, part: &Part, scope: &Value) -> Vec<Diagnostic> {
        let list = part.each.as_ref().and_then(|each| self.templates.render(each, scope, &self.sources).ok());
        let render = |value| {
            let scope = Value::from_object(WithName { scope: scope.clone(), name: "item", value });
            self.templates.render(&part.tree, &scope, &self.sources).ok()
        };
        let items = list.as_ref().and_then(crate::render::parts::items_of).unwrap_or_default();
        items.iter().flat_map(|item| EmptyVariables::named("item", item).true_words(render)).take(1).collect()
    }

    /// Finds a word that decides which items `each` has, as `true` would.
    fn true_word_in_list(
        &self,
        part: &Part,
        empty: &EmptyVariables<'_>,
        scope: impl Fn(Value) -> Value,
    ) -> Option<Diagnostic> {
        let each = part.each.as_ref().filter(|_| !empty.words.is_empty())?;
        let render = |vars| self.templates.render(each, &scope(vars), &self.sources).ok();
        let count = |list: &Tree| crate::render::parts::items_of(list).map(|items| items.len());
        let real = render(empty.vars.clone())?;
        let count_with = |path: &str, truth: bool| {
            count(&render(replace_leaves(empty.vars, empty.name, &mut |own, _| (own == path).then(|| truth.into())))?)
        };
        let counts_as_true = |path: &str| {
            count_with(path, false).is_some_and(|items| Some(items) != count(&real))
                && count_with(path, true) == count(&real)
        };
        let (path, text) = empty.words.iter().find(|(path, _)| counts_as_true(path))?;
        Some(true_text_warning(path, text, real.span))
    }

    /// Checks the templates that are rendered for each node.
    pub(in crate::render) fn empty_variables(&self, view: &Arc<ClusterView>) -> Vec<Diagnostic> {
        let mut found = Vec::new();
        for (name, group) in &self.groups {
            for (position, recipe) in group.recipes.iter().enumerate() {
                let mut checked = BTreeSet::new();
                for node in view.nodes_of(name.as_str()).iter().take(group.distinct() as usize) {
                    let index = group.index_of(&node.name);
                    let vars = group.vars(position, index);
                    let empty = EmptyVariables::of(&vars);
                    // One node stands for all hosts that lack the same values.
                    if !checked.insert((empty.paths.clone(), empty.words.clone())) {
                        continue;
                    }

                    let hooks = group.hooks.iter().map(|hook| (hook.recipe, &hook.command));
                    let certificates = group.certificates.iter().map(|(recipe, template)| (*recipe, template));
                    let scope = |vars| {
                        Value::from_object(Scope { vars, ..self.scope(Arc::clone(node), group, position, view) })
                    };
                    for part in group.parts(index).filter(|part| part.recipe == position) {
                        found.extend(noting(|| self.true_words_of_items(part, &scope(vars.clone()))).0);
                        found.extend(noting(|| self.true_word_in_list(part, &empty, scope)).0);
                        found.extend(empty.written_by(|vars| {
                            let configs = noting(|| self.render_part(part, &scope(vars))).0.ok()?;
                            Some(Tree::seq(configs.into_iter().map(|(_, tree)| tree).collect(), self.spec.name.span))
                        }));
                    }
                    let own = hooks
                        .chain(certificates)
                        .filter(|(recipe, _)| *recipe == position)
                        .map(|(_, template)| template);
                    for template in own.chain(&recipe.health).chain(&recipe.logins) {
                        found.extend(empty.written_by(|vars| {
                            noting(|| self.templates.render(template, &scope(vars), &self.sources)).0.ok()
                        }));
                    }
                }
            }
        }
        found
    }
}

pub(in crate::render) struct EmptyVariables<'a> {
    name: &'static str,
    vars: &'a Value,
    /// The paths of those without a value, such as `vars.users[0].shell`.
    paths: Vec<String>,
    /// The texts that Ansible would read as false, by their paths.
    words: Vec<(String, String)>,
}

/// Prints like a text, but is true or false as chosen.
#[derive(Debug)]
struct Word {
    text: String,
    is_true: bool,
}

impl Object for Word {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn is_true(self: &Arc<Self>) -> bool {
        self.is_true
    }

    fn render(self: &Arc<Self>, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl<'a> EmptyVariables<'a> {
    pub(in crate::render) fn of(vars: &'a Value) -> Self {
        Self::named("vars", vars)
    }

    fn named(name: &'static str, vars: &'a Value) -> Self {
        let mut paths = Vec::new();
        let mut words = Vec::new();
        replace_leaves(vars, name, &mut |path, value| {
            paths.extend(value.is_none().then(|| path.to_owned()));
            words.extend(
                value.as_str().filter(|text| is_negative_word(text)).map(|text| (path.to_owned(), text.to_owned())),
            );
            None
        });
        Self { name, vars, paths, words }
    }

    /// `render` renders a template with the given variables, and returns `None` if that fails.
    pub(in crate::render) fn written_by(&self, render: impl Fn(Value) -> Option<Tree>) -> Vec<Diagnostic> {
        [showing_none(|| self.written_nulls(&render)), self.true_words(&render)].concat()
    }

    fn true_words(&self, render: impl Fn(Value) -> Option<Tree>) -> Vec<Diagnostic> {
        let render_with = |words: &[(String, String)], is_true: bool| {
            let mut replacement = |path: &str, _: &Value| {
                words
                    .iter()
                    .find(|(own, _)| own == path)
                    .map(|(_, text)| Value::from_object(Word { text: text.clone(), is_true }))
            };
            let mut texts = HashMap::new();
            collect_texts(&render(replace_leaves(self.vars, self.name, &mut replacement))?, &mut texts);
            Some(texts)
        };
        if self.words.is_empty()
            || render_with(&self.words, true).is_some_and(|texts| Some(texts) == render_with(&self.words, false))
        {
            return Vec::new();
        }
        let warning = |word: &(String, String)| {
            let as_true = render_with(std::slice::from_ref(word), true)?;
            let as_false = render_with(std::slice::from_ref(word), false)?;
            let real = render_with(&[], true)?;
            let spans = as_true
                .keys()
                .chain(as_false.keys())
                .filter(|span| as_true.get(span) != as_false.get(span) && as_true.get(span) == real.get(span));
            Some(true_text_warning(&word.0, &word.1, *spans.min_by_key(|span| (span.source, span.start))?))
        };
        self.words.iter().filter_map(warning).collect()
    }

    fn written_nulls(&self, render: impl Fn(Value) -> Option<Tree>) -> Vec<Diagnostic> {
        if self.paths.is_empty() {
            return Vec::new();
        }

        let render_with = |paths: &[String], text: &str| {
            let mut replacement =
                |path: &str, _: &Value| paths.iter().any(|own| own == path).then(|| Value::from(text));
            let mut texts = HashMap::new();
            collect_texts(&render(replace_leaves(self.vars, self.name, &mut replacement))?, &mut texts);
            Some(texts)
        };
        let Some(real) = render_with(&[], "") else { return Vec::new() };
        if render_with(&self.paths, "").as_ref() == Some(&real) {
            return Vec::new();
        }

        let mut found = Vec::new();
        for path in &self.paths {
            let Some(with_empty) = render_with(std::slice::from_ref(path), "") else { continue };
            let with_word = render_with(std::slice::from_ref(path), "None").unwrap_or_default();

            for (span, text) in &real {
                let Some(other) = with_empty.get(span).filter(|other| *other != text) else { continue };
                // The second test finds the word after a filter has encoded it.
                if count_word(text) > count_word(other) || with_word.get(span) == Some(text) {
                    let message = format!("`{path}` has no value, but the template writes it");
                    found.push(Diagnostic::warning(codes::TEMPLATE_UNDEFINED, message, HINT).at(*span, "used here"));
                }
            }
        }
        found
    }
}

/// Copies a value, and asks for a replacement of each null and text in it.
fn replace_leaves(value: &Value, path: &str, replacement: &mut dyn FnMut(&str, &Value) -> Option<Value>) -> Value {
    let children = || value.try_iter().into_iter().flatten();
    match value.kind() {
        ValueKind::None | ValueKind::String => replacement(path, value).unwrap_or_else(|| value.clone()),
        ValueKind::Seq => {
            let items = children().enumerate();
            items.map(|(index, item)| replace_leaves(&item, &format!("{path}[{index}]"), replacement)).collect()
        }
        ValueKind::Map => Value::from_pairs(children().map(|key| {
            let child = value.get_item(&key).unwrap_or_default();
            (key.to_string(), replace_leaves(&child, &format!("{path}.{key}"), replacement))
        })),
        _ => value.clone(),
    }
}

/// Collects the keys and scalars of a tree by their place in the file.
fn collect_texts(tree: &Tree, texts: &mut HashMap<Span, String>) {
    match &tree.node {
        Node::Null => {}
        Node::Scalar(scalar) => texts.entry(tree.span).or_default().push_str(&scalar.text),
        Node::Seq(items) => items.iter().for_each(|item| collect_texts(item, texts)),
        Node::Map(entries) => {
            for (key, value) in entries {
                texts.entry(key.span).or_default().push_str(&key.text);
                collect_texts(value, texts);
            }
        }
    }
}

fn count_word(text: &str) -> usize {
    text.to_ascii_lowercase().matches("none").count()
}
