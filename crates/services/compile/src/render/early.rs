//! Renders the settings that define machines before they are parsed: they cannot depend on addresses, and are the same for all
//! nodes of a group. Their templates can use `cluster`, `vars` and `group.name`.

use muster_doc::template::{Prepared, Templates, Value, holds_template, is_template, to_plain_value, to_value};
use muster_doc::{Diagnostic, Key, Node, SourceMap, Tree};

use super::variables::bare_names::{self, with_variables};
use super::variables::empty::EmptyVariables;
use super::variables::{self, Early, LateVariables};
use crate::functions::NAMES;

/// Keys whose values are rendered later, for each node, or are not templates.
const LATE: [&str; 6] = ["certificates", "cloud_init", "health", "on", "vars", "variants"];

pub(crate) struct EarlyRender<'a> {
    pub templates: &'a mut Templates,
    pub sources: &'a SourceMap,
    pub diagnostics: &'a mut Vec<Diagnostic>,
}

impl EarlyRender<'_> {
    pub(crate) fn render(&mut self, file: &Tree) -> Tree {
        let Node::Map(entries) = &file.node else { return file.clone() };
        let cluster = file.get("cluster").and_then(Tree::as_str).unwrap_or_default();
        let vars = file.get("vars").filter(|vars| vars.as_map().is_some());
        let (sources, filters) = (self.sources, self.templates.configuration());
        let has_bare_names = bare_names::are_allowed(self.templates);
        let context = |group: Option<&Key>, vars: Option<&Tree>| {
            let group = group.map(|key| key.text.as_str());
            let mut pairs = vec![("cluster", Value::from(cluster))];
            pairs.extend(group.map(|name| ("group", Value::from_pairs([("name", name)]))));
            // Their mistakes are reported with the groups.
            let none = Tree { node: Node::Map(Vec::new()), span: file.span };
            let early = Early { cluster, group, sources, filters };
            let (vars, late) = variables::resolve(vars.unwrap_or(&none), early, &mut Vec::new());
            let scope = Value::from_pairs(pairs);
            with_variables(
                scope.clone(),
                LateVariables::new(&vars, &late, early).over(to_value(&vars), scope),
                has_bare_names,
            )
        };
        let entries = entries.iter().map(|(key, value)| {
            let value = match key.text.as_str() {
                "groups" => self.groups(value, |key, group| {
                    let own = group.get("vars").filter(|vars| vars.as_map().is_some());
                    let merged = match (vars, own) {
                        (Some(vars), Some(own)) => Some(vars.merged(own)),
                        (vars, own) => own.or(vars).cloned(),
                    };
                    context(Some(key), merged.as_ref())
                }),
                "vars" | "cluster" | "on" | "all" => value.clone(),
                "schedules" => self.with_items(value, &context(None, vars)),
                _ => self.value(value, &context(None, vars)),
            };
            (key.clone(), value)
        });
        Tree { node: Node::Map(entries.collect()), span: file.span }
    }

    fn groups(&mut self, tree: &Tree, context: impl Fn(&Key, &Tree) -> Value) -> Tree {
        let Node::Map(entries) = &tree.node else { return tree.clone() };
        let entries = entries.iter().map(|(key, group)| {
            let group = if holds_template(group) { self.group(group, &context(key, group)) } else { group.clone() };
            (key.clone(), group)
        });
        Tree { node: Node::Map(entries.collect()), span: tree.span }
    }

    /// Renders a group or a variant.
    fn group(&mut self, tree: &Tree, context: &Value) -> Tree {
        let Node::Map(entries) = &tree.node else { return tree.clone() };
        let entries = entries.iter().map(|(key, value)| {
            let value = match (key.text.as_str(), &value.node) {
                ("variants", Node::Seq(variants)) => {
                    Tree::seq(variants.iter().map(|variant| self.group(variant, context)).collect(), value.span)
                }
                ("hosts", Node::Seq(hosts)) => {
                    Tree::seq(hosts.iter().map(|host| self.host(host, context)).collect(), value.span)
                }
                (name, _) if LATE.contains(&name) || muster_spec::NODE_SETTINGS.contains(&name) => value.clone(),
                _ => self.value(value, context),
            };
            (key.clone(), value)
        });
        Tree { node: Node::Map(entries.collect()), span: tree.span }
    }

    /// A variable of a host that cannot be rendered now is treated like those of groups.
    fn host(&mut self, tree: &Tree, context: &Value) -> Tree {
        let mut host = tree.clone();
        let mut later = Vec::new();
        if let Some(Tree { node: Node::Map(vars), .. }) = super::reloads::child(&mut host, "vars") {
            later.extend(vars.extract_if(.., |(_, value)| {
                holds_template(value)
                    && self
                        .templates
                        .prepare(value, self.sources)
                        .and_then(|it| self.templates.render(&it, context, self.sources))
                        .is_err()
            }));
        }
        let mut host = self.value(&host, context);
        if let Some(Tree { node: Node::Map(vars), .. }) = super::reloads::child(&mut host, "vars") {
            vars.append(&mut later);
        }
        host
    }

    /// Leaves the placeholders of arrays, such as `{{.}}`, for the queue.
    fn with_items(&mut self, tree: &Tree, context: &Value) -> Tree {
        let prepared = self.templates.prepare_ours(tree, &NAMES, self.sources, self.diagnostics);
        match prepared.map(|prepared| self.render_prepared(&prepared, context)) {
            Some(Ok(rendered)) => return with_plain_numbers(tree, rendered),
            Some(Err(mut diagnostics)) => self.diagnostics.append(&mut diagnostics),
            None => {}
        }
        tree.clone()
    }

    /// Renders a template, and warns of the variables without a value that it writes.
    fn render_prepared(&mut self, prepared: &Prepared, context: &Value) -> Result<Tree, Vec<Diagnostic>> {
        let get = |name| context.get_attr(name).unwrap_or_default();
        let warnings = EmptyVariables::of(&get("vars")).written_by(|vars| {
            let context = with_variables(
                Value::from_pairs([("cluster", get("cluster")), ("group", get("group"))]),
                vars,
                bare_names::are_allowed(self.templates),
            );
            self.templates.render(prepared, &context, self.sources).ok()
        });
        self.diagnostics.extend(warnings);

        self.templates.render(prepared, context, self.sources)
    }

    fn value(&mut self, tree: &Tree, context: &Value) -> Tree {
        if !holds_template(tree) {
            return tree.clone();
        }
        let rendered = match self.templates.prepare(tree, self.sources) {
            Ok(prepared) => self.render_prepared(&prepared, context),
            Err(diagnostics) => Err(diagnostics),
        };
        let rendered = rendered.map(|rendered| with_plain_numbers(tree, rendered));
        rendered.unwrap_or_else(|mut diagnostics| {
            self.diagnostics.append(&mut diagnostics);
            tree.clone()
        })
    }
}

/// Normalises numbers that templates yield, since a different notation would change the machine's hash and replace it.
fn with_plain_numbers(written: &Tree, rendered: Tree) -> Tree {
    let span = rendered.span;
    let is_made = written.as_str().is_some_and(is_template);
    let node = match (rendered.node, &written.node) {
        (Node::Scalar(scalar), _) if is_made && scalar.is_plain() => {
            let value = to_plain_value(&Tree { node: Node::Scalar(scalar.clone()), span });
            return if value.is_number() {
                Tree::plain(value.to_string(), span)
            } else {
                Tree { node: Node::Scalar(scalar), span }
            };
        }
        (Node::Seq(items), Node::Seq(own)) if items.len() == own.len() => {
            Node::Seq(items.into_iter().zip(own).map(|(item, own)| with_plain_numbers(own, item)).collect())
        }
        (Node::Map(entries), Node::Map(own)) if entries.len() == own.len() => {
            let entries = entries.into_iter().zip(own);
            Node::Map(entries.map(|((key, value), (_, own))| (key, with_plain_numbers(own, value))).collect())
        }
        (Node::Seq(items), Node::Scalar(_)) => {
            Node::Seq(items.into_iter().map(|item| with_plain_numbers(written, item)).collect())
        }
        (Node::Map(entries), Node::Scalar(_)) => {
            Node::Map(entries.into_iter().map(|(key, value)| (key, with_plain_numbers(written, value))).collect())
        }
        (node, _) => node,
    };
    Tree { node, span }
}
